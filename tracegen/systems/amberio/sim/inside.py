"""The inside of a running simulated node: what its disks hold, what it believes that they hold, and what it works on.

This is the only module that reads the server's private state. It judges nothing: see
`tracegen/systems/amberio/sim/audits/quiescence.py`.
"""

from collections.abc import Iterator, Mapping
from functools import cached_property
from pathlib import PurePath
from types import MethodType
from typing import Final, NamedTuple, cast

import apsw

from impl.archive.remote import RemoteArchive
from impl.cluster.marks import Marks
from impl.errors import InternalError
from impl.model import (
    UPLOAD_PARTS_START,
    Head,
    Register,
    replicated,
)
from impl.node.maintenance.recoverer import Recoverer
from impl.node.replica.grants import Grants
from impl.node.startup.running import NodeRuntime
from impl.storage.digests import counted
from impl.storage.disks import Disks
from impl.storage.engine import CorruptRows, Engine
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.memory import ENTRY_BYTES, Budget
from impl.storage.opened import INCARNATION
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import RegisterStore
from impl.storage.uses import Part

COMMIT_PAGES_MAX: Final = 100
"""By how much SQLite's log may exceed its limit: a checkpoint that has failed is tried again after the next commit."""


class Row(NamedTuple):
    """A register as the disk has it; `register` is None if the row has rotted."""

    path: str
    slot: int
    register: Register | None


class Use(NamedTuple):
    """A head names a part. `is_archived`: only as its current body, of which the archive keeps a copy for good."""

    path: str
    is_archived: bool


class Copy(NamedTuple):
    """Something that a node keeps both in memory and on a disk."""

    what: str
    in_memory: object
    on_disk: object


def part_in(file: str) -> Part | None:
    """The slot and digest of the part in a file; None if it is another kind of file."""
    *_, slot, folder, digest = PurePath(file).parts
    return (int(slot), digest) if folder == "parts" else None


class Inside:
    """A node at one instant. Disks that are out of service, or cannot be read just now, are left out."""

    def __init__(self, running: NodeRuntime) -> None:
        self.running = running
        self.store = store = cast("Disks | RegisterStore", running._store)
        self._all = store._all if type(store) is Disks else (cast(RegisterStore, store),)

    @property
    def is_whole(self) -> bool:
        """Are all disks in service?"""
        return not any(store.is_failed for store in self._all)

    @property
    def slots_behind(self) -> int:
        """The number of slots that it has not caught up on after a lost disk."""
        return len(self.store.behind)

    @property
    def is_ready_too_soon(self) -> bool:
        """Does it pass its health check while it lacks slots, so that an operator would stop the next node?"""
        node = self.running.node
        groups = node.membership().groups
        return any(node.node_id in groups[slot].nodes for slot in self.store.behind) and node.not_ready() is None

    @property
    def is_ready_too_long(self) -> bool:
        """Does it pass its health check while it leaves the cluster, or is out, so that clients keep coming?"""
        node = self.running.node
        return node.node_id not in node.membership().nodes("active") and node.not_ready() is None

    @property
    def marks(self) -> Mapping[str, int]:
        """The high-water marks that it knows, by disk name."""
        marks = self._all[0]._rising
        assert isinstance(marks, Marks)
        return marks.all()

    @property
    def marks_on_disk(self) -> Mapping[str, int]:
        """The marks of other nodes that it has written down."""
        return self.store.known_marks

    def disk_of(self, slot: int) -> int:
        """The number of the disk that holds a slot."""
        return (self.store._by_slot[slot] if isinstance(self.store, Disks) else self.store).disk

    def uncached_engine(self) -> Engine:
        """The engine of its first disk, whose cache is emptied, as other requests would do in time."""
        self._all[0]._cache.drop(lambda _: True)
        return self._all[0].engine

    def cached(self, path: str) -> Register | None:
        """The register of a path, if it is in memory."""
        entries = (store._cache._entries.get(path) for store in self._all if not store.is_failed)
        return next((entry[0] for entry in entries if entry is not None), None)

    @cached_property
    def rows(self) -> list[Row]:
        """All rows on its disks."""
        return [row for store in self._all for row in _rows(store)]

    def uses(self, slot: int | None = None) -> dict[Part, list[Use]]:
        """The parts that the heads of objects name, in one slot or in all."""
        uses: dict[Part, list[Use]] = {}
        rows = self.rows if slot is None else [row for store in self._all for row in _rows(store, slot)]
        for path, at, register in rows:
            if register is None or register.head is None or path.startswith(UPLOAD_PARTS_START):
                continue
            head = register.head
            is_archived = not head.version and register.is_finalized and register.archived >= head.generation
            for ref in replicated(head.parts):
                uses.setdefault((at, ref.digest), []).append(Use(path, is_archived))
            for ref in (ref for version in head.older for ref in replicated(version.parts)):
                uses.setdefault((at, ref.digest), []).append(Use(path, False))
        return uses

    def copies(self) -> Iterator[Copy]:
        """All that it keeps twice. The two are equal unless a commit is under way, or a row has rotted."""
        backlog = self.store.backlog
        waiting = zip(*(store.engine.waiting() for store in self._all), strict=True)
        yield Copy("backlog", (backlog.registers, backlog.size_bytes, backlog.quarantined), tuple(map(sum, waiting)))
        for store in self._all:
            digests = {slot: digest for slot, digest in store.digests._digests.items() if digest}
            yield Copy(f"slot digests of disk {store.disk}", digests, counted(store.engine.accepted()))
            state = store.engine.state()
            yield Copy(f"floors of disk {store.disk}", store._floors, state.floors)
            yield Copy(f"start that disk {store.disk} counts", self.running.node.incarnation, state.number(INCARNATION))
            yield Copy(f"slots that disk {store.disk} is behind in", set(store.behind), set(state.behind))
        for path, _, register in self.rows:
            if (cached := self.cached(path)) is not None:
                yield Copy(f"register of {path}", cached, register)

    def misplaced(self) -> Iterator[str]:
        """What it keeps where it does not look for it, or without counting it."""
        for store in self._all:
            if isinstance(self.store, Disks):
                foreign = [slot for slot in store._floors if self.store._by_slot[slot] is not store]
                yield from (f"the floor of slot {slot} on disk {store.disk}" for slot in foreign)
            budget = store.reserve._space if store.reserve else None
            least_bytes = len(self.rows) * ENTRY_BYTES
            if isinstance(budget, Budget) and budget._used_bytes - budget._reserved_bytes < least_bytes:
                yield "more in memory than its budget has counted"

    def beyond_bounds(self) -> Iterator[str]:
        """What is wrong with its accounts of memory for bodies. They are right at any time."""
        uploads = self.running.node._uploads
        for room in (uploads._write_room, uploads._read_room):
            sizes = [loan.size_bytes for loan in room._loans]
            if room.held_bytes != sum(sizes) or room.held_bytes > max((room._bytes_max, *sizes)):
                yield f"lends more or less memory for {room._what} than it counts, or than it has"
            if room._waiting and not room._is_recalling:
                yield f"lets requests wait for memory for {room._what}, and asks nobody to give it back"
        spreading = uploads._spreading
        if sum(lane.size_bytes > 0 for lane in spreading._lanes.values()) > len(spreading._sending) or any(
            lane.size_bytes < bool(lane._waiting) for lane in spreading._lanes.values()
        ):
            yield "counts other parts as being sent than there are"

    def held(self) -> dict[str, int]:
        """How much requests hold of each resource. A cache holds what it counts beyond the sizes of its entries."""
        held = self.running.in_use.now()
        node = self.running.node
        grants = cast(MethodType, node._coordinator._pinning.recalled).__self__
        held["changes of leased paths"] = len(cast(Grants, grants)._changes)
        held["recalls of memory"] = node._uploads._write_room._is_recalling + node._uploads._read_room._is_recalling
        recoverers = (each for each in self.running.collectors if isinstance(each, Recoverer))
        held["registers to recover"] = sum(len(each._lost) for each in recoverers)
        if (tiering := self.running.tiering) is not None:
            held["fetches from the archive"] = len(tiering._fetcher._fetching)
            held["places in the queue for the archive"] = cast(RemoteArchive, tiering._archive)._requests.waiting
        for store in self._all:
            cache = store._cache
            held[f"jobs of disk {store.disk}"], held[f"bytes of jobs of disk {store.disk}"] = store.queued
            if isinstance(engine := store.engine, Sqlite):
                excess = engine._log_pages - engine._log_pages_max - COMMIT_PAGES_MAX
                held[f"pages of the log of disk {store.disk}"] = max(excess, 0)
            held[f"paths of disk {store.disk}"] = len(store._in_flight) + len(store._cold)
            held[f"cache of disk {store.disk}"] = cache.size[1] - sum(size for _, size in cache._entries.values())
        return held


def _rows(store: RegisterStore, slot: int | None = None) -> list[Row]:
    if store.is_failed:
        return []
    try:
        return [Row(path, at, _read(store, path)) for path, at in _paths(store) if slot in (None, at)]
    except (apsw.Error, InternalError):
        return []


def _paths(store: RegisterStore) -> list[tuple[str, int]]:
    """Each path with its slot, in order, without reading its register."""
    if isinstance(store.engine, Sqlite):
        return list(store.engine.connection.execute("SELECT path, slot FROM registers ORDER BY path"))
    assert isinstance(store.engine, KeyValueEngine)
    return [(path, store._slot_of(path)) for path in store.engine._index.all.after(None)]


def _read(store: RegisterStore, path: str) -> Register | None:
    try:
        return store.engine.read_all([path]).get(path)
    except CorruptRows:
        return None


def digests_in(head: Head) -> set[str]:
    """The replicated parts of all versions of a head."""
    return {ref.digest for version in head.versions for ref in replicated(version.parts)}
