"""Writers control a table's files. That must not lead the server to other data, or cost it data or its memory."""

import io
import json
from functools import partial
from typing import Any
from unittest.mock import patch

import fastavro
import pyarrow
import pytest
from pyarrow import parquet
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record

from impl.access.tests.policies import S3, allow, deny
from impl.api.iam.tests.rig import OWNER, PROPERTIES, arn
from impl.base.errors import NoQuorum
from impl.components.lakehouse.catalog.files import JobFiles
from impl.components.lakehouse.catalog.formats import rewriting
from impl.components.lakehouse.catalog.formats.file_io import BucketIO
from impl.components.lakehouse.catalog.formats.scans import Table
from impl.components.lakehouse.catalog.formats.tables import TableChange
from impl.server.tests.rig import WORKERS
from impl.services.encryption.envelope import Method, envelope_of
from impl.services.encryption.service import AWS_MANAGED_KEY
from integration.lakehouse.appends import REBASING
from integration.lakehouse.iceberg_rig import BOB, KEEPING_TWO, TABLES, Lake, T, new, setting, with_lake

pytestmark = pytest.mark.gate

FORMATS = "impl.components.lakehouse.catalog.formats"
PURGE = "?purgeRequested=true"


async def fill(lake: Lake, files: int = 1) -> str:
    """Append files of 1,000 equal rows to T, whose manifest claims a byte for each. Returns the manifest list."""
    metadata, warehouse = await lake.metadata(), await lake.catalog.open("lake", OWNER, PROPERTIES)
    change = await lake.catalog.run(
        partial(_appended, metadata, files, lake.clock.now_ms()), JobFiles(warehouse.own_files(metadata["location"]))
    )
    await lake.ok(f"POST {T}", {"updates": change.updates})
    return str(change.updates[0]["snapshot"]["manifest-list"])


async def _appended(metadata: Any, files: int, now_ms: int, host: JobFiles) -> TableChange:
    table, content = Table(metadata, BucketIO(host)), io.BytesIO()
    parquet.write_table(pyarrow.table({"n": [7] * 1000}, schema_to_pyarrow(table.model.schema())), content)
    fields: Any = {"content": DataFileContent.DATA, "file_format": FileFormat.PARQUET, "partition": Record()}
    fields |= {"record_count": 1000, "file_size_in_bytes": 1}
    added = [DataFile.from_args(file_path=f"{metadata['location']}/{n}.parquet", **fields) for n in range(files)]
    for file in added:
        await host.write(file.file_path, content.getvalue())
    return rewriting._Snapshot(table).commit("append", added, set(), now_ms)


def limited(name: str, value: int) -> Any:
    """Return a context in which worker jobs run with another value of a constant in FORMATS."""
    run = WORKERS.run
    return patch.object(WORKERS, "run", lambda job, host, **how: run(partial(_patched, name, value, job), host, **how))


async def _patched(name: str, value: int, job: Any, host: JobFiles) -> Any:
    with patch(".".join((FORMATS, name)), value):
        return await job(host)


def padded(content: bytes, kind: object, value: object, codec: str = "null") -> bytes:
    """Return a copy of an Avro file in which every record has an extra field of the given type and value."""
    reader: Any = fastavro.reader(io.BytesIO(content))
    schema, output = json.loads(reader.metadata["avro.schema"]), io.BytesIO()
    schema["fields"].append({"name": "pad", "field-id": 9000, "type": kind})
    fastavro.writer(output, schema, [each | {"pad": value} for each in reader], codec)
    return output.getvalue()


@with_lake
async def test_the_owner_is_not_tricked_into_registering_a_location_that_a_writer_chose(lake: Lake) -> None:
    """Otherwise, storage credentials would be vended for that location, and a purge would empty it."""
    loaded = await lake.ok(f"GET {T}")
    body = {"name": "t", "metadata-location": loaded["metadata-location"], "overwrite": True}
    for location, status in (("s3://lake/secret", 400), ("s3://lake/db", 400), (loaded["metadata"]["location"], 200)):
        altered = loaded["metadata"] | {"location": location}
        await lake.put(loaded["metadata-location"][5:], json.dumps(altered).encode())
        assert await lake.status("POST namespaces/db/register", body) == status


@with_lake
async def test_a_file_that_is_denied_to_the_caller_is_not_signed_for_a_copy_or_a_query(lake: Lake) -> None:
    ann = await lake.user("ann", allow("iceberg:*"), deny("s3:GetObject", f"{S3}lake/*/secret"))
    await lake.ok("PUT catalog/storage-key")
    own = (await lake.metadata())["location"][4:]
    for name, status in (("open", 200), ("secret", 403), ("%73ecret?versionId=1", 403), ("secret ", 403)):
        asked = {"method": "PUT", "uri": f"http://h{own}/copy", "headers": {"X-Amz-Copy-Source": [f"{own}/{name}"]}}
        assert await lake.status(f"POST {T}/sign", asked, ann) == status, name
    for name, status in (("open", 200), ("secret", 403)):
        query = {"method": "POST", "uri": f"http://h{own}/{name}?select&select-type=2"}
        assert await lake.status(f"POST {T}/sign", query, ann) == status, name
    moved = {"method": "PUT", "uri": f"http://h{own}/copy?%58-amz-copy-source={own}/secret"}
    assert await lake.status(f"POST {T}/sign", moved, ann) == 403, "S3 takes headers from the query, too"


@with_lake
async def test_a_table_whose_files_others_may_use_is_not_purged(lake: Lake) -> None:
    await lake.ok(f"POST {T}", setting(**{"gc.enabled": "false"}))
    assert [await lake.status(line) for line in (f"DELETE {T}{PURGE}", f"GET {T}", f"DELETE {T}")] == [400, 200, 204]


@with_lake
async def test_a_purge_that_fails_after_the_drop_is_not_reported_as_without_effect(lake: Lake) -> None:
    with patch("impl.components.lakehouse.catalog.files.delete_current", side_effect=NoQuorum()):
        assert [await lake.status(line) for line in (f"DELETE {T}{PURGE}", f"GET {T}")] == [500, 404]


@with_lake
async def test_a_slow_purge_spares_the_next_table_at_the_same_location(lake: Lake) -> None:
    other, commit, table = Lake(lake), lake.catalog.store._commit, new("x", location="s3://lake/x")
    await lake.ok(f"POST {TABLES}", table)

    async def slowly(transaction: Any) -> bool:
        return await commit(transaction) and bool(await other.ok(f"POST {TABLES}", table))

    with patch.object(lake.catalog.store, "_commit", slowly):
        await lake.ok(f"DELETE {TABLES}/x{PURGE}")
    await lake.ok(f"GET {TABLES}/x")


@with_lake
async def test_live_files_are_no_orphans_if_a_manifest_list_has_an_empty_block_or_is_cut_short(lake: Lake) -> None:
    whole = padded(lake.content(location := await fill(lake)), "long", 0)
    sync = whole[-16:]
    for content, status in ((whole.replace(sync, sync + bytes(2) + sync, 1), 200), (whole[:-20], 400)):
        await lake.put(location[5:], content)
        assert await lake.status(f"POST {T}/maintenance", {"orphans-after-s": 0}) == status
        assert not any(head.deleted for path, head in lake.node.heads.items() if path.startswith("lake/"))


@with_lake
async def test_an_avro_decompression_bomb_is_refused(lake: Lake) -> None:
    intact = lake.content(location := await fill(lake))
    for codec in ("deflate", "bzip2"):
        for size_bytes, status in ((10, 200), (2**20, 400)):
            await lake.put(location[5:], padded(intact, "bytes", bytes(size_bytes), codec))
            with limited("decoding.AVRO_BYTES_MAX", 2**20):
                assert await lake.status(f"POST {T}/plan") == status


@with_lake
async def test_an_append_is_not_rebased_if_its_manifest_has_an_array_of_zero_width_items(lake: Lake) -> None:
    await lake.ok(f"POST {T}", setting(**REBASING))
    first, late = await lake.append(1), await lake.append(2)
    await lake.ok(f"POST {T}", first)
    intact = lake.content(location := f"{(await lake.metadata())['location']}/metadata/2-m0.avro")
    for items, value, status in (
        ("null", None, 409),
        ({"type": "fixed", "name": "f", "size": 0}, b"", 409),
        ({"type": "record", "name": "r", "fields": []}, dict[str, int](), 409),
        ("long", 1, 200),
    ):
        await lake.put(location[5:], padded(intact, {"type": "array", "items": items}, [value] * 1000))
        assert await lake.status(f"POST {T}", late) == status


@with_lake
async def test_a_negative_length_in_an_avro_file_is_refused(lake: Lake) -> None:
    """A negative length would move the decoder backwards, which is an endless loop inside an array."""
    content = padded(lake.content(location := await fill(lake)), {"type": "long", "doc": "x"}, -1)
    await lake.put(location[5:], content.replace(b'"long", "doc": "x"', b'"bytes", "doc": ""'))
    assert await lake.status(f"POST {T}/plan") == 400


@with_lake
async def test_rows_are_merged_by_their_decoded_size_whatever_the_manifest_claims(lake: Lake) -> None:
    await fill(lake, files=5)
    plan = {"compact-below-bytes": 10**6}
    with limited("decoding.PARQUET_BYTES_MAX", 4000):
        assert await lake.status(f"POST {T}/maintenance", plan) == 400
    with limited("rewriting.ROWS_BYTES_MAX", 12_000):
        await lake.ok(f"POST {T}/maintenance", plan)
    tasks = (await lake.ok(f"POST {T}/plan"))["file-scan-tasks"]
    assert [each["data-file"]["record-count"] for each in tasks] == [2000, 2000, 1000]


@with_lake
async def test_all_that_the_server_derives_from_encrypted_files_is_encrypted(lake: Lake) -> None:
    await fill(lake, files=2)
    loaded, method = await lake.ok(f"GET {T}"), Method("aws:kms", AWS_MANAGED_KEY)
    files = (await lake.catalog.open("lake", OWNER, PROPERTIES)).own_files(loaded["metadata"]["location"])
    await lake.ok("PUT catalog/storage-key")
    await lake.ok(f"PUT {T}/role-binding", {"role": "TableReader", "principals": ["bob"]})
    await lake.ok(f"POST {T}/data-filters", {"principals": ["bob"], "row-filter": "n = 7"})
    for source, line, body, who in (
        (f"{files.directory}/1.parquet", f"GET {T}", None, BOB),
        (loaded["metadata-location"], f"POST {T}/maintenance", {"compact-below-bytes": 10**6}, OWNER),
    ):
        content = lake.content(source)
        await files.delete(source)
        await files.write(source, content, method)
        before = set(lake.node.heads)
        await lake.ok(line, body, who)
        written = [envelope_of(head.attributes) for path, head in lake.node.heads.items() if path not in before]
        assert [each and each.method for each in written] == [method] * 4, "rows, manifest, list and metadata"


@with_lake
async def test_a_forged_metadata_log_has_no_other_file_deleted(lake: Lake) -> None:
    await fill(lake)
    loaded = await lake.ok(f"POST {T}", setting(**KEEPING_TWO))
    rows = f"{loaded['metadata']['location']}/0.parquet"
    loaded["metadata"]["metadata-log"][0]["metadata-file"] = rows
    await lake.put(loaded["metadata-location"][5:], json.dumps(loaded["metadata"]).encode())
    assert rows not in str(await lake.ok(f"POST {T}", setting(a="b")))
    assert lake.content(rows)


@with_lake
async def test_a_renamed_user_keeps_its_denials_and_its_data_filter(lake: Lake) -> None:
    ann = await lake.user("ann", allow("iceberg:*"))
    denial = {"Effect": "Deny", "Principal": {"AWS": arn("user/ann")}, "Action": "iceberg:GetTags", "Resource": "*"}
    await lake.ok("PUT catalog/storage-key")
    await lake.ok(f"PUT {T}/policy", {"policy": {"Statement": [denial]}})
    await lake.ok(f"POST {T}/data-filters", {"principals": [arn("user/ann")], "row-filter": "n = 1"})
    await lake.call(OWNER, "UpdateUser", UserName="ann", NewUserName="anna", NewPath="/moved/")
    assert await lake.status(f"GET {T}/tags", None, ann) == 403
    assert "/_filtered/" in (await lake.ok(f"GET {T}", None, ann))["metadata-location"]


@with_lake
async def test_an_earlier_filtered_copy_is_signed_for_as_long_as_the_filters_are_the_same(lake: Lake) -> None:
    ann = await lake.user("ann", allow("iceberg:*"))
    await lake.ok("PUT catalog/storage-key")
    await lake.ok(f"POST {T}/data-filters", {"principals": [arn("user/ann")], "row-filter": "n > 1"})
    asked = {"method": "GET", "uri": "http://h" + (await lake.ok(f"GET {T}", None, ann))["metadata-location"][4:]}
    await lake.ok(f"POST {T}", setting(a="b"))
    assert await lake.status(f"POST {T}/sign", asked, ann) == 200
    await lake.ok(f"POST {T}/data-filters", {"principals": [arn("user/ann")], "row-filter": "n > 2"})
    assert await lake.status(f"POST {T}/sign", asked, ann) == 403


CLIENT_SETTINGS = ("s3.endpoint", "s3.signer.uri", "uri", "py-io-impl", "write.py-location-provider.impl")


@with_lake
async def test_a_property_that_would_configure_clients_is_refused(lake: Lake) -> None:
    for name in CLIENT_SETTINGS:
        assert await lake.status(f"POST {T}", setting(**{name: "x"})) == 400, name
        assert await lake.status(f"POST {TABLES}", new("u", properties={name: "x"})) == 400, name
    await lake.ok(f"POST {T}", setting(uris="s3.endpoint"))


@with_lake
async def test_no_response_has_a_client_setting_that_was_written_into_the_metadata_file(lake: Lake) -> None:
    loaded = await lake.ok(f"GET {T}")
    location = loaded["metadata-location"]
    for name in (*CLIENT_SETTINGS, "\\u0075ri"):
        content = json.dumps(loaded["metadata"] | {"properties": {"NAME": "x", "team": "a"}}).replace("NAME", name)
        content = content.replace('"properties"', '"properties": {}, "\\u0070roperties"')
        await lake.put(location[5:], content.encode())
        for line in (f"GET {T}", f"GET {T}?snapshots=refs", f"POST {T}"):
            assert (await lake.ok(line))["metadata"]["properties"] == {"team": "a"}, (name, line)
    registered = await lake.ok("POST namespaces/db/register", {"name": "u", "metadata-location": location})
    assert registered["metadata"]["properties"] == {"team": "a"}
    assert (await lake.ok(f"POST {T}", setting(n="1")))["metadata"]["properties"] == {"team": "a", "n": "1"}
