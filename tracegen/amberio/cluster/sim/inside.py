"""A view of a running simulated node's internals: its disks' contents, its state in memory, and its current work.

The audits read the server's private state through this module, which checks nothing itself. For the checks, see
`tracegen/amberio/cluster/sim/audits/quiescence.py`.
"""

from collections.abc import Iterator, Mapping
from functools import cached_property
from pathlib import PurePath
from typing import Final, NamedTuple

import apsw

from impl.base.errors import InternalError
from impl.base.model import UPLOAD_PARTS_START, Head, Register, replicated
from impl.config.tiers import DEFAULT_START
from impl.server.server import Server
from impl.storage.digests import slot_digests
from impl.storage.disks import DataDisk
from impl.storage.engine import INCARNATION, CorruptRows, Engine
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.memory import ENTRY_BYTES, MemoryQuota
from impl.storage.multidisk.mirror import Mirror
from impl.storage.reserve import Reserve
from impl.storage.sqlite.engine import Sqlite
from impl.storage.uses import Part

COMMIT_PAGES_MAX: Final = 100
"""The number of pages by which SQLite's log may exceed its limit, as a failed checkpoint waits for the next commit."""


class StoredRow(NamedTuple):
    """A register as the disk has it; `register` is None if the row is corrupt."""

    path: str
    slot: int
    register: Register | None


class PartUse(NamedTuple):
    """A reference to a part from the head of the object at `path`.

    Attributes:
        is_archived: Whether the part is only in the object's current body, and the origin has a lasting copy of that
            body.
    """

    path: str
    is_archived: bool
    has_own_origin: bool = False
    """Whether the object uses its bucket's own origin, for which eviction is always on, and not the default origin."""


class CachedValue(NamedTuple):
    """A value that a node keeps both in memory and on a disk, with its description and both copies."""

    what: str
    in_memory: object
    on_disk: object


def part_in(file: str) -> Part | None:
    """Return the slot and the digest in the path of a part's file, or None for any other kind of file."""
    *_, slot, folder, digest = PurePath(file).parts
    return (int(slot), digest) if folder == "parts" else None


class Inside:
    """A view of a running node's private state, for audits. A view is valid only at the instant of its creation.

    The rows of disks that are out of service, or currently unreadable, are left out.
    """

    def __init__(self, server: Server) -> None:
        self.server = server
        self.running = running = server.runtime
        self._requests = server.origins.registers.requests
        self.store = running.context.store
        self._registers = self.store.registers
        self._all = self.store.disks.all

    @property
    def is_whole(self) -> bool:
        """Whether all of the node's disks are in service."""
        return not any(disk.is_failed for disk in self._all)

    @property
    def slots_behind(self) -> int:
        """The number of slots on which the node has not caught up after losing a disk."""
        return len(self.store.disks.behind)

    @property
    def is_ready_too_soon(self) -> bool:
        """Whether the node wrongly passes its health check although it has not caught up on all its slots.

        An operator who trusted the check would go on to stop the next node.
        """
        node = self.running.node
        groups = node.membership().groups
        return any(node.node_id in groups[slot].nodes for slot in self.store.disks.behind) and node.not_ready() is None

    @property
    def is_ready_too_long(self) -> bool:
        """Whether the node wrongly passes its health check although it is leaving the cluster, or is not a member.

        Clients would then keep coming to the node.
        """
        node = self.running.node
        return node.node_id not in node.membership().nodes("active") and node.not_ready() is None

    @property
    def marks(self) -> Mapping[str, int]:
        """The watermarks (write counters of disks) that the node knows, by disk name, such as "n2/1"."""
        return self.running.context.marks.all()

    @property
    def marks_on_disk(self) -> Mapping[str, int]:
        """The watermarks of other nodes' disks that this node has persisted, by disk name."""
        return self.store.watermarks.known

    def disk_of(self, slot: int) -> int:
        """Return the number of the node's disk that holds a slot."""
        return self.store.disks.by_slot[slot].number

    def uncached_engine(self) -> Engine:
        """Empty the node's register cache, as other requests would in time, and return its first disk's engine."""
        self._registers._cache.drop(lambda _: True)
        return _engine_of(self._all[0])

    def cached(self, path: str) -> Register | None:
        """Return a path's register from the node's cache, or None if it is not cached or its disk has failed."""
        entry = self._registers._cache._entries.get(path)
        return None if entry is None or self.store.disks.of_path(path).is_failed else entry[0]

    @cached_property
    def rows(self) -> list[StoredRow]:
        """All rows on the node's working disks, as of the first access to this property."""
        return [row for disk in self._all for row in _rows(disk)]

    def uses(self, slot: int | None = None) -> dict[Part, list[PartUse]]:
        """Return the references from the node's heads to each replicated part, keyed by (slot, digest).

        If `slot` is given, only that slot is examined. Erasure-coded parts and those of open uploads are left out.
        """
        uses: dict[Part, list[PartUse]] = {}
        rows = self.rows if slot is None else [row for disk in self._all for row in _rows(disk, slot)]
        for path, at, register in rows:
            if register is None or register.head is None or path.startswith(UPLOAD_PARTS_START):
                continue
            head = register.head
            has_own_origin = bool(head.origin) and not head.origin.startswith(DEFAULT_START)
            is_safe = register.is_finalized or not (head.lineage and head.lineage.has_returned)
            is_archived = (
                not (head.version or head.older or head.index) and is_safe and register.archived >= head.generation
            )
            for ref in replicated(head.parts):
                uses.setdefault((at, ref.digest), []).append(PartUse(path, is_archived, has_own_origin))
            for ref in (ref for version in head.older for ref in replicated(version.parts)):
                uses.setdefault((at, ref.digest), []).append(PartUse(path, False))
        return uses

    def copies(self) -> Iterator[CachedValue]:
        """Yield each value that the node keeps both in memory and on disk, with both of its copies.

        The copies must be equal, except during a commit or for a corrupt row.
        """
        backlog = self.store.registers.backlog
        waiting = zip(*(disk.engine.waiting() for disk in self._all), strict=True)
        yield CachedValue(
            "backlog", (backlog.registers, backlog.size_bytes, backlog.quarantined), tuple(map(sum, waiting))
        )
        for disk in self._all:
            digests = {slot: digest for slot, digest in self._registers.digests._digests[disk].items() if digest}
            yield CachedValue(f"slot digests of disk {disk.number}", digests, slot_digests(disk.engine.accepted()))
            state = disk.engine.state()
            slots = {slot for slot, its in enumerate(self.store.disks.by_slot) if its is disk}
            floors = {slot: floor for slot, floor in state.floors.items() if slot in slots}
            yield CachedValue(f"floors of disk {disk.number}", dict(self._registers.floors(slots)), floors)
            yield CachedValue(
                f"start that disk {disk.number} counts", self.running.node.incarnation, state.number(INCARNATION)
            )
            yield CachedValue(
                f"slots that disk {disk.number} is behind in", slots & self.store.disks.behind, set(state.behind)
            )
        for path, _, register in self.rows:
            if (cached := self.cached(path)) is not None:
                yield CachedValue(f"register of {path}", cached, register)

    def misplaced(self) -> Iterator[str]:
        """Yield a phrase for each floor that is on the wrong disk, and for memory that the budget has not counted."""
        for disk in self._all:
            has_moved = self.running.context.directories.table.last_number > 0  # floors stay behind, unused
            foreign = [slot for slot in disk.state.floors if self.disk_of(slot) != disk.number and not has_moved]
            yield from (f"the floor of slot {slot} on disk {disk.number}" for slot in foreign)
            budget = disk.reserve._space if isinstance(disk.reserve, Reserve) else None
            least_bytes = len(self.rows) * ENTRY_BYTES
            if isinstance(budget, MemoryQuota) and budget._used_bytes - budget._reserved_bytes < least_bytes:
                yield "more in memory than its budget has counted"

    def beyond_bounds(self) -> Iterator[str]:
        """Yield a phrase for each error in the node's accounting of memory for bodies. There must never be any."""
        uploads = self._requests.uploads
        for budget in (uploads._write_budget, uploads.read_budget):
            sizes = [loan.size_bytes for loan in budget._loans]
            if budget.held_bytes != sum(sizes) or budget.held_bytes > max((budget._bytes_max, *sizes)):
                yield f"lends more or less memory for {budget._what} than it counts, or than it has"
            if budget._waiting and not budget._is_recalling:
                yield f"lets requests wait for memory for {budget._what}, and asks nobody to give it back"
        replicator = uploads._replicator
        if sum(lane.size_bytes > 0 for lane in replicator._lanes.values()) > len(replicator._sending) or any(
            lane.size_bytes < bool(lane._waiting) for lane in replicator._lanes.values()
        ):
            yield "miscounts the parts being sent"

    def held(self) -> dict[str, int]:
        """Return the amount of each resource that the node's requests hold, by name. An idle node must hold none.

        For the register cache, the amount is the number of bytes that it counts beyond the sizes of its entries.
        """
        held = self.server.in_use()
        uploads = self._requests.uploads
        held["changes of leased paths"] = len(self._requests.coordinator._pinning._grants._changes)
        held["recalls of memory"] = uploads._write_budget._is_recalling + uploads.read_budget._is_recalling
        held["registers to recover"] = len(self.running.recoverer._lost)
        held["fetches from the origin"] = len(self.server.tiering._fetcher._fetching)
        links = self.server.origins.cache.origins.links.values()
        held["places in the queues for origins"] = sum(link.waiting for link in links)
        for disk in self._all:
            queue = self._registers._commits[disk]
            held[f"jobs of disk {disk.number}"], held[f"bytes of jobs of disk {disk.number}"] = (
                queue.jobs,
                queue.size_bytes,
            )
            if isinstance(engine := _engine_of(disk), Sqlite):
                excess = engine._log_pages - engine._log_pages_max - COMMIT_PAGES_MAX
                held[f"pages of the log of disk {disk.number}"] = max(excess, 0)
            held[f"paths of disk {disk.number}"] = len(self._registers._flights(disk)) + len(
                self._registers._cold[disk]
            )
        cache = self._registers._cache
        held["cache of registers"] = cache.size[1] - sum(size for _, size in cache._entries.values())
        return held


def _rows(disk: DataDisk, slot: int | None = None) -> list[StoredRow]:
    if disk.is_failed:
        return []
    try:
        own = (row for row in _paths(disk) if disk.own_slots is None or row[1] in disk.own_slots)
        return [StoredRow(path, at, _read(disk, path)) for path, at in own if slot in (None, at)]
    except (apsw.Error, InternalError):
        return []


def _engine_of(disk: DataDisk) -> Engine:
    """Return the storage engine of a disk. For a mirrored database, return the copy that serves reads."""
    return next(iter(disk.engine.copies.values())) if isinstance(disk.engine, Mirror) else disk.engine


def _paths(disk: DataDisk) -> list[tuple[str, int]]:
    """Return (path, slot) for each row of a disk, sorted by path, without reading the registers."""
    if isinstance(engine := _engine_of(disk), Sqlite):
        return list(engine.connection.execute("SELECT path, slot FROM registers ORDER BY path"))
    assert isinstance(engine, KeyValueEngine)
    return [(path, disk._options.slot_of(path)) for path in engine._index.all.after(None)]


def _read(disk: DataDisk, path: str) -> Register | None:
    try:
        return _engine_of(disk).read_all([path]).get(path)
    except CorruptRows:
        return None


def digests_in(head: Head) -> set[str]:
    """Return the digests of the replicated (not erasure-coded) parts of all versions in a head."""
    return {ref.digest for version in head.versions for ref in replicated(version.parts)}
