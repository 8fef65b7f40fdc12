"""The registers of a node with several disks: each slot is on one of them, and each disk is a `RegisterStore`.

So each disk has its own lock, database, writer and group commit, and a slow disk delays only its own slots. What
belongs to the node rather than to a slot is kept safe across all disks:

- *Which disk is which*, and that none has been emptied unnoticed: `membership.py`.
- *Incarnation*: one more than the highest that any disk has recorded. Each disk's events are those of the last start
  that it recorded. So after a crash before all disks had recorded a start, the events on the others belong to a trace
  that is already complete.
- *Ballot rounds*: above those on any disk. A block is handed out once one disk has recorded it durably, and all disks
  that can record it do. One suffices, as a start reads all disks: `membership.py` detects an empty disk, which may have
  been the only one with the record.
- *Events*: each disk numbers its own, and commits them together with their state; see `trace.complete`.

**A disk that fails** (a write or fsync failed, so its contents are unknown) is out of service until the node restarts:
its slots are not voted for, read or listed, so to the protocol it is an acceptor that is down. The other disks go on,
as none of their answers depend on it. When the last one fails the node stops. A full disk refuses only writes.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec
import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.errors import AmberioError
from impl.model import AcceptedPage, Ballot, Head, Quarantine, Register, Rows, Unshipped, slot_of
from impl.protocol import events
from impl.protocol.placement import deal
from impl.storage.disk_generations import next_incarnation
from impl.storage.interface import Rising, Store
from impl.storage.listing import SCAN_BYTES_MAX, merged
from impl.storage.membership import Configured, Membership, judge, renewed
from impl.storage.metrics import StoreMetrics
from impl.storage.packed import unpacked
from impl.storage.slotlets import Slotlet
from impl.storage.steps import Committed, Decide, Done, Found, Recover, T
from impl.storage.store import RegisterStore
from impl.storage.walks import Checked, WithParts, together
from impl.trace import Tracer

log = structlog.get_logger(__name__)


def join(
    node_id: str, configured: Sequence[Configured], stores: Sequence[RegisterStore], total_slots: int
) -> tuple[Store, tuple[Path, ...]]:
    """Combine the stores of a node's disks into one; also returns the directory of each slot's disk.

    An empty disk that replaces another stays empty until the node begins a new life with it (`initialise`). Raises
    ConfigError if these are not the node's disks; DiskFull.
    """
    claims = [store.claim() for store in stores]
    membership = judge(node_id, configured, claims)
    for store, disk in zip(stores, membership.disks, strict=True):
        store.disk = disk
    known = [(store, claim) for store, claim in zip(stores, claims, strict=True) if store.disk not in membership.fresh]
    for store, claim in known:
        if (claim.disk, claim.listed) != (store.disk, membership.listed) and len(stores) > 1:
            store.be(store.disk, membership.listed, is_finalized=claim.is_finalized)
    for store, claim in known:
        if not claim.is_finalized:
            store.be(store.disk, membership.listed, is_finalized=True)
    disk_generation = max(store.disk_generation for store in stores)
    for store in stores:
        if 0 < store.disk_generation < disk_generation:
            store.initialise(disk_generation, ())  # a crash came before all disks had recorded it
    disk_of_slot = dealt(node_id, membership, total_slots)
    directories = {disk: place.path for disk, place in zip(membership.disks, configured, strict=True)}
    paths = tuple(directories[disk] for disk in disk_of_slot)
    if len(stores) == 1:
        return stores[0], paths
    return Disks({store.disk: store for store in stores}, disk_of_slot, membership), paths


def dealt(node_id: str, membership: Membership, total_slots: int) -> tuple[int, ...]:
    """The number of the disk that keeps each slot, indexed by slot."""
    return deal(node_id, {disk.disk: disk.weight for disk in membership.listed}, total_slots)


class Disks(Collector):
    """Implements `interface.Store`, which documents it, for several disks.

    `stores` is keyed by disk number; `disk_of_slot` has a disk number for each slot.
    """

    def __init__(
        self, stores: Mapping[int, RegisterStore], disk_of_slot: Sequence[int], membership: Membership
    ) -> None:
        self._stores = dict(sorted(stores.items()))
        self._all = tuple(self._stores.values())
        self._by_slot = tuple(self._stores[disk] for disk in disk_of_slot)
        self.slots = {disk: disk_of_slot.count(disk) for disk in self._stores}
        self._membership = membership
        self.counted = max(store.counted for store in self._all)
        self.disk_generation = max(store.disk_generation for store in self._all)
        self.disk_generations: Mapping[str, int] = {}
        for store in self._all:
            self.disk_generations = _latest(self.disk_generations, store.disk_generations)
        self.incarnation = next_incarnation(self.counted, self.disk_generation)
        self.failed = asyncio.Event()
        self.metrics: Collector = self
        self.digests = self
        self.backlog = self._all[0].backlog
        self._rounds = max(store.rounds for store in self._all)
        self._counters = StoreMetrics(self)
        for disk, store in self._stores.items():
            store.incarnation = self.incarnation
            store.metrics = self._counters
            store.backlog = self.backlog
            store.scan_bytes_max = SCAN_BYTES_MAX // len(self._all)  # together they are one answer
            store.when_failed = partial(self._one_failed, disk)

    def _one_failed(self, disk: int) -> None:
        self._stores[disk].failed.set()
        left = [other for other, store in self._stores.items() if not store.is_failed]
        log.critical("a disk of this node is out of service", disk=disk, slots=self.slots[disk], disks_left=len(left))
        if not left:
            self.failed.set()

    @property
    def is_initialised(self) -> bool:
        return all(store.is_initialised for store in self._all)

    def is_lost(self, slot: int) -> bool:
        return self._by_slot[slot].is_lost(slot)

    @property
    def behind(self) -> frozenset[int]:
        return frozenset().union(*(store.behind for store in self._all))

    def initialise(self, disk_generation: int, behind: Collection[int]) -> None:
        """Begin this life, one disk after the other.

        After a crash between two disks, one is still empty. The node then begins yet another life, or the next start
        records this one there (`join`).
        """
        listed = renewed(self._membership)
        for store in self._all:
            store.initialise(disk_generation, [slot for slot in behind if self._by_slot[slot] is store], listed)
        self.disk_generation = disk_generation
        self.incarnation = next_incarnation(self.counted, disk_generation)
        for store in self._all:
            store.incarnation = self.incarnation

    async def learn(self, node: str, disk_generation: int) -> None:
        """Record the life of another node on all disks in service, as any one may be lost."""
        await asyncio.gather(*(store.learn(node, disk_generation) for store in self._serving()))
        self.disk_generations = _latest(self.disk_generations, {node: disk_generation})

    @property
    def is_restored(self) -> bool:
        return all(store.is_restored for store in self._all)

    def be_restored(self, disk_generation: int) -> None:
        """Begin this life with what is on the disks. After a crash between two of them, call it again."""
        for store in self._all:
            store.be_restored(disk_generation)
        self.disk_generation = disk_generation

    @property
    def marks(self) -> Mapping[int, int]:
        return {disk: store.mark for disk, store in self._stores.items()}

    @property
    def known_marks(self) -> Mapping[str, int]:
        known: dict[str, int] = {}
        for store in self._all:
            known = _latest(known, store.known_marks)
        return known

    def raise_marks(self, rising: Rising) -> None:
        for store in self._all:
            store.raise_marks(rising)

    async def keep_marks(self, known: Mapping[str, int]) -> None:
        await asyncio.gather(*(store.keep_marks(known) for store in self._serving()))

    def leave(self, disks: Collection[int], reason: str) -> None:
        for store in self._all:
            store.leave(disks, reason)

    async def caught_up(self, floors: Mapping[int, Register], back: events.Back) -> None:
        """Record that these slots have caught up, each on its own disk."""
        by_store: dict[RegisterStore, dict[int, Register]] = {}
        for slot, floor in floors.items():
            by_store.setdefault(self._by_slot[slot], {})[slot] = floor
        for store, of_store in by_store.items():
            await store.caught_up(of_store, msgspec.structs.replace(back, slots=tuple(sorted(of_store))))

    async def raise_floors(self, floors: Mapping[int, Register]) -> None:
        for store in self._all:
            await store.raise_floors({slot: floor for slot, floor in floors.items() if self._by_slot[slot] is store})

    async def await_steps(self) -> None:
        for store in self._serving():
            await store.await_steps()

    @property
    def health(self) -> Mapping[int, bool]:
        return {disk: not store.is_failed for disk, store in self._stores.items()}

    def is_serving(self, slot: int) -> bool:
        return self._by_slot[slot].is_serving(slot)

    def collect(self) -> Iterator[Metric]:
        """The counters of all disks together, and which disks are in service."""
        yield from self._counters.collect()
        yield metrics.DISK_UP.by({(str(disk),): float(is_up) for disk, is_up in self.health.items()})
        yield metrics.DISK_SLOTS.by({(str(disk),): self.slots[disk] for disk in self.health})

    @property
    def queued(self) -> tuple[int, int]:
        """Jobs and bytes between decision and publication, on all disks."""
        jobs, sizes = zip(*(store.queued for store in self._all), strict=True)
        return sum(jobs), sum(sizes)

    @property
    def cache_size(self) -> tuple[int, int]:
        """Cached registers, and their bytes."""
        entries, sizes = zip(*(store.cache_size for store in self._all), strict=True)
        return sum(entries), sum(sizes)

    def all(self) -> Mapping[int, int]:
        """The digests of all slots in service that have one."""
        return {slot: digest for store in self._serving() for slot, digest in store.digests.all().items()}

    def report_lost(self, on_lost: Callable[[str], None]) -> None:
        for store in self._all:
            store.report_lost(on_lost)

    # -- lifecycle

    def events_left(self) -> Iterator[tuple[int, list[tuple[int, bytes]]]]:
        """Events that the last incarnation may not have traced, from each disk that recorded its start."""
        for disk, store in self._stores.items():
            if store.counted == self.counted:
                yield disk, store.durable_events()

    def begin(self) -> None:
        for store in self._all:
            store.begin()

    def start(self, loop: asyncio.AbstractEventLoop, tracer: Tracer) -> None:
        for store in self._all:
            store.start(loop, tracer)

    def prune_events(self, number: int, disk: int = 1) -> None:
        self._stores[disk].prune_events(number)

    async def close(self) -> None:
        await asyncio.gather(*(store.close() for store in self._all))

    def abandon(self) -> None:
        for store in self._all:
            store.abandon()

    # -- operations on one slot

    def cached(self, path: str) -> Register | None:
        return self._store_of(path).cached(path)

    def is_changing(self, path: str) -> bool:
        return self._store_of(path).is_changing(path)

    async def read(self, path: str) -> Register:
        return await self._store_of(path).read(path)

    async def look(self, path: str, see: Callable[[Register], T]) -> T:
        return await self._store_of(path).look(path, see)

    def read_then(self, path: str, found: Found) -> None:
        self._store_of(path).read_then(path, found)

    async def apply(self, path: str, slot: int, decide: Decide, recover: Recover | None = None) -> Committed:
        return await self._by_slot[slot].apply(path, slot, decide, recover)

    def apply_then(self, path: str, slot: int, decide: Decide, done: Done, recover: Recover | None = None) -> None:
        self._by_slot[slot].apply_then(path, slot, decide, done, recover)

    async def slotlets(self, slot: int, prefix_len: int) -> list[Slotlet]:
        return await self._by_slot[slot].slotlets(slot, prefix_len)

    async def heads(self, slot: int, prefixes: Sequence[str]) -> list[tuple[str, Head]]:
        return await self._by_slot[slot].heads(slot, prefixes)

    async def imported_part(self, path: str, etag: str, part: int) -> str | None:
        return await self._store_of(path).imported_part(path, etag, part)

    async def keep_imported_part(self, path: str, etag: str, part: int, digest: str) -> None:
        await self._store_of(path).keep_imported_part(path, etag, part, digest)

    # -- operations on all disks

    async def scan(
        self,
        prefix: str,
        after: str | None,
        limit: int,
        with_older: bool = False,
        with_tombstones: bool = True,
        with_heads: bool = True,
    ) -> Rows:
        """Rows of all disks, merged. Fails if one disk fails, as a list that left out its paths would be wrong."""
        pages = await asyncio.gather(
            *(store.scan(prefix, after, limit, with_older, with_tombstones, with_heads) for store in self._all)
        )
        return merged(pages, limit)

    async def scan_objects(self, prefix: str, after: str | None, limit: int, *, with_heads: bool) -> Rows:
        """Never packed, as the rows of the disks are merged."""
        scans = (store.scan_objects(prefix, after, limit, with_heads=with_heads) for store in self._all)
        return merged([unpacked(page) for page in await asyncio.gather(*scans)], limit)

    async def at(self, paths: Sequence[str]) -> Rows:
        """The registers of these paths, each from the disk that keeps it."""
        by_store: dict[RegisterStore, list[str]] = {}
        for path in paths:
            by_store.setdefault(self._store_of(path), []).append(path)
        pages = await asyncio.gather(*(store.at(of_store) for store, of_store in by_store.items()))
        return Rows([row for page in pages for row in page.registers], any(page.has_more for page in pages))

    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        """The next deletions on all disks in service that are not known to be on a write quorum."""
        pages = await asyncio.gather(*(store.fresh_deletions(after, limit) for store in self._serving()))
        return sorted((each for page in pages for each in page), key=lambda each: each[0])[:limit]

    async def agree_on_deletions(self, agreed: Sequence[tuple[str, Ballot]]) -> None:
        """Record that these are on a write quorum, on the disks in service that keep them."""
        serving = ((store, of_store) for store, of_store in self._by_store(agreed).items() if not store.is_failed)
        await asyncio.gather(*(store.agree_on_deletions(of_store) for store, of_store in serving))

    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        by_store = self._by_store(deletions).items()
        return [
            path
            for paths in await asyncio.gather(*(store.lacking(theirs) for store, theirs in by_store))
            for path in paths
        ]

    def _by_store(self, deletions: Sequence[tuple[str, Ballot]]) -> dict[RegisterStore, list[tuple[str, Ballot]]]:
        by_store: dict[RegisterStore, list[tuple[str, Ballot]]] = {}
        for path, ballot in deletions:
            by_store.setdefault(self._store_of(path), []).append((path, ballot))
        return by_store

    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        """The ballots accepted in these slots, from the disks that keep them."""
        wanted = {self._by_slot[slot].disk for slot in slots}
        stores = [store for store in self._all if store.disk in wanted]
        pages = await asyncio.gather(*(store.accepted_page(slots, after, limit) for store in stores))
        ends = [page.next_after for page in pages if page.next_after is not None]
        merged = sorted((ballot for page in pages for ballot in page.ballots), key=lambda ballot: ballot[0])
        if not ends:
            return AcceptedPage(merged, None)
        return AcceptedPage([ballot for ballot in merged if ballot[0] <= min(ends)], min(ends))

    async def registers_with_parts(self, after: str, limit: int) -> WithParts:
        """The next registers on all disks whose heads name parts; those of a failed disk are left out."""
        pages = await asyncio.gather(*(store.registers_with_parts(after, limit) for store in self._serving()))
        end = min((page.next_after for page in pages if page.next_after is not None), default=None)
        merged = sorted((row for page in pages for row in page.registers), key=lambda row: row[0])
        return WithParts(
            [row for row in merged if end is None or row[0] <= end],
            [row for page in pages for row in page.corrupt],
            end,
        )

    async def imported_among(self, digests: Collection[str]) -> list[tuple[str, str]]:
        return [found for store in self._serving() for found in await store.imported_among(digests)]

    async def check_page(self, after: str, limit: int) -> Checked:
        """Check the next rows of all disks in service; some may be checked, and counted, twice."""
        return together(await asyncio.gather(*(store.check_page(after, limit) for store in self._serving())))

    async def tombstones(self, after: str, limit: int) -> Checked:
        """The next tombstones on all disks in service, each in one page only."""
        page = together(await asyncio.gather(*(store.tombstones(after, limit) for store in self._serving())))
        end = page.next_after
        return Checked([row for row in page.intact if end is None or row.path <= end], page.corrupt, end)

    async def check_file(self, first: int, count: int) -> int:
        """Check pages of the databases of all disks in service; returns the most pages read from one of them."""
        return max(await asyncio.gather(*(store.check_file(first, count) for store in self._serving())))

    async def recall(self, key: str) -> int:
        return max(await asyncio.gather(*(store.recall(key) for store in self._serving())))

    async def remember(self, key: str, value: int) -> None:
        """Store a counter of this node on all disks in service."""
        await asyncio.gather(*(store.remember(key, value) for store in self._serving()))

    async def known_page(self, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
        """The paths in these slots that any disk knows, as far as all disks have been read; and where to continue."""
        pages = await asyncio.gather(*(store.known_page(slots, after, limit) for store in self._all))
        ends = [end for _, end in pages if end is not None]
        paths = sorted(path for paths, _ in pages for path in paths if not ends or path <= min(ends))
        return paths, min(ends, default=None)

    def floors(self, slots: Collection[int]) -> list[tuple[int, Register]]:
        return [floor for store in self._all for floor in store.floors(slots)]

    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        """The next registers that wait to be shipped, on all disks in service."""
        pages = await asyncio.gather(*(store.unshipped(after, limit) for store in self._serving()))
        return sorted((each for page in pages for each in page), key=lambda each: (each.since_ms, each.path))[:limit]

    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        """The next paths on all disks in service whose heads the archive refuses, each with the reason."""
        pages = await asyncio.gather(*(store.quarantined(after, limit) for store in self._serving()))
        return sorted((each for page in pages for each in page), key=lambda each: each[0])[:limit]

    async def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        """The next paths on all disks in service whose archived generation is not finalized."""
        pages = await asyncio.gather(*(store.unfinalized(after, limit) for store in self._serving()))
        return sorted(each for page in pages for each in page)[:limit]

    async def reserve_rounds(self, count: int) -> int:
        """The first of `count` ballot rounds that were never handed out before; durable on at least one disk."""
        first = self._rounds + 1
        self._rounds += count  # at once: what a failure leaves unused is skipped
        kept = await asyncio.gather(*(self._keep(store, first + count - 1) for store in self._all))
        if None not in kept:
            raise next(error for error in kept if error is not None)
        return first

    async def _keep(self, store: RegisterStore, last: int) -> AmberioError | None:
        try:
            await store.keep_rounds(last)
        except AmberioError as error:
            log.warning("a disk does not know of the last ballot rounds", disk=store.disk, reason=str(error))
            return error
        return None

    def _store_of(self, path: str) -> RegisterStore:
        return self._by_slot[slot_of(path, len(self._by_slot))]

    def _serving(self) -> list[RegisterStore]:
        return [store for store in self._all if not store.is_failed]


def _latest(disk_generations: Mapping[str, int], others: Mapping[str, int]) -> dict[str, int]:
    return {
        node: max(disk_generations.get(node, 0), others.get(node, 0))
        for node in sorted(disk_generations.keys() | others.keys())
    }
