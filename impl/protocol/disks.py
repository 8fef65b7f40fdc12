"""The disk table, which lists a node's disks and determines where slots, copies and shards belong.

The module is pure, and follows spec/handover/Handover.tla. Each disk has a copy of the table, and startup uses the copy
with the highest sequence number. A node acts on a table only once every disk in service has it, so any one of those
disks is enough to find the table again.

A disk that is out of service is *excluded* by a table that is written twice. The excluded disk may hold a table that a
crash kept from the others, and the second write has a higher sequence number than that table.

Each disk has a database with the registers of its slots. On a node that holds the only replica, that database can also
have copies on other disks. Two disjoint sets of disks could then each serve the same slots, so the node needs half of
its disks to go on, and more than half to start (`may_continue`, `may_start`).
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from impl.base.model import Code
from impl.protocol.placement import place_on_disks, rank_disks
from impl.protocol.striping import tolerance

HANDOVERS: Final = 8
"""The divisor that limits the size of a hand-over: each moves at most 1/HANDOVERS of all slots.

Each hand-over reads all paths of its source disk once.
"""
Weights = tuple[tuple[int, float], ...]


class DiskRecord(msgspec.Struct, frozen=True):
    """The entry for one disk in a node's disk table.

    Attributes:
        copies: The numbers of the disks that have every acknowledged commit of this disk's database.
        generation: How many times this disk number has been given to an empty disk.
        is_given_up: Whether the disk was out of service when its drain was requested, so that it is detached without
            moving its files.
        excluded_at: The sequence number of the first table that the disk may lack because it was out of service, or 0.
    """

    number: int
    path: str
    weight: float
    copies: tuple[int, ...]
    generation: int = 1
    is_draining: bool = False
    is_given_up: bool = False
    excluded_at: int = 0


class DiskTable(msgspec.Struct, frozen=True):
    """The list of a node's disks and the assignment of slots to them. Every disk stores a copy.

    Attributes:
        slots: The number of each slot's disk, indexed by slot.
        sequence: The version of the table, which is 0 until the table is first written.
        copies: The number of disks that should hold each database, and each part that is not erasure-coded.
        last_number: The highest number that any disk has had.
        retired_paths: The directories of drained and replaced disks.
        has_foreign_rows: Whether a database may contain rows of slots that belong to another disk.
        is_settled: Whether all part and shard files are on the disks where they belong.
    """

    node_id: str
    disks: tuple[DiskRecord, ...]
    slots: tuple[int, ...]
    sequence: int = 0
    copies: int = 1
    last_number: int = 0
    retired_paths: tuple[str, ...] = ()
    has_foreign_rows: bool = False
    is_settled: bool = False

    @property
    def numbers(self) -> list[int]:
        return [disk.number for disk in self.disks]

    @property
    def weights(self) -> Weights:
        """The numbers and weights of the disks that are not draining."""
        return tuple((disk.number, disk.weight) for disk in self.disks if not disk.is_draining)

    def disk(self, number: int) -> DiskRecord:
        return next(disk for disk in self.disks if disk.number == number)

    def with_changed(self, number: int, **fields: Any) -> "DiskTable":
        """Return the table with the given fields of one disk's record replaced. An unknown number changes nothing."""
        disks = tuple(replace(disk, **fields) if disk.number == number else disk for disk in self.disks)
        return replace(self, disks=disks)


class Handover(NamedTuple):
    """A move of some slots from the database of the disk numbered `source` to that of the disk `target`."""

    source: int
    target: int
    slots: frozenset[int]


def newest(tables: Iterable[DiskTable]) -> DiskTable | None:
    """Return the disk table with the highest sequence number, or None if there is none (spec: OpenDisks)."""
    return max(tables, key=lambda table: table.sequence, default=None)


def successor(table: DiskTable, out: Collection[int]) -> DiskTable:
    """Return the table with the next sequence number, excluding exactly the disks in `out` (spec: Rewrite).

    `out` holds the numbers of the disks that are out of service.
    """
    sequence = table.sequence + 1
    disks = tuple(
        replace(each, excluded_at=(each.excluded_at or sequence) * (each.number in out)) for each in table.disks
    )
    is_settled = table.is_settled and disks == table.disks
    return replace(table, disks=disks, sequence=sequence, is_settled=is_settled)


def is_complete(table: DiskTable, out: Collection[int]) -> bool:
    """Return whether a node may act on a disk table once all disks in service have it (spec: IsComplete).

    The table must exclude exactly the out-of-service disks in `out`, and an earlier table must already have excluded
    each of them.
    """
    return all(0 < at.excluded_at < table.sequence if at.number in out else not at.excluded_at for at in table.disks)


def may_continue(table: DiskTable, serving: Collection[int]) -> bool:
    """Return whether a running node may write a disk table with only the disks in `serving`.

    A mirrored database takes no commit without a failed copy until a table has dropped that copy. So the disks that
    lack a commit are at most half of all, which is too few for `may_start`.
    """
    return table.copies == 1 or 2 * len(serving) >= len(table.disks)


def may_start(table: DiskTable, present: Collection[int]) -> bool:
    """Return whether the disks in `present`, whose newest table is `table`, include one that was in service last.

    Exactly half of the disks suffice only if their table excludes all others, so that they are the half that went on.
    """
    are_others_excluded = all(disk.excluded_at for disk in table.disks if disk.number not in present)
    return table.copies == 1 or 2 * len(present) + are_others_excluded > len(table.disks)


def was_used_apart(table: DiskTable, number: int, own: DiskTable) -> bool:
    """Return whether a disk has diverged from the other disks, because each side was used without the other.

    `table` is the node's newest disk table, and `own` is the table found on the disk `number`. The disk has diverged if
    it went on writing tables after it was excluded, and the two layouts differ.
    """

    def layout(of: DiskTable) -> object:
        return of.slots, [(disk.number, disk.generation, disk.copies) for disk in of.disks]

    return 0 < table.disk(number).excluded_at < own.sequence and layout(own) != layout(table)


def with_disk(table: DiskTable, number: int, path: str, weight: float) -> DiskTable:
    """Return the disk table with a new disk added, which has no slots yet."""
    others = tuple(disk for disk in table.disks if disk.number != number)
    disks = (*others, DiskRecord(number, path, weight, (number,)))
    return _with_paths(replace(table, disks=disks, last_number=number), table)


def with_replacement(table: DiskTable, number: int, path: str, generation: int) -> DiskTable:
    """Return the disk table after an empty disk at `path` has replaced the disk `number`.

    The disk is removed from every database's list of copies. If it had the only copy, it stays listed, and that
    database starts empty.
    """
    disks = tuple(
        replace(disk, copies=tuple(at for at in disk.copies if at != number) or disk.copies) for disk in table.disks
    )
    return _with_paths(replace(table, disks=disks).with_changed(number, path=path, generation=generation), table)


def without_disk(table: DiskTable, number: int) -> DiskTable:
    """Return the disk table without a drained disk, which must hold no slots and no copy of another database."""
    disks = tuple(disk for disk in table.disks if disk.number != number)
    assert number not in table.slots and not any(number in disk.copies for disk in disks), "it was drained"
    return _with_paths(replace(table, disks=disks, last_number=max(table.last_number, number)), table)


def handed_over(table: DiskTable, handover: Handover) -> DiskTable:
    """Return the disk table in which the slots of a hand-over belong to its target disk (spec: FlipOwner).

    The table also records that the source's rows remain to be deleted, and that files remain to be moved.
    """
    slots = tuple(handover.target if slot in handover.slots else disk for slot, disk in enumerate(table.slots))
    return replace(table, slots=slots, has_foreign_rows=True, is_settled=False)


def handovers(table: DiskTable) -> list[Handover]:
    """Return the hand-overs needed to give each disk its weighted share of the slots, and draining disks none."""
    moving: dict[tuple[int, int], list[int]] = {}
    for slot, pair in enumerate(zip(table.slots, _goal(table.node_id, table.weights, len(table.slots)), strict=True)):
        if pair[0] != pair[1]:
            moving.setdefault(pair, []).append(slot)
    size = -(-len(table.slots) // HANDOVERS)
    return [
        Handover(source, target, frozenset(slots[first : first + size]))
        for (source, target), slots in sorted(moving.items())
        for first in range(0, len(slots), size)
    ]


def copies_for(factor: int, codes: Iterable[Code | None]) -> int:
    """Return the number of disks on which a node should keep each of its databases.

    The result is 1 if the replication `factor` is above 1. Otherwise there are enough copies for heads to survive as
    many disk failures as bodies do under the strongest erasure code in `codes`.
    """
    return 1 + max((tolerance(code) for code in codes if code is not None and factor == 1), default=0)


def wanted_copies(table: DiskTable, number: int, serving: Collection[int]) -> list[int]:
    """Return the disks that should hold the database of the disk `number`, and the parts of its slots.

    These are the first `table.copies` disks in `serving`, counting cyclically from `number` and skipping other disks
    that are draining. Without mirroring, the result is always the disk itself.
    """
    if table.copies == 1:
        return [number]
    able = [number, *(at for at, _ in table.weights if at != number)]
    return sorted((at for at in able if at in serving), key=lambda at: (at < number, at))[: table.copies]


def ranked_disks(table: DiskTable, slot: int, serving: Collection[int]) -> list[int]:
    """Return the disks in `serving` that are not draining, in their order of preference for a slot's shards."""
    return [at for at in _ranked(table.node_id, table.weights, slot) if at in serving]


def shard_candidates(ranked: Sequence[int], taken: Iterable[int]) -> list[int]:
    """Return the disks in `ranked` that hold the fewest shards of a stripe, and so may take the next, best first.

    `taken` contains the disk number of each shard that is already placed.
    """
    counts = Counter(taken)
    least = min((counts[at] for at in ranked), default=0)
    return [at for at in ranked if counts[at] == least]


def spread(ranked: Sequence[int], held: Mapping[int, Collection[int]], expected: int) -> dict[int, int]:
    """Assign a node's shards of one stripe to its disks, and return the disk number for each shard index.

    No disk gets a second shard while another has none, and shards stay where they are if possible.

    Args:
        ranked: The usable disks, best first.
        held: The disks on which each shard is now, by shard index.
        expected: The number of the stripe's shards that the node may eventually hold.
    """
    seats = Counter(ranked[at % len(ranked)] for at in range(max(len(held), min(expected, len(ranked)))))
    chosen: dict[int, int] = {}
    for index in sorted(held):
        if (own := next((at for at in seats if seats[at] and at in held[index]), None)) is not None:
            chosen[index] = own
            seats[own] -= 1
    free = seats.elements()
    return {index: chosen[index] if index in chosen else next(free) for index in sorted(held)}


def _with_paths(table: DiskTable, before: DiskTable) -> DiskTable:
    used = {disk.path for disk in table.disks}
    retired = dict.fromkeys((*before.retired_paths, *(disk.path for disk in before.disks)))
    return replace(table, retired_paths=tuple(path for path in retired if path not in used), is_settled=False)


@lru_cache(maxsize=16)
def _goal(node_id: str, weights: Weights, total_slots: int) -> tuple[int, ...]:
    return place_on_disks(node_id, dict(weights), total_slots)


@lru_cache(maxsize=8192)
def _ranked(node_id: str, weights: Weights, slot: int) -> tuple[int, ...]:
    return rank_disks(node_id, dict(weights), slot)
