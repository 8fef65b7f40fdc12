"""Who may do what in the catalog, and that the server never reaches further for a caller than the caller may."""

import asyncio
import json
from itertools import pairwise, product
from typing import Any
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace

from impl.access.credentials import ANONYMOUS
from impl.access.tests.policies import S3, Statement, allow, deny, document
from impl.api.iam.tests.rig import OWNER, PROPERTIES, arn
from impl.base import metrics
from impl.components.lakehouse.iceberg.api import OPERATIONS
from impl.tests.moved import assert_moved
from integration.lakehouse.iceberg_rig import BOB, TABLES, Lake, T, named, new, setting, with_lake

pytestmark = pytest.mark.gate

TO_BOB: Statement = {"Principal": {"AWS": "bob"}}
VENDED = {"x-iceberg-access-delegation": "vended-credentials"}


async def bind(lake: Lake, role: str, level: str = "namespaces/db") -> None:
    await lake.ok("PUT catalog/storage-key")
    await lake.ok(f"PUT {level}/role-binding", {"role": role, "principals": ["bob"]})


async def put_policy(lake: Lake, level: str, *statements: Statement) -> None:
    await lake.ok(f"PUT {level}/policy", {"policy": document(*statements)})


async def reach(lake: Lake, loaded: Any, location: str) -> list[str]:
    """Return which of "Get", "Put" and "Delete" the credentials vended in `loaded` allow on an object."""
    config = loaded["config"]
    session = await lake.services.verifier.credential(config["s3.access-key-id"], config["s3.session-token"])
    may = (await lake.catalog.open("lake", session.identity, PROPERTIES)).authorizer.may
    return [verb for verb in ("Get", "Put", "Delete") if may(f"s3:{verb}Object", location.removeprefix("s3://lake/"))]


@with_lake
async def test_an_outsider_is_refused_every_operation_whether_or_not_the_table_exists(lake: Lake) -> None:
    before = dict(lake.node.heads)
    for row, who, name in product(OPERATIONS, (BOB, ANONYMOUS), ("t", "missing")):
        body = new(name, namespace=["db"], source=named(name), destination=named("x"))
        body |= {"metadata-location": "s3://lake/db/x", "table-changes": [{"identifier": named(name)}]}
        url = row.url.format(namespace="db", table=name, view=name, id="1", **{"plan-id": "1"})
        assert await lake.status(f"{row.method} /lake{url}", body, who) == 403, row
    assert lake.node.heads == before
    assert_moved(lake.catalog.metrics, metrics.ICEBERG_DECISIONS)


@with_lake
async def test_each_role_allows_more_than_the_one_before(lake: Lake) -> None:
    await bind(lake, "TableReader", "catalog")
    steps = [
        (f"GET {T}", {}),
        (f"POST {T}", setting(a="b")),
        (f"PUT {T}/tags", {"tags": {}}),
        ("PUT namespaces/db/quota", {"max-tables": 9}),
    ]
    for allowed, role in enumerate(("TableReader", "TableWriter", "NamespaceOwner", "CatalogAdmin"), 1):
        await bind(lake, role, "catalog")
        assert [await lake.status(line, body, BOB) < 300 for line, body in steps] == [at < allowed for at in range(4)]
    assert await lake.status("PUT catalog/storage-key", {}, BOB) == 403


@with_lake
async def test_a_catalog_level_denial_overrides_roles_when_loading_and_vending(lake: Lake) -> None:
    secret = {"StringEquals": {"aws:ResourceTag/class": "secret"}}
    await put_policy(
        lake, "catalog", deny("iceberg:LoadTable", "arn:obio:iceberg:::lake/db/*", Condition=secret, **TO_BOB)
    )
    for level in ("catalog", T):
        await bind(lake, "NamespaceOwner", level)
    etag = (await lake.ask(f"GET {T}", {}, BOB)).headers["ETag"]
    await lake.ok("PUT namespaces/db/tags", {"tags": {"class": "secret"}})
    await lake.ok(f"PUT {T}/tags", {"tags": {"Class": "open"}}, BOB)
    for line in (f"GET {T}", f"POST {T}", f"GET {T}/credentials", f"POST {T}/sign", f"POST {T}/plan"):
        assert await lake.status(line, {}, BOB, if_none_match=etag) == 403, line
    question = {"principal": "bob", "action": "iceberg:LoadTable", "namespace": ["db"], "table": "t"}
    simulated = await lake.ok("POST simulate-policy", question)
    assert simulated["decision"] == "explicitDeny" and "on the warehouse" in simulated["reason"]
    levels = [each["level"] for each in (await lake.ok(f"GET {T}/effective-policy"))["policies"]]
    assert levels == ["the warehouse", "the warehouse", "db.t"]


@with_lake
async def test_a_policy_that_cannot_be_read_is_refused_and_once_stored_denies(lake: Lake) -> None:
    await bind(lake, "TableReader")
    misspelt = (deny("iceberg:LaodTable", **TO_BOB), deny("iceberg:*", "arn:obio:iceberg:::db/*", **TO_BOB))
    for text in ("{", *map(document, misspelt)):
        assert await lake.status(f"PUT {T}/policy", {"policy": text}) == 400

    async def damage(transaction: Any) -> None:
        transaction.put("/i/lake/1/n/db", replace(await transaction.get("/i/lake/1/n/db"), policy="{"))

    await lake.catalog.store.change("", damage)
    assert await lake.status(f"GET {T}", {}, BOB) == 403
    await lake.ok("PUT namespaces/db/policy", {"policy": None})
    await lake.ok(f"GET {T}", {}, BOB)


@with_lake
async def test_a_repeated_key_in_a_policy_or_a_name_that_is_not_utf_8_is_refused(lake: Lake) -> None:
    policy = document(deny("iceberg:*", **TO_BOB))
    assert await lake.status(f"PUT {T}/policy", f'{{"policy": {policy}}}'.encode()) == 204
    repeated = policy.replace('"Deny"', '"Deny", "Effect": "Allow"')
    for body in ({"policy": repeated}, f'{{"policy": {repeated}}}'.encode()):
        assert await lake.status(f"PUT {T}/policy", body) == 400
    for path in ("namespaces/%E4", "namespaces/db/tables/%E4"):
        assert await lake.status(f"GET {path}") == 400


@with_lake
async def test_rights_in_the_bucket_are_enough_only_until_there_is_a_policy(lake: Lake) -> None:
    ann = await lake.user("ann", allow("s3:*", f"{S3}lake/db/*"))
    question = {"principal": arn("user/ann"), "action": "LoadTable", "namespace": ["db"], "table": "t"}
    for status, decision in ((200, "allowed"), (403, "implicitDeny")):
        assert await lake.status(f"GET {T}", {}, ann) == status
        assert (await lake.ok("POST simulate-policy", question))["decision"] == decision
        await bind(lake, "TableReader")


@with_lake
async def test_a_user_does_not_count_as_the_owner_who_may_put_a_table_anywhere(lake: Lake) -> None:
    ann, table = await lake.user("ann", allow("s3:*")), new("x", location="s3://lake/secret")
    assert [await lake.status(f"POST {TABLES}", table, who) for who in (ann, OWNER)] == [403, 200]


@with_lake
async def test_vended_credentials_reach_one_table_and_write_only_for_a_writer(lake: Lake) -> None:
    own = (await lake.metadata())["location"]
    for role, verbs in (("TableReader", ["Get"]), ("TableWriter", ["Get", "Put", "Delete"])):
        await bind(lake, role)
        loaded = await lake.ok(f"GET {T}", {}, BOB, **VENDED)
        assert [await reach(lake, loaded, each) for each in (f"{own}/x", f"{own}x", "db/t/x")] == [verbs, [], []]
    for table, who in ((new("*"), BOB), (new("star", location="s3://lake/db/*"), OWNER)):
        assert await reach(lake, await lake.ok(f"POST {TABLES}", table, who, **VENDED), f"{own}/x") == []
    await lake.ok("DELETE catalog/storage-key")
    assert await lake.status(f"GET {T}", {}, BOB) == 403


@with_lake
async def test_storage_credentials_are_not_vended_for_a_location_that_the_caller_chose(lake: Lake) -> None:
    """The files of a table that was moved out of reach are still below its old name."""
    hidden = await lake.ok(f"GET {T}")
    location = hidden["metadata"]["location"]
    await lake.ok("POST namespaces", {"namespace": ["vault"]})
    await lake.ok("POST tables/rename", {"source": named("t"), "destination": named("t", "vault")})
    await bind(lake, "NamespaceOwner")

    def creation(at: str) -> dict[str, Any]:
        updates = [
            {"action": "set-location", "location": at},
            {"action": "add-schema", "schema": new("")["schema"]},
            {"action": "add-spec", "spec": {"spec-id": 0, "fields": []}},
            {"action": "add-sort-order", "sort-order": {"order-id": 0, "fields": []}},
        ]
        return {"requirements": [{"type": "assert-create"}], "updates": updates}

    for line, body in (
        (f"POST {TABLES}", new("t", location=location)),
        (f"POST {TABLES}", new("t", location=location) | {"stage-create": True}),
        (f"POST {T}", creation(location)),
        ("POST namespaces/db/register", {"name": "t", "metadata-location": hidden["metadata-location"]}),
    ):
        assert await lake.status(line, body, BOB, **VENDED) == 403, body
    assert await lake.status(f"POST {T}/sign", {"method": "GET", "uri": f"http://h/{location[5:]}/x"}, BOB) == 404
    staged = (await lake.ok(f"POST {TABLES}", new("t") | {"stage-create": True}, BOB))["metadata"]
    await lake.ok(f"POST {T}/sign", {"method": "PUT", "uri": f"http://h/{staged['location'][5:]}/x"}, BOB)
    own = await lake.ok(f"POST {T}", creation(staged["location"]), BOB)
    assert await lake.status(f"POST {T}", {"updates": creation(location)["updates"][:1]}, BOB) == 403
    await lake.put(own["metadata-location"][5:], json.dumps(hidden["metadata"]).encode())
    assert await reach(lake, await lake.ok(f"GET {T}", {}, BOB, **VENDED), hidden["metadata-location"]) == []
    assert await lake.status(f"POST {T}", setting(a="b")) == 400, "nor is the owner tricked into moving it"
    await lake.ok(f"DELETE {T}?purgeRequested=true", {}, BOB)
    await lake.ok("GET namespaces/vault/tables/t")


@with_lake
async def test_quota_and_encryption_prefix_hold_for_every_way_into_a_namespace(lake: Lake) -> None:
    await lake.ok("POST namespaces", {"namespace": ["safe"]})
    ways: list[tuple[str, object]] = [
        ("POST namespaces/safe/tables", new("x", location="s3://lake/sealed-not")),
        ("POST namespaces/safe/register", {"name": "x", **await lake.ok(f"GET {T}")}),
        ("POST tables/rename", {"source": named("t"), "destination": named("x", "safe")}),
    ]
    await lake.ok("PUT namespaces/safe/quota", {"max-tables": 0})
    assert [await lake.status(*way) for way in ways] == [403] * 3
    await lake.ok("PUT namespaces/safe/quota", {"max-tables": 2})
    await lake.ok("PUT namespaces/safe/encryption-policy", {"required-location-prefix": "s3://lake/sealed/"})
    assert [await lake.status(*way) for way in ways] == [400] * 3
    made = await asyncio.gather(*(Lake(lake).ask("POST namespaces/safe/tables", new(name)) for name in "abcd"))
    assert [each.json["metadata-location"][:17] for each in made if each.status == 200] == ["s3://lake/sealed/"] * 2


@with_lake
async def test_a_token_of_oauth_needs_the_secret_and_ends_with_its_hour_or_its_key(lake: Lake) -> None:
    ann = await lake.user("ann", allow("s3:*"))
    form = {"grant_type": "client_credentials", "client_id": ann.access_key_id, "client_secret": "wrong"}
    assert await lake.status("POST /oauth/tokens", urlencode(form).encode(), ANONYMOUS) == 401
    form["client_secret"] = (await lake.directory.credential(ann.access_key_id)).secret
    proof = "Bearer " + (await lake.ok("POST /oauth/tokens", urlencode(form).encode(), ANONYMOUS))["access_token"]
    for lake.clock.ahead_s, sent, status in ((3601, proof, 401), (0, proof[:-9], 401), (0, proof, 200)):
        assert await lake.status(f"GET {T}", {}, ANONYMOUS, authorization=sent) == status
    of_removed_master_key = proof.replace("amk2.", f"amk1.{0:016}.")
    assert await lake.status(f"GET {T}", {}, ANONYMOUS, authorization=of_removed_master_key) == 401
    await lake.call(OWNER, "DeleteAccessKey", UserName="ann", AccessKeyId=ann.access_key_id)
    assert await lake.status(f"GET {T}", {}, ANONYMOUS, authorization=proof) == 401


@with_lake
async def test_other_requests_get_their_turn_while_a_policy_is_compared_with_many_tables(lake: Lake) -> None:
    ann = await lake.user("ann", allow("s3:*"), deny("s3:*", f"{S3}lake/db/99/"))
    body, decisions = (
        {"table-changes": [{"identifier": named(str(n))} for n in range(100)]},
        lake.catalog.metrics.decisions,
    )
    committing, seen = asyncio.create_task(lake.status("POST transactions/commit", body, ann)), [decisions.total()]
    while not committing.done():
        await asyncio.sleep(0)
        seen.append(decisions.total())
    assert committing.result() == 403 and seen[-1] - seen[0] == 100
    assert max(after - before for before, after in pairwise(seen)) == 1


@with_lake
async def test_a_header_that_the_catalog_ignores_satisfies_no_condition(lake: Lake) -> None:
    only_creates = allow("s3:PutObject", Condition={"Null": {"s3:if-none-match": False}})
    user = await lake.user("ann", allow("s3:GetObject"), only_creates)
    assert await lake.status(f"POST {T}", setting(a="b"), user, if_none_match="*") == 403


@pytest.mark.parametrize(
    ("level", "more", "refused"),
    [
        ("namespaces/db", {}, {"other.t"}),
        ("catalog", {"Resource": "arn:aws:iceberg:::lake/*/t"}, {"db.u"}),
        ("catalog", {"Condition": {"StringEquals": {"aws:ResourceTag/class": "secret"}}}, {"other.t"}),
        ("catalog", {}, set()),
        ("namespaces/db", {"Resource": "arn:aws:iceberg:::lake/db/unrelated"}, set()),
        (T, {}, set()),
    ],
    ids=["inherited", "by name", "by tag", "everywhere", "unrelated", "its own"],
)
def test_a_rename_ends_a_denial_only_for_a_caller_who_may_remove_it(
    level: str, more: Statement, refused: set[str]
) -> None:
    @with_lake
    async def run(lake: Lake) -> None:
        ann = await lake.user("ann", allow("iceberg:*Table"))
        await lake.ok("POST namespaces", {"namespace": ["other"]})
        await lake.ok("PUT namespaces/db/tags", {"tags": {"class": "secret"}})
        await put_policy(lake, level, deny("iceberg:LoadTable") | TO_BOB | more)
        for name, target in (("db.u", named("u")), ("other.t", named("t", "other"))):
            there = {"source": named("t"), "destination": target}
            assert await lake.status("POST tables/rename", there, ann) == (403 if name in refused else 204), name
            if name in refused:
                await lake.ok("POST tables/rename", there)
            await lake.ok("POST tables/rename", {"source": target, "destination": named("t")})

    run()


@with_lake
async def test_a_rename_does_not_free_its_caller_from_a_denial_in_iam(lake: Lake) -> None:
    ann = await lake.user("ann", allow("iceberg:*"), deny("iceberg:DropTable", "arn:aws:iceberg:::lake/db/*"))
    await lake.ok("POST namespaces", {"namespace": ["other"]})
    for target, status in ((named("t", "other"), 403), (named("u"), 204)):
        assert await lake.status("POST tables/rename", {"source": named("t"), "destination": target}, ann) == status
