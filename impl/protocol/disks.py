"""The disk table of a node: its disks, which of them holds each slot, and where copies and shards belong. Pure.

Spec: spec/handover/Handover.tla. Each disk has a copy of the table, and a start takes the one with the highest sequence
number. A table is acted on only once every disk in service has it, so any of them is enough to find it again. A disk
that is out of service is *excluded*, in a table that is written twice: that disk may hold a table which a crash has
kept from the others, and the second write is above it.

Each disk has a database with the registers of its slots. On a node that holds the only replica, that database has
copies on other disks, too.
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
"""A hand-over takes at most this fraction of all slots. Each reads all paths of its source once."""
Weights = tuple[tuple[int, float], ...]


class DiskRecord(msgspec.Struct, frozen=True):
    """One disk. `copies` are the disks that have all acknowledged commits of its database.

    `generation` counts how often its number was given to an empty disk. `excluded_at` is the sequence number of the
    first table that it may lack, or 0. `is_given_up`: it was out of service when it was asked to drain, so it is
    detached without its files.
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
    """`slots` has the number of each slot's disk. `sequence` is 0 until the table is first written.

    `copies` is how many disks should have each database, and each part that is not coded. `retired_paths` are those of
    drained and replaced disks, and `last_number` is the highest that a disk ever had. `has_foreign_rows`: a database
    may have rows of slots that belong to another. `is_settled`: all files are where they belong.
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
        """The table with other values in the record of one disk, if it has that disk."""
        disks = tuple(replace(disk, **fields) if disk.number == number else disk for disk in self.disks)
        return replace(self, disks=disks)


class Handover(NamedTuple):
    """Slots that move from the database of one disk to that of another."""

    source: int
    target: int
    slots: frozenset[int]


def newest(tables: Iterable[DiskTable]) -> DiskTable | None:
    """The table that counts, among those on the disks that a start has found (spec: OpenDisks)."""
    return max(tables, key=lambda table: table.sequence, default=None)


def successor(table: DiskTable, out: Collection[int]) -> DiskTable:
    """The table to write next while these disks are out of service (spec: Rewrite)."""
    sequence = table.sequence + 1
    disks = tuple(
        replace(each, excluded_at=(each.excluded_at or sequence) * (each.number in out)) for each in table.disks
    )
    is_settled = table.is_settled and disks == table.disks
    return replace(table, disks=disks, sequence=sequence, is_settled=is_settled)


def is_complete(table: DiskTable, out: Collection[int]) -> bool:
    """May a node act on this table, once the disks in service have it? (spec: IsComplete)"""
    return all(0 < at.excluded_at < table.sequence if at.number in out else not at.excluded_at for at in table.disks)


def was_used_apart(table: DiskTable, number: int, own: DiskTable) -> bool:
    """Has this disk, with its `own` table, gone on to another layout while the others went on without it?"""

    def layout(of: DiskTable) -> object:
        return of.slots, [(disk.number, disk.generation, disk.copies) for disk in of.disks]

    return 0 < table.disk(number).excluded_at < own.sequence and layout(own) != layout(table)


def with_disk(table: DiskTable, number: int, path: str, weight: float) -> DiskTable:
    """The table with a new disk, which has no slots yet."""
    others = tuple(disk for disk in table.disks if disk.number != number)
    disks = (*others, DiskRecord(number, path, weight, (number,)))
    return _with_paths(replace(table, disks=disks, last_number=number), table)


def with_replacement(table: DiskTable, number: int, path: str, generation: int) -> DiskTable:
    """The table with an empty disk in the place of one. It has no copy, except an empty one if that was the last."""
    disks = tuple(
        replace(disk, copies=tuple(at for at in disk.copies if at != number) or disk.copies) for disk in table.disks
    )
    return _with_paths(replace(table, disks=disks).with_changed(number, path=path, generation=generation), table)


def without_disk(table: DiskTable, number: int) -> DiskTable:
    """The table without a disk that holds nothing."""
    disks = tuple(disk for disk in table.disks if disk.number != number)
    assert number not in table.slots and not any(number in disk.copies for disk in disks), "it was drained"
    return _with_paths(replace(table, disks=disks, last_number=max(table.last_number, number)), table)


def handed_over(table: DiskTable, handover: Handover) -> DiskTable:
    """The table in which the target has these slots (spec: FlipOwner). Old rows and files are yet to follow."""
    slots = tuple(handover.target if slot in handover.slots else disk for slot, disk in enumerate(table.slots))
    return replace(table, slots=slots, has_foreign_rows=True, is_settled=False)


def handovers(table: DiskTable) -> list[Handover]:
    """What must move for each disk to have its weighted share of the slots."""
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
    """How many disks should have a node's heads: without other replicas, enough to survive what its bodies do."""
    return 1 + max((tolerance(code) for code in codes if code is not None and factor == 1), default=0)


def wanted_copies(table: DiskTable, number: int, serving: Collection[int]) -> list[int]:
    """The disks for the database of a disk, and for the parts of its slots: itself, and those that follow it."""
    if table.copies == 1:
        return [number]
    able = [number, *(at for at, _ in table.weights if at != number)]
    return sorted((at for at in able if at in serving), key=lambda at: (at < number, at))[: table.copies]


def ranked_disks(table: DiskTable, slot: int, serving: Collection[int]) -> list[int]:
    """The disks that take the shards of a slot, best first."""
    return [at for at in _ranked(table.node_id, table.weights, slot) if at in serving]


def shard_candidates(ranked: Sequence[int], taken: Iterable[int]) -> list[int]:
    """The disks that may take one more shard of a stripe whose others are on those in `taken`, best first."""
    counts = Counter(taken)
    least = min((counts[at] for at in ranked), default=0)
    return [at for at in ranked if counts[at] == least]


def spread(ranked: Sequence[int], held: Mapping[int, Collection[int]], expected: int) -> dict[int, int]:
    """The disk for each shard that a node has of a stripe; `held` has the disks on which each index is now.

    No disk gets a second shard while another has none, and few shards move. The node may come to have `expected` ones.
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
