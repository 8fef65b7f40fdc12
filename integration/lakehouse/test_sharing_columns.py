"""Recipients of Delta Sharing get no file with a column that its table has lost, not even through an earlier URL."""

import json
from typing import Any

import pyarrow
import pytest

from impl.api.http.exchange import Request
from impl.api.iam.tests.rig import OWNER, PROPERTIES
from impl.components.lakehouse.delta_sharing.api import SharingApi
from impl.components.lakehouse.sharing.registry import Recipient, Registry, Share, SharedTable, Token, digest_of, source
from integration.lakehouse.iceberg_rig import Lake, T, with_lake
from integration.lakehouse.rows import as_parquet, evolve, field, struct, write

pytestmark = pytest.mark.gate

N = field(1, "n")
DELTA = "s3://lake/delta"


class Recipients:
    """The view of a recipient on the share `s`, which has the table `db.t` of the catalog, or a Delta table."""

    def __init__(self, lake: Lake, delta: str = "") -> None:
        self._registry, self._delta = Registry(lake.catalog), delta

    async def share(self, has_history: bool = True) -> "Recipients":
        registry, name = self._registry, () if self._delta else ("db", "t")
        files, _, creation_id = await source(await registry.catalog.open("lake", OWNER, PROPERTIES), name, self._delta)
        key = await registry.catalog.reference_to(OWNER)
        share = Share(
            "s", "1", {"db.t": SharedTable("db", "t", "lake", creation_id, files.directory, name, has_history, key)}
        )
        if await registry.shares.find("s") is None:
            await registry.shares.create(share)
            await registry.recipients.create(Recipient("r", "1", {"s": "1"}, tokens=(Token(digest_of("r.t"), 2**60),)))
        await registry.shares.edit("s", lambda _: share)
        return self

    async def query(self, **body: object) -> Any:
        """Return the URLs of the files in the response to a query, or the status of a refusal."""
        response = await self._send("POST", "/delta-sharing/v1/shares/s/schemas/db/tables/t/query", body)
        if response.status != 200:
            return response.status
        lines = [json.loads(line).get("file") for line in response.body.splitlines()]
        return [action["path"] for line in filter(None, lines) for action in line["deltaSingleAction"].values()]

    async def described(self, response_format: str) -> Any:
        """Return the lines of the table's protocol and metadata in a response format, or the status of a refusal."""
        response = await self._send(
            "GET", "/delta-sharing/v1/shares/s/schemas/db/tables/t/metadata", {}, response_format
        )
        return [*map(json.loads, response.body.splitlines())] if response.status == 200 else response.status

    async def download(self, url: str) -> int:
        return int((await self._send("HEAD", url[url.index("/delta-sharing") :], {})).status)

    async def _send(self, method: str, target: str, body: object, response_format: str = "delta") -> Any:
        capabilities = f"responseformat={response_format}".encode()
        headers = {b"authorization": b"Bearer r.t", b"delta-sharing-capabilities": capabilities}
        path, _, query = target.partition("?")
        request = Request(method, path, query, headers, "r")
        request.body = json.dumps(body).encode()
        return await SharingApi(self._registry).handle(request)


def in_list(kind: object) -> object:
    return {"type": "list", "element-id": 5, "element": kind, "element-required": False}


def in_map(kind: object) -> object:
    return {"type": "map", "key-id": 5, "key": "long", "value-id": 6, "value": kind, "value-required": False}


BOTH, ONE = struct(field(3, "a"), field(4, "b")), struct(field(3, "a"))
DROPS = {
    "column": ([N, field(2, "x")], [N]),
    "struct": ([N, field(2, "x", BOTH)], [N, field(2, "x", ONE)]),
    "list": ([N, field(2, "x", in_list(BOTH))], [N, field(2, "x", in_list(ONE))]),
    "map": ([N, field(2, "x", in_map(BOTH))], [N, field(2, "x", in_map(ONE))]),
    "same name": ([N, field(2, "x")], [N, field(3, "x")]),
}


@pytest.mark.parametrize("name", DROPS)
def test_a_field_that_is_dropped_from_a_shared_iceberg_table_cannot_be_read(name: str) -> None:
    before, after = DROPS[name]

    @with_lake
    async def run(lake: Lake) -> None:
        await evolve(lake, *before)
        old, recipient = await write(lake, "old", {"n": 1}), await Recipients(lake).share()
        (url,) = await recipient.query()
        await lake.ok(f"POST {T}", {"updates": [{"action": "set-properties", "updates": {"a": "b"}}]})
        assert await recipient.download(url) == 200
        await evolve(lake, *after)
        assert [await recipient.query(), await recipient.download(url)] == [400, 400]
        await write(lake, "new", {"n": 1}, replaces=old)
        assert [await recipient.download(each) for each in await recipient.query()] == [200]
        assert [await recipient.query(version=1), await recipient.query(startingVersion=2)] == [400, 400]

    run()


@pytest.mark.parametrize("is_mapped", [False, True])
def test_a_column_that_is_dropped_from_a_shared_delta_table_cannot_be_read(is_mapped: bool) -> None:
    def stored(name: str) -> str:
        return f"col-{name}" if is_mapped else name

    def metadata(*names: str) -> object:
        mapping = [{"delta.columnMapping.physicalName": stored(name)} if is_mapped else {} for name in names]
        fields = [{"name": name, "type": "long", "metadata": each} for name, each in zip(names, mapping, strict=True)]
        settings = {"delta.columnMapping.mode": "name" if is_mapped else "none"}
        return {"metaData": {"schemaString": json.dumps(struct(*fields)), "configuration": settings}}

    @with_lake
    async def run(lake: Lake) -> None:
        async def commit(version: int, *actions: object) -> None:
            await lake.put(f"lake/delta/_delta_log/{version:020}.json", "\n".join(map(json.dumps, actions)).encode())

        for file, names in (("old", "nx"), ("new", "n")):
            await lake.put(f"lake/delta/{file}", as_parquet(pyarrow.table({stored(name): [1] for name in names})))
        old, new = ({"path": file, "partitionValues": {}, "dataChange": True} for file in ("old", "new"))
        await commit(0, {"protocol": {"minReaderVersion": 1}}, metadata("n", "x"), {"add": old})
        recipient = await Recipients(lake, DELTA).share()
        (url,) = await recipient.query()
        assert await recipient.download(url) == 200
        await commit(1, metadata("n"))
        assert [await recipient.query(), await recipient.download(url)] == [400, 400]
        await commit(2, {"remove": old}, {"add": new})
        assert [await recipient.download(each) for each in await recipient.query()] == [200]
        assert [await recipient.query(version=0), await recipient.query(startingVersion=2)] == [400, 400]

    run()


@with_lake
async def test_the_url_of_an_earlier_version_ends_when_the_history_is_no_longer_shared(lake: Lake) -> None:
    await write(lake, "new", {"n": 2}, replaces=await write(lake, "old", {"n": 1}))
    recipient = await Recipients(lake).share()
    urls = [*await recipient.query(version=1), *await recipient.query()]
    await recipient.share(has_history=False)
    assert [await recipient.download(each) for each in urls] == [403, 200]


@with_lake
async def test_a_timestamp_without_a_zone_is_shared_as_such_or_not_at_all(lake: Lake) -> None:
    recipients = await Recipients(lake).share()
    await evolve(lake, N, field(2, "instant", "timestamptz"))
    assert len(await recipients.described("parquet")) == 2
    await evolve(lake, N, field(2, "instant", "timestamptz"), field(3, "local", in_list("timestamp")))
    assert await recipients.described("parquet") == 400
    protocol, metadata = await recipients.described("delta,parquet")
    _, instant, local = json.loads(metadata["metaData"]["deltaMetadata"]["schemaString"])["fields"]
    assert (instant["type"], local["type"]["elementType"]) == ("timestamp", "timestamp_ntz")
    assert protocol["protocol"]["deltaProtocol"]["readerFeatures"] == ["timestampNtz"]
