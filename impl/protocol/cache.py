"""When a cached response of a shared origin may be installed and used. Pure; spec/cache/Cache.tla.

The origin orders all writes. The cluster must only never answer with something older than an earlier answer. So each
key has one owner, which keeps its entry and a generation, and a miss, a revalidation and a write take the same steps:

    Note      the generation, at the owner
    Ask       the origin
    Route     find the owner again
    Publish   there: install the response if the generation is still the noted one, else invalidate the entry;
              either way, raise the generation

Only then is the client answered. Keys are hashed into partitions, and one register assigns each partition to a node for
a term. An entry counts only in its own term, so replacing an unreachable owner invalidates all that it holds.
"""

from collections import OrderedDict
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import msgspec
import xxhash

PARTITIONS: Final = 256


class Assignment(msgspec.Struct, frozen=True, array_like=True):
    """The owner of a partition. `term` is the generation of the register in which it became that."""

    node: str
    term: int


UNASSIGNED: Final = (Assignment("", 0),) * PARTITIONS


class Note(msgspec.Struct, frozen=True, array_like=True):
    """The owner's state at one moment. `process` is unique to one start of it; the times are by its two clocks."""

    term: int
    process: str
    generation: int
    monotonic_s: float
    wall_ms: int
    exchange: str = ""
    """Its name in traces."""


class Description(msgspec.Struct, frozen=True, array_like=True):
    """What the origin has said about a key. `etag` is None if there is no object."""

    etag: str | None
    size_bytes: int = 0
    headers: tuple[tuple[str, str], ...] = ()
    is_partial: bool = False
    """Whether it is from the response for a range, which lacks the object's checksum."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """A description, and the note from before it was asked for. An invalidated entry has none, and is only a hint."""

    description: Description
    note: Note | None


class Generations:
    """The generations of one owner's keys. One counter numbers all changes, and a note holds its value.

    Only the `keys_max` latest changes are kept. All other keys share a floor, so that no generation ever falls.
    """

    def __init__(self, keys_max: int) -> None:
        self._keys_max = keys_max
        self._changed: OrderedDict[object, int] = OrderedDict()
        self._floor = 0
        self.latest = 0

    def of(self, key: object) -> int:
        """The generation of a key: no less than that of its last change."""
        return self._changed.get(key, self._floor)

    def advance(self, key: object) -> None:
        """Raise the generation of a key above all notes so far."""
        self.latest += 1
        self._changed[key] = self.latest
        self._changed.move_to_end(key)
        if len(self._changed) > self._keys_max:
            _, self._floor = self._changed.popitem(last=False)

    def advance_all(self) -> None:
        """The same for every key."""
        self._floor = self.latest = self.latest + 1
        self._changed.clear()


def is_unchanged(note: Note, now: Note, generation: int) -> bool:
    """Has nothing been published since the note, for a key that now has this generation? (spec: Publish, Join)"""
    return note.term == now.term and note.process == now.process and generation <= note.generation


def is_fresh(note: Note, now: Note, ttl_s: float) -> bool:
    """May a response that was asked for after this note be served without asking again? (spec: Hit, Join)

    Never across a restart: the last invalidations may not have reached the disk.
    """
    return note.term == now.term and note.process == now.process and age_s(note, now) < ttl_s


def may_serve_stale(note: Note, now: Note) -> bool:
    """May an expired entry be served in an outage? In another term, it may have missed the cluster's own writes."""
    return note.term == now.term


def age_s(note: Note, now: Note) -> float:
    """By the clock that has advanced more: the monotonic one stands still while a machine is suspended."""
    monotonic_s = now.monotonic_s - note.monotonic_s if note.process == now.process else 0.0
    return max(monotonic_s, (now.wall_ms - note.wall_ms) / 1000)


def partition_of(origin_id: str, key: str, block: int = 0) -> int:
    """The partition of a key's entry and first block. Its further blocks are in the following ones."""
    return (xxhash.xxh3_64_intdigest(f"{origin_id}/{key}".encode()) + block) % PARTITIONS


@lru_cache(maxsize=8 * PARTITIONS)
def ranked(partition: int, nodes: tuple[str, ...]) -> tuple[str, ...]:
    """The nodes in the order in which they should own a partition, by rendezvous hashing."""
    return tuple(sorted(nodes, key=lambda node: xxhash.xxh3_64_intdigest(f"{partition}/{node}".encode())))


def reassigned(owners: Sequence[Assignment], nodes: tuple[str, ...], term: int) -> tuple[Assignment, ...]:
    """Each partition at the first of these nodes; those that move get the new `term` (spec: Reassign)."""
    preferred = (ranked(partition, nodes)[0] for partition in range(PARTITIONS))
    return tuple(
        old if old.node == node else Assignment(node, term) for old, node in zip(owners, preferred, strict=True)
    )
