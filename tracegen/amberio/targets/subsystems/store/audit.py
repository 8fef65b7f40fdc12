"""Compares everything that an idle store reports about its registers with the model."""

import random
from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path
from typing import Final, cast

import apsw

from impl.base.errors import AmberioError, DiskFailed, NotReady
from impl.base.model import Register
from impl.storage.digests import digest_of
from impl.storage.listing import deletion_of
from impl.storage.memory import ENTRY_BYTES, MemoryDisk, MemoryEngine
from impl.storage.sqlite.database import WAL_PAGES_MAX
from impl.storage.sqlite.engine import Sqlite
from impl.storage.sqlite.pages import PAGE_BYTES
from tracegen.amberio.cluster.sim.audits.queries import QueryAudit
from tracegen.amberio.cluster.sim.environment import TOTAL_BYTES
from tracegen.amberio.cluster.sim.inside import StoredRow
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.targets.subsystems.store.machine import StoreProcess
from tracegen.amberio.targets.subsystems.store.model import PATHS, FloorModel

SHORT_LOG_PAGES: Final = TOTAL_BYTES // 32 // PAGE_BYTES
"""The most pages that SQLite's log may have on a nearly full disk: a quarter of the reserve (an eighth of the disk)."""


async def audit(process: StoreProcess, cache_bytes: int, rng: random.Random) -> None:
    """Compare an idle store's queries, totals, floors and health with the model, and record any mismatch there.

    No row may be corrupt at the time of the call. Disks that are out of service must refuse requests, and the other
    disks must still answer.

    Args:
        cache_bytes: The configured size of the store's register cache.
    """
    model, is_whole = process.model, len(process.serving) == len(process.each)
    rows = {path: row for path, row in model.rows.items() if process.directory_of(path) in process.serving}
    queries = _queries(process, rows, rng)
    fresh = await queries.fresh_deletions()
    deleted = {(path, row.accepted) for path, row in rows.items() if deletion_of(row)}
    is_right = deleted - model.perhaps_agreed <= set(fresh.items()) <= deleted - model.agreed
    model.expect(is_right, f"{fresh} are fresh, of the deletions {sorted(deleted)}; agreed: {deleted & model.agreed}")
    async for query, found, expected in queries.all(fresh) if is_whole else queries.of_disks_in_service():
        model.expect_equal(query, found, expected)
    _audit_totals(process, rows, cache_bytes)
    _audit_floors(process)
    _audit_memory(process)
    await _audit_health(process)
    if is_whole and not process.each[process.serving[0]]._options.is_only_copy():
        last = {store.number: len(process.trace.durable[store.number]) for store in process.each.values()}
        model.expect_equal(
            "the last events that a scan includes", dict((await process.store.queries.scan("", None, 1)).as_of), last
        )
    model.counts["audits"] += 1


async def audit_while_corrupt(process: StoreProcess, rng: random.Random) -> None:
    """Check the scans and lookups of a store that has corrupt rows, and record any mismatch in the model.

    Each result must be complete or be refused, because omitting a path would claim that the path does not exist. As an
    exception, a store with the only copy must list its intact rows.
    """
    model, is_only_copy = process.model, process.each[process.serving[0]]._options.is_only_copy()
    queries = _queries(process, model.rows, rng)
    fresh = await queries.fresh_deletions()
    for responses in (queries.scans(fresh, model.corrupt if is_only_copy else ()), queries.lookups()):
        try:
            async for query, found, expected in responses:
                model.expect_equal(f"{query}, beside corrupt rows", found, expected)
        except NotReady as error:
            process.explain(error)
    if is_only_copy:
        await process.store.queries.scan("", None, len(PATHS))


def audit_log(process: StoreProcess, disk: SimDisk, directory: Path, *, is_short: bool) -> None:
    """Check that the write-ahead log of a disk has been checkpointed, and record a failure in the model.

    The store must have been idle for a while. SQLite's log must be within its limit, and the journal of the engine
    `files` must be empty.

    Args:
        is_short: Whether the disk is short of space, in which case the limit is at most `SHORT_LOG_PAGES`.
    """
    engine = process.each[directory].engine
    if isinstance(engine, Sqlite):
        pages, copied = engine.connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
        pages_max = min(disk.log_pages_max or WAL_PAGES_MAX, SHORT_LOG_PAGES if is_short else WAL_PAGES_MAX)
        process.model.expect(pages - copied <= pages_max, f"{pages - copied} pages of the log are not copied back")
    else:
        process.model.expect(not any(disk.files("/files/journal/")), "the journal of an idle disk is not empty")


def _queries(process: StoreProcess, rows: dict[str, Register], rng: random.Random) -> QueryAudit:
    return QueryAudit(process.store, [StoredRow(path, process.model.slot_of(path), rows[path]) for path in rows], rng)


def _audit_totals(process: StoreProcess, rows: dict[str, Register], cache_bytes: int) -> None:
    model, store = process.model, process.store
    digests = {
        slot: digest_of(
            (path, row.accepted) for path, row in rows.items() if row.accepted and model.slot_of(path) == slot
        )
        for slot in range(model.total_slots)
    }
    model.expect_equal(
        "the digests of slots", store.registers.digests.all(), {slot: at for slot, at in digests.items() if at}
    )
    heads = [row.head for row in model.rows.values() if row.waits_for_origin]
    refused = sum(row.quarantined is not None for row in model.rows.values())
    expected = len(heads), sum(head.queued_bytes for head in heads if head), refused
    backlog = store.registers.backlog
    if not process.failing:  # a corrupt row on a disk that fails may never be counted again
        model.expect_equal("the backlog", (backlog.registers, backlog.size_bytes, backlog.quarantined), expected)
    model.expect(backlog.grew.is_set() or not heads, "registers wait for the origin, and the shipper is not woken")
    model.expect(not any(map(store.registers.is_changing, PATHS)), "a register is changing in an idle store")
    model.expect_equal("what is queued when idle", store.registers.queued, (0, 0))
    cache = store.registers._cache
    cached = [row for path in PATHS if (row := cache.get(path)) is not None]
    least_bytes = sum(len(row.head.body or b"") for row in cached if row.head)
    entries, size_bytes = cache.size
    is_right = least_bytes <= size_bytes and (size_bytes <= cache_bytes or entries == 1) and entries == len(cached)
    model.expect(is_right, f"the cache counts {entries} entries of {size_bytes} bytes, and may have {cache_bytes}")


def _audit_memory(process: StoreProcess) -> None:
    """Check that the budget of the engine `memory` counts exactly the bytes that are stored or reserved."""
    if not isinstance(process.bodies, MemoryDisk):
        return
    sizes = [len(content) for files in process.bodies._directories.values() for content in files.values()]
    for backend in (cast(MemoryEngine, each.engine)._backend for each in process.each.values()):
        sizes += [len(key) + len(backend.get(key) or b"") for key in backend.all_keys()]
    counted_bytes = process.budget.total_bytes() - process.budget.free_bytes() - process.budget._reserved_bytes
    process.model.expect_equal("the bytes in memory", counted_bytes, sum(sizes) + ENTRY_BYTES * len(sizes))


def _audit_floors(process: StoreProcess) -> None:
    model = process.model
    slots = [slot for slot, directory in enumerate(process.directories) if directory in process.serving]
    model.expect_equal(
        "the slots that are behind", process.store.disks.behind.intersection(slots), model.behind.intersection(slots)
    )
    for slot in slots:
        floor = FloorModel.of(dict(process.store.registers.floors([slot])).get(slot, Register()))
        least, most = model.least_floors[slot], model.most_floors[slot]
        model.expect(floor.covers(least) and most.covers(floor), f"slot {slot} has {floor}, not from {least} to {most}")


async def _audit_health(process: StoreProcess) -> None:
    model, store = process.model, process.store
    out = process.each.keys() - set(process.serving)
    model.expect(out <= process.failing, "a disk is out of service that no fault has hit")
    model.expect(not store.disks.failed.is_set(), "the store has given up, though a disk is in service")
    for path in PATHS:
        is_out = process.directory_of(path) in out
        model.expect_equal("whether a slot is served", store.disks.is_serving(model.slot_of(path)), not is_out)
        if is_out:
            model.expect(store.registers.cached(path) is None, f"{path!r} is served from the cache of a failed disk")
            await expect_refused(process, store.registers.read(path), f"a read of {path!r}")
    if out:
        await expect_refused(process, store.queries.scan("", None, len(PATHS)), "a scan")
        await expect_refused(
            process, store.queries.known_page(range(model.total_slots), None, len(PATHS)), "a page of paths"
        )


async def expect_refused(process: StoreProcess, call: Awaitable[object], what: str) -> None:
    """Await a call that needs a failed disk, and record an anomaly about `what` unless it raises DiskFailed."""
    try:
        with suppress(DiskFailed):
            await call
            process.model.found.append(f"{what} is answered without a disk that it needs")
    except AmberioError as error:
        process.model.found.append(f"{what} needs a failed disk, and gets {error!r}")
