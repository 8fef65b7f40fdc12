"""No right in S3 opens a table's own files to a reader whom a data filter restricts, whenever the right is granted."""

import json
from typing import Any
from unittest.mock import Mock, patch

import pytest

from impl.access.credentials import ANONYMOUS, Identity
from impl.access.tests.policies import S3, allow, document
from impl.api.admin.configuration import Backup, ConfigurationAdmin, Import
from impl.api.http.exchange import Request
from impl.api.http.routes import RouteTable
from impl.api.iam.tests.rig import OWNER, arn
from impl.base.errors import AmberioError, NoQuorum
from impl.components.lakehouse.catalog.maintenance import run_pass
from integration.lakehouse.iceberg_rig import BOB, DOCUMENTS, TABLES, Lake, T, named, new, with_lake
from integration.lakehouse.rows import evolve, field, write

pytestmark = pytest.mark.gate

ANN = arn("user/ann")
VENDED = {"x-iceberg-access-delegation": "vended-credentials"}
SELECT = (
    b"<SelectObjectContentRequest><Expression>SELECT * FROM S3Object</Expression><ExpressionType>SQL</ExpressionType>"
    b"<InputSerialization><Parquet/></InputSerialization><OutputSerialization><JSON/></OutputSerialization>"
    b"</SelectObjectContentRequest>"
)
REFUSED = {403}


async def send(lake: Lake, who: Identity, line: str, body: bytes = b"", **headers: str) -> int:
    """Send a request to the S3 API or the native API, and return the status of its response."""
    method, target = line.split(" ")
    path, _, query = target.partition("?")
    if not who.anonymous:
        secret = (await lake.directory.credential(who.access_key_id, who.token)).secret
        headers |= {"x-access-key": who.access_key_id, "x-secret-key": secret}
        headers |= {"x-amz-security-token": who.token} if who.token else {}
    headers |= {"host": "h", "content-length": str(len(body))}
    request = Request(method, path, query, {k.replace("_", "-").encode(): v.encode() for k, v in headers.items()}, "r")
    request.body = body
    try:
        return (await RouteTable(lake.services.routes()).find(request).handle(request)).status
    except AmberioError as error:
        return error.status


async def reads(lake: Lake, who: Identity, location: str) -> set[int]:
    """Return the statuses of all ways to read a Parquet file."""
    path = location.removeprefix("s3:/")
    return {
        await send(lake, who, f"GET {path}"),
        await send(lake, who, f"GET {path}?versionId=null"),
        await send(lake, who, f"POST {path}?select&select-type=2", SELECT),
        await send(lake, who, "PUT /lake/mine", x_amz_copy_source=path),
        await send(lake, who, f"GET /_/api/v1/blobs{path}"),
    }


async def get(lake: Lake, who: Identity, location: str) -> int:
    return await send(lake, who, f"GET {location.removeprefix('s3:/')}")


async def filtered(lake: Lake, *principals: str) -> tuple[str, str]:
    """Give the table a file and a filter, and return the file's location and the filter's path."""
    await lake.ok("PUT catalog/storage-key")
    await evolve(lake, field(1, "n"))
    await write(lake, "1", {"n": 2})
    made = await lake.ok(f"POST {T}/data-filters", {"principals": principals, "row-filter": "n = 1"})
    plan = await lake.ok(f"POST {T}/plan")
    return plan["file-scan-tasks"][0]["data-file"]["file-path"], f"{T}/data-filters/{made['id']}"


async def grant_all(lake: Lake, user: str = "ann") -> None:
    policy = document(allow("s3:*"), allow("iceberg:*"))
    await lake.call(OWNER, "PutUserPolicy", UserName=user, PolicyName="own", PolicyDocument=policy)


async def restricted_ann(lake: Lake) -> tuple[Identity, str, str]:
    """Return the user ann, who got all rights after she got a filter, and the results of `filtered`."""
    ann = await lake.user("ann", allow("iam:GetUser"))
    file, path = await filtered(lake, ANN)
    await grant_all(lake)
    return ann, file, path


async def session_in(lake: Lake, loaded: Any) -> Identity:
    config = loaded["config"]
    return (await lake.directory.credential(config["s3.access-key-id"], config["s3.session-token"])).identity


@with_lake
async def test_a_later_grant_opens_no_file_until_the_filter_is_removed(lake: Lake) -> None:
    ann, file, path = await restricted_ann(lake)
    assert await reads(lake, ann, file) == REFUSED
    assert await reads(lake, await lake.user("cat", allow("s3:*")), file) == {200}
    await lake.ok(f"DELETE {path}")
    assert await reads(lake, ann, file) == {200}


@with_lake
async def test_no_acl_or_tag_opens_a_file_to_a_filtered_or_an_anonymous_reader(lake: Lake) -> None:
    file, path = await filtered(lake, "bob")
    tagged = {"StringEquals": {"s3:ExistingObjectTag/open": "yes"}}
    policy = document(allow("s3:GetObject", f"{S3}lake/*") | {"Principal": {"AWS": "bob"}, "Condition": tagged})
    tags = b"<Tagging><TagSet><Tag><Key>open</Key><Value>yes</Value></Tag></TagSet></Tagging>"
    assert await send(lake, OWNER, "PUT /lake?policy", policy.encode()) < 300
    assert await send(lake, OWNER, f"PUT {file[4:]}?tagging", tags) == 200
    assert await send(lake, OWNER, f"PUT {file[4:]}?acl", x_amz_acl="public-read") == 200
    assert [await get(lake, who, file) for who in (BOB, ANONYMOUS)] == [403, 403]
    await lake.ok(f"DELETE {path}")
    assert [await get(lake, who, file) for who in (BOB, ANONYMOUS)] == [200, 200]


@with_lake
async def test_a_filtered_reader_cannot_change_list_or_pass_on_the_files(lake: Lake) -> None:
    """The names of files can contain the values of partition columns."""
    ann, file, _ = await restricted_ann(lake)
    directory = (await lake.metadata())["location"].removeprefix("s3://lake/")
    refused = [f"PUT {file[4:]}", f"DELETE {file[4:]}", "GET /lake", "GET /lake?versions", "GET /lake?uploads"]
    refused += [f"GET /lake?prefix={directory}/&delimiter=/", "GET /lake?prefix=db&delimiter=?"]
    refused += ["GET /_/api/v1/blobs?prefix=lake/db/", "PUT /lake?policy", "PUT /lake?acl", "PUT /lake?replication"]
    allowed = ["HEAD /lake", "GET /lake?delimiter=/", "GET /lake?prefix=db/t/&delimiter=/", "GET /lake?prefix=db/u"]
    expected = dict.fromkeys(refused, 403) | dict.fromkeys(allowed, 200) | {"GET /lake/db": 404}
    assert {line: await send(lake, ann, line) for line in expected} == expected


@with_lake
async def test_a_filtered_reader_reads_its_own_copy_and_not_that_of_another_reader(lake: Lake) -> None:
    ann, _, _ = await restricted_ann(lake)
    cat = await lake.user("cat", allow("iceberg:*"))
    await lake.ok(f"POST {T}/data-filters", {"principals": [arn("user/cat")], "row-filter": "n > 0"})
    own, other = [await lake.ok(f"GET {T}", None, who, **VENDED) for who in (ann, cat)]
    session = await session_in(lake, own)
    assert await get(lake, session, own["metadata-location"]) == 200
    assert {await get(lake, who, other["metadata-location"]) for who in (ann, session)} == REFUSED


@with_lake
async def test_a_filter_for_everybody_spares_only_the_owner_and_its_vended_credentials(lake: Lake) -> None:
    file, _ = await filtered(lake, "*")
    vended = await session_in(lake, await lake.ok(f"GET {T}", None, OWNER, **VENDED))
    token = await lake.call(OWNER, "GetFederationToken", Name="guest", Policy=document(allow("s3:*")))
    callers = OWNER, vended, await lake.identity(token), await lake.user("cat", allow("s3:*"))
    assert [await get(lake, who, file) for who in callers] == [200, 200, 403, 403]


@with_lake
async def test_a_second_table_over_the_same_files_does_not_open_them(lake: Lake) -> None:
    ann = await lake.user("ann", allow("iceberg:*"), allow("s3:*"))
    twin = {"name": "twin", "metadata-location": (await lake.ok(f"GET {T}"))["metadata-location"]}
    await lake.ok("PUT catalog/storage-key")
    await lake.ok("POST namespaces/db/register", twin)
    session = await session_in(lake, await lake.ok(f"GET {TABLES}/twin", None, ann, **VENDED))
    file, _ = await filtered(lake, ANN)
    assert await get(lake, session, file) == 403
    assert await lake.status(f"GET {TABLES}/twin", None, ann) == 403
    assert await lake.status("POST namespaces/db/register", twin | {"name": "mine"}, ann) == 403


@with_lake
async def test_the_files_stay_closed_when_the_table_moves_and_open_when_it_is_dropped(lake: Lake) -> None:
    ann, file, _ = await restricted_ann(lake)
    moved = await lake.ok(f"POST {T}", {"updates": [{"action": "set-location", "location": "s3://lake/moved"}]})
    await lake.put(
        "lake/third/metadata/0.json", json.dumps(moved["metadata"] | {"location": "s3://lake/third"}).encode()
    )
    third = {"name": "t", "metadata-location": "s3://lake/third/metadata/0.json", "overwrite": True}
    await lake.ok("POST namespaces/db/register", third)
    await lake.ok("POST tables/rename", {"source": named("t"), "destination": named("u")})
    await lake.call(OWNER, "UpdateUser", UserName="ann", NewUserName="anna")
    files = file, moved["metadata-location"], str(third["metadata-location"])
    assert {await get(lake, ann, each) for each in files} == REFUSED
    await lake.ok(f"DELETE {TABLES}/u")
    assert {await get(lake, ann, each) for each in files} == {200}


@with_lake
async def test_no_filter_is_stored_unless_the_bucket_has_closed_the_files(lake: Lake) -> None:
    with patch.object(lake.services.buckets, "change", side_effect=NoQuorum("no quorum")):
        assert await lake.status(f"POST {T}/data-filters", {"principals": ["bob"], "row-filter": "n = 1"}) == 503
    assert await lake.ok(f"GET {T}/data-filters") == {"filters": []}


@pytest.mark.parametrize("drops", [False, True])
def test_the_owner_can_finish_a_removal_that_has_left_the_files_closed(drops: bool) -> None:
    @with_lake
    async def run(lake: Lake) -> None:
        ann, file, path = await restricted_ann(lake)
        with patch.object(lake.services.buckets, "change", side_effect=NoQuorum("no quorum")):
            assert await lake.status(f"DELETE {T if drops else path}") == 500
        assert await get(lake, ann, file) == 403
        await lake.ok(f"DELETE {path}")
        assert await get(lake, ann, file) == 200

    run()


@with_lake
async def test_a_filter_cannot_be_lifted_through_the_name_of_another_table(lake: Lake) -> None:
    ann, file, path = await restricted_ann(lake)
    await lake.ok(f"POST {TABLES}", new("u"))
    for who in (ann, OWNER):
        assert await lake.status(f"DELETE {path.replace(T, f'{TABLES}/u')}", None, who) == 404
    assert await get(lake, ann, file) == 403


@with_lake
async def test_maintenance_closes_the_files_of_a_filter_that_the_bucket_does_not_know(lake: Lake) -> None:
    """An earlier release has made the filter, or a recovery has restored the bucket from an earlier moment."""
    ann, file, _ = await restricted_ann(lake)
    await lake.configure(restrictions=())
    await run_pass(lake.catalog, DOCUMENTS)
    assert await get(lake, ann, file) == 403


@with_lake
async def test_the_restore_of_an_earlier_configuration_opens_no_file(lake: Lake) -> None:
    admin = ConfigurationAdmin(lake.node, lake.services.keys, Mock(spec=()), lake.catalog.random)
    request = Request("POST", "/", "", {}, "r")
    request.identity = Identity("AKIAROOT", "root", root=True)
    backup = Backup(1, {"/b/lake": (await admin.export(request)).registers["/b/lake"]})
    ann, file, _ = await restricted_ann(lake)
    await admin.restore(Import(backup, replace=True), request)
    assert await get(lake, ann, file) == 403
