"""Commits: once each, all or nothing, rebased only where that is safe, and never harmed by maintenance."""

import json
from itertools import count, product
from typing import Any
from unittest.mock import patch

import pytest

from impl.base import metrics
from impl.base.errors import NoQuorum, OutcomeUnknown
from impl.base.model import TRANSACTIONS_START
from impl.components.lakehouse.catalog import maintenance, store
from impl.components.lakehouse.catalog.files import Files
from impl.components.lakehouse.catalog.formats.properties import expired_snapshots
from impl.tests.moved import assert_moved
from integration.lakehouse.appends import REBASING, SCHEMA, chain, idempotency_key, manifests
from integration.lakehouse.iceberg_rig import DOCUMENTS, KEEPING_TWO, TABLES, Lake, T, named, new, setting, with_lake

pytestmark = pytest.mark.gate


@with_lake
async def test_the_metadata_of_a_commit_is_in_the_bucket_and_sequence_numbers_count_snapshots(lake: Lake) -> None:
    for number in (1, 2):
        await lake.ok(f"POST {T}", await lake.append(10 * number))
        done = await lake.ok(f"POST {T}", setting(a=str(number)))
        assert json.loads(lake.content(done["metadata-location"])) == done["metadata"]
        assert done["metadata"]["last-sequence-number"] == len(done["metadata"]["snapshot-log"]) == number
    assert len((await lake.metadata(f"{T}?snapshots=refs"))["snapshots"]) == 1
    await lake.ok(f"POST {T}/metrics", {"report-type": "scan-report"})
    assert_moved(lake.catalog.metrics, metrics.ICEBERG_CHANGES, metrics.ICEBERG_TABLE_SIZE, metrics.ICEBERG_REPORTS)


@with_lake
async def test_schema_id_minus_one_selects_the_schema_that_the_commit_added(lake: Lake) -> None:
    for column, wanted in (("a", 1), ("b", 2), ("n", 0)):
        schema = json.loads(json.dumps(SCHEMA).replace('"n"', f'"{column}"')) | {"schema-id": 1}
        updates = [{"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1}]
        assert (await lake.ok(f"POST {T}", {"updates": updates}))["metadata"]["current-schema-id"] == wanted


async def cut_off(lake: Lake, writes: int, lands: bool, body: object, key: dict[str, str]) -> bool:
    """Send a transaction to a node that is cut off during its nth write. Returns whether it got that far."""
    change, numbers = lake.node._change, count()

    def failing(*arguments: Any) -> Any:
        if next(numbers) < writes:
            return change(*arguments)
        if lands:
            change(*arguments)
        lake.node.failure = NoQuorum("cut off")
        raise OutcomeUnknown("cut off")

    with patch.object(lake.node, "_change", failing):
        assert await lake.status("POST transactions/commit", body, **key) in (204, 500)
    was_cut_off, lake.node.failure = lake.node.failure is not None, None
    return was_cut_off


@with_lake
async def test_wherever_a_transaction_breaks_off_it_is_atomic_and_its_retry_applies_it_once(lake: Lake) -> None:
    await lake.ok("POST namespaces", {"namespace": ["other"]})
    await lake.ok("POST namespaces/other/tables", new("t"))

    async def commits() -> set[int]:
        return {len((await lake.metadata(each))["metadata-log"]) for each in (T, "namespaces/other/tables/t")}

    for done, (writes, lands) in enumerate(product(range(10), (False, True))):
        body = {"table-changes": [{"identifier": named("t", each), **setting(n="1")} for each in ("db", "other")]}
        key = idempotency_key(1, done)
        assert await cut_off(lake, writes, lands, body, key) == (writes < 9)
        assert await commits() in ({done}, {done + 1})
        with patch.object(store, "TIMEOUT_S", 0):
            await lake.ok("POST transactions/commit", body, **key)
        assert await commits() == {done + 1}
    lake.clock.ahead_s = 86_400 * 3650
    await maintenance.run_pass(lake.catalog, DOCUMENTS)
    assert not (await lake.node.list(TRANSACTIONS_START, 10, None, False)).items


@with_lake
async def test_a_commit_that_overtakes_a_stalled_transaction_aborts_it_and_neither_is_lost(lake: Lake) -> None:
    await lake.ok(f"POST {TABLES}", new("u"))
    write, overtaken = lake.catalog.store._write, list[Any]()

    async def stalling(*arguments: Any) -> bool:
        if "committed" in arguments and not overtaken:
            overtaken.append(await Lake(lake).ok(f"POST {T}", setting(alone="1")))
        return await write(*arguments)

    body = {"table-changes": [{"identifier": named(name), **setting(both="1")} for name in "tu"]}
    with patch.object(lake.catalog.store, "_write", stalling), patch.object(store, "TIMEOUT_S", 0):
        await lake.ok("POST transactions/commit", body)
    assert (await lake.metadata())["properties"] == {"alone": "1", "both": "1"}


@with_lake
async def test_a_key_that_may_have_been_forgotten_is_not_applied_again(lake: Lake) -> None:
    with patch.object(store, "KEYS_MAX", 2):
        statuses = [await lake.status(f"POST {T}", setting(n=str(n)), **idempotency_key(n, 0)) for n in (1, 2, 3, 2, 1)]
    assert statuses == [200, 200, 200, 200, 500] and (await lake.metadata())["properties"] == {"n": "3"}
    assert await lake.status(f"POST {T}", setting(n="4"), **idempotency_key(2**47, 0)) == 400


@with_lake
async def test_late_appends_are_rebased_once_each_if_the_namespace_asks_for_it(lake: Lake) -> None:
    commits = [await lake.append(id_) for id_ in (7, 8, 9)]
    assert [await lake.status(f"POST {T}", each) for each in commits] == [200, 409, 409]
    await lake.ok("POST namespaces/db/properties", {"updates": REBASING})
    assert [await lake.status(f"POST {T}", each) for each in commits * 2] == [200] * 6
    snapshots = chain(await lake.metadata())
    listed = manifests(lake.content(snapshots[-1]["manifest-list"]))
    assert [(each["sequence_number"], each["added_snapshot_id"]) for each in listed] == [(3, 9), (2, 8), (1, 7)]
    assert [each["snapshot-id"] for each in snapshots] == [7, 8, 9]


@with_lake
async def test_only_a_plain_append_is_rebased_and_only_over_others(lake: Lake) -> None:
    await lake.ok(f"POST {T}", setting(**REBASING))
    await lake.ok(f"POST {T}", await lake.append(1))
    overwrite, streamed, outside, plain = [await lake.append(id_) for id_ in range(2, 6)]
    lying = await lake.append(6, inherits=False)
    overwrite["updates"][0]["snapshot"]["summary"]["operation"] = "overwrite"
    streamed["updates"][0]["snapshot"]["summary"]["flink.job-id"] = "1"
    await lake.put("lake/elsewhere", lake.content(outside["updates"][0]["snapshot"]["manifest-list"]))
    outside["updates"][0]["snapshot"]["manifest-list"] = "s3://lake/elsewhere"
    await lake.ok(f"POST {T}", await lake.append(7))
    assert [await lake.status(f"POST {T}", each) for each in (overwrite, streamed, outside, lying)] == [409] * 4
    deleting = await lake.append(8)
    deleting["updates"][0]["snapshot"]["summary"]["operation"] = "delete"
    assert [await lake.status(f"POST {T}", each) for each in (deleting, plain)] == [200, 409]


@with_lake
async def test_a_slow_commit_whose_metadata_was_removed_as_an_orphan_starts_again(lake: Lake) -> None:
    other, commit, removed = Lake(lake), lake.catalog.store._commit, list[Any]()

    async def slowly(transaction: Any) -> bool:
        if not removed:
            removed.append(await other.ok(f"POST {T}/maintenance", {"orphans-after-s": 0}))
        return await commit(transaction)

    with patch.object(lake.catalog.store, "_commit", slowly):
        await lake.ok(f"POST {T}", setting(n="1"))
    assert removed == [{"removed-orphans": 1}] and (await lake.metadata())["properties"] == {"n": "1"}


@with_lake
async def test_a_schedule_runs_when_it_is_due(lake: Lake) -> None:
    await lake.ok(f"PUT {T}/maintenance", {"every-s": 100, "expire-after-s": 0})
    for id_, ahead_s, left in ((1, 0, 1), (2, 0, 2), (3, 200, 1)):
        await lake.ok(f"POST {T}", await lake.append(id_))
        lake.clock.ahead_s = ahead_s
        await maintenance.run_pass(lake.catalog, DOCUMENTS)
        assert (await lake.ok(f"GET {T}/maintenance"))["snapshots"] == left
    assert_moved(lake.catalog.metrics, metrics.ICEBERG_MAINTENANCE)


@with_lake
async def test_nothing_is_an_orphan_while_a_manifest_list_is_unreadable(lake: Lake) -> None:
    await lake.ok(f"POST {T}", commit := await lake.append(1))
    await lake.put(commit["updates"][0]["snapshot"]["manifest-list"][5:], b"Obj\x01\x02\xfe\xff\xff\xff\x07")
    assert await lake.status(f"POST {T}/maintenance", {"orphans-after-s": 0}) == 400
    assert not any(head.deleted for path, head in lake.node.heads.items() if path.startswith("lake/"))


def test_expiry_keeps_tags_young_snapshots_and_what_each_branch_asks_for() -> None:
    snapshots = [{"snapshot-id": n, "parent-snapshot-id": n - 1, "timestamp-ms": n} for n in range(1, 10)]
    refs = {
        "tag": {"type": "tag", "snapshot-id": 2},
        "old": {"type": "branch", "snapshot-id": 5, "min-snapshots-to-keep": 2},
        "main": {"type": "branch", "snapshot-id": 9},
    }
    assert expired_snapshots({"snapshots": snapshots, "refs": refs}, now_ms=10, age_ms=3, keep=1) == [1, 3, 6, 7]


@with_lake
async def test_metadata_files_are_deleted_as_they_leave_the_log_if_the_table_says_so(lake: Lake) -> None:
    await lake.ok(f"POST {T}", setting(**KEEPING_TWO))
    for number in "0123":
        await lake.ok("POST transactions/commit", {"table-changes": [{"identifier": named("t"), **setting(a=number)}]})
        loaded = await lake.ok(f"POST {T}", setting(b=number))
        logged = {loaded["metadata-location"], *(each["metadata-file"] for each in loaded["metadata"]["metadata-log"])}
        live = {
            f"s3://{path}" for path, head in lake.node.heads.items() if path.startswith("lake/") and not head.deleted
        }
        assert live == logged and len(live) == 3


@with_lake
async def test_a_request_survives_the_deletion_of_the_metadata_file_that_it_was_about_to_read(lake: Lake) -> None:
    await lake.ok(f"POST {T}", setting(**KEEPING_TWO))

    async def overtaken(files: Files, location: str) -> object:
        delay.stop()
        for number in "012":
            await Lake(lake).ok(f"POST {T}", setting(a=number))
        return await files.open(location)

    for line in (f"GET {T}", f"POST {T}"):
        (delay := patch.object(Files, "open", overtaken)).start()
        await lake.ok(line, setting(b="c"))


@with_lake
async def test_a_property_that_the_catalog_would_ignore_is_refused(lake: Lake) -> None:
    for name, value in {
        "write.metadata.compression-codec": "gzip",
        "write.metadata.path": "s3://lake/elsewhere",
        "write.metadata.delete-after-commit.enabled": "yes",
        "history.expire.min-snapshots-to-keep": "many",
        "gc.enabled": "off",
    }.items():
        for line, body in (
            (f"POST {T}", setting(**{name: value})),
            (f"POST {TABLES}", new("u", properties={name: value})),
        ):
            reply = await lake.ask(line, body)
            assert reply.status == 400 and name in reply.json["error"]["message"]


@with_lake
async def test_expiry_retains_what_the_properties_of_the_table_retain(lake: Lake) -> None:
    for snapshot_id in (1, 2, 3, 4):
        await lake.ok(f"POST {T}", await lake.append(snapshot_id))
    tag = {"action": "set-snapshot-ref", "ref-name": "old", "type": "tag", "snapshot-id": 1}
    await lake.ok(f"POST {T}", {"updates": [tag]})
    lake.clock.ahead_s = 60
    for retention, kept in (
        ({"max-snapshot-age-ms": "3600000"}, [1, 2, 3, 4]),
        ({"max-snapshot-age-ms": "0", "min-snapshots-to-keep": "2"}, [1, 3, 4]),
        ({"max-ref-age-ms": "1000"}, [3, 4]),
    ):
        await lake.ok(f"POST {T}", setting(**{f"history.expire.{name}": value for name, value in retention.items()}))
        await lake.ok(f"POST {T}/maintenance", {"expire-after-s": 0})
        assert [each["snapshot-id"] for each in (await lake.metadata())["snapshots"]] == kept
