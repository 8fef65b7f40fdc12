"""Whatever the catalog has handed out never allows more than its caller may do at the moment of use."""

from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import urlencode

import pytest

from impl.access.credentials import ANONYMOUS, Identity
from impl.access.tests.policies import S3, allow, deny, document
from impl.api.iam.tests.rig import OWNER, PROPERTIES, arn
from impl.base.s3_errors import InvalidToken
from integration.lakehouse.iceberg_rig import TABLES, Lake, T, named, new, setting, with_lake

pytestmark = pytest.mark.gate

VENDED = {"x-iceberg-access-delegation": "vended-credentials"}
ANN = arn("user/ann")
ALL = {"Get", "Put", "Delete", "List"}
Change = Callable[[Lake, Identity], Awaitable[object]]


def in_iam(action: str, **given: str) -> Change:
    def change(lake: Lake, ann: Identity) -> Awaitable[object]:
        key = {"AccessKeyId": ann.access_key_id} if "AccessKey" in action else {}
        return lake.call(OWNER, action, UserName="ann", **key, **given)

    return change


def denying(action: str, resource: str = "*") -> Change:
    return in_iam("PutUserPolicy", PolicyName="denial", PolicyDocument=document(deny(action, resource)))


def in_catalog(*requests: tuple[str, object]) -> Change:
    async def change(lake: Lake, _: Identity) -> None:
        for line, body in requests:
            await lake.ok(line, body)

    return change


def binding(role: str, *principals: str) -> tuple[str, object]:
    return "PUT namespaces/db/role-binding", {"role": role, "principals": principals}


async def delete_user(lake: Lake, ann: Identity) -> None:
    for change in (in_iam("DeleteAccessKey"), in_iam("DeleteUserPolicy", PolicyName="own"), in_iam("DeleteUser")):
        await change(lake, ann)


FROM_ELSEWHERE = {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}
CHANGES: dict[str, tuple[Change, set[str]]] = {
    "a commit": (in_catalog((f"POST {T}", setting(a="b"))), ALL),
    "the key is disabled": (in_iam("UpdateAccessKey", Status="Inactive"), set()),
    "the key is deleted": (in_iam("DeleteAccessKey"), set()),
    "the user is deleted": (delete_user, set()),
    "IAM denies loading": (denying("iceberg:LoadTable"), set()),
    "IAM denies commits": (denying("iceberg:UpdateTable"), {"Get", "List"}),
    "IAM denies one file": (denying("s3:*", f"{S3}lake/*/file"), {"List"}),
    "the role is removed": (in_catalog(binding("TableWriter")), set()),
    "the role is lowered": (in_catalog(binding("TableWriter"), binding("TableReader", ANN)), {"Get", "List"}),
    "the address is denied": (
        in_catalog(
            (f"PUT {T}/policy", {"policy": document(deny("iceberg:*", Principal="*", Condition=FROM_ELSEWHERE))})
        ),
        set(),
    ),
    "a filter is added": (in_catalog((f"POST {T}/data-filters", {"principals": [ANN], "row-filter": "n = 1"})), set()),
    "the storage key is removed": (in_catalog(("DELETE catalog/storage-key", None)), set()),
    "the table is dropped": (in_catalog((f"DELETE {T}", None)), set()),
    "another table takes the name": (
        in_catalog(
            ("POST tables/rename", {"source": named("t"), "destination": named("u")}), (f"POST {TABLES}", new("t"))
        ),
        set(),
    ),
}


async def writer(lake: Lake) -> Identity:
    """Create the user ann, who may use the files of the namespace `db` only through the storage key."""
    ann = await lake.user("ann", allow("iam:GetUser"))
    await in_catalog(("PUT catalog/storage-key", None), binding("TableWriter", ANN))(lake, ann)
    return ann


async def reach(lake: Lake, key_id: str, token: str, directory: str) -> set[str]:
    """Return which of `ALL` S3 allows a session to do with a file in a directory."""
    try:
        identity = (await lake.services.verifier.credential(key_id, token)).identity
    except InvalidToken:
        return set()
    key = f"{directory.removeprefix('s3://lake/')}/file"
    may = (await lake.catalog.open("lake", identity, PROPERTIES.with_parameters({"s3:prefix": key}))).authorizer.may
    return {verb for verb in ALL if (may("s3:ListBucket") if verb == "List" else may(f"s3:{verb}Object", key))}


def session_in(loaded: Any) -> tuple[str, str]:
    config = loaded["storage-credentials"][0]["config"]
    return config["s3.access-key-id"], config["s3.session-token"]


@pytest.mark.deep
@pytest.mark.parametrize("name", CHANGES)
def test_credentials_and_signatures_allow_only_what_their_caller_still_may_do(name: str) -> None:
    change, left = CHANGES[name]

    @with_lake
    async def run(lake: Lake) -> None:
        ann, directory = await writer(lake), (await lake.metadata())["location"]
        secret = (await lake.directory.credential(ann.access_key_id)).secret
        form = {"grant_type": "client_credentials", "client_id": ann.access_key_id, "client_secret": secret}
        token = (await lake.ok("POST /oauth/tokens", urlencode(form).encode(), ANONYMOUS))["access_token"]
        asked = {"method": "PUT", "uri": f"http://h{directory[4:]}/file"}
        signed = (await lake.ok(f"POST {T}/sign", asked, ann))["headers"]
        sessions = [
            session_in(await lake.ok(f"GET {T}", None, ann, **VENDED)),
            session_in(await lake.ok(f"GET {T}/credentials", None, ANONYMOUS, authorization=f"Bearer {token}")),
            (signed["Authorization"][0].partition("=")[2].partition("/")[0], signed["x-amz-security-token"][0]),
        ]
        assert [await reach(lake, *each, directory) for each in sessions] == [ALL] * 3
        await change(lake, ann)
        assert [await reach(lake, *each, directory) for each in sessions] == [left] * 3

    run()


@with_lake
async def test_credentials_for_a_staged_table_end_with_the_right_to_create_it(lake: Lake) -> None:
    ann = await writer(lake)
    staged = await lake.ok(f"POST {TABLES}", new("s") | {"stage-create": True}, ann, **VENDED)
    assert await reach(lake, *session_in(staged), staged["metadata"]["location"]) == ALL
    await denying("iceberg:CreateTable")(lake, ann)
    assert not await reach(lake, *session_in(staged), staged["metadata"]["location"])


@with_lake
async def test_credentials_for_a_filtered_copy_end_with_a_further_filter(lake: Lake) -> None:
    ann = await writer(lake)
    await lake.ok(f"POST {T}/data-filters", {"principals": [ANN], "row-filter": "n > 1"})
    loaded = await lake.ok(f"GET {T}", None, ann, **VENDED)
    await lake.ok(f"POST {T}", setting(a="b"))
    assert await reach(lake, *session_in(loaded), loaded["metadata"]["location"]) == {"Get", "List"}
    await lake.ok(f"POST {T}/data-filters", {"principals": [ANN], "row-filter": "n > 2"})
    assert not await reach(lake, *session_in(loaded), loaded["metadata"]["location"])


@with_lake
async def test_a_request_with_a_slow_body_notices_a_revocation_but_not_a_commit(lake: Lake) -> None:
    """`check_again_at_end` compares these rights before and after the body."""
    session = session_in(await lake.ok(f"GET {T}", None, await writer(lake), **VENDED))
    before = (await lake.services.verifier.credential(*session)).identity.principal.rights
    for request, is_same in (((f"POST {T}", setting(a="b")), True), (binding("TableWriter"), False)):
        await lake.ok(*request)
        assert ((await lake.services.verifier.credential(*session)).identity.principal.rights == before) == is_same


@with_lake
async def test_a_lent_session_allows_nothing_until_its_loan_is_looked_up(lake: Lake) -> None:
    loaded = await lake.ok(f"GET {T}", None, await writer(lake), **VENDED)
    key = f"{loaded['metadata']['location'].removeprefix('s3://lake/')}/file"
    for source, is_allowed in ((lake.services.verifier, True), (lake.directory, False)):
        identity = (await source.credential(*session_in(loaded))).identity
        assert (await lake.catalog.open("lake", identity, PROPERTIES)).authorizer.may("s3:GetObject", key) == is_allowed
