"""The pure rules for when a response of a shared origin may be cached and served (spec/cache/Cache.tla).

The origin orders all writes, so the cluster only has to ensure that no response is older than an earlier response. Each
key has one owner node, which keeps the key's entry and a generation. A miss, a revalidation and a write all take the
same steps:

    Note      record the key's generation at the owner
    Ask       send the request to the origin
    Route     find the owner again
    Publish   at the owner, install the response if the generation is unchanged, or else invalidate the entry;
              in both cases, raise the generation

Only then does the client get its response. Keys are hashed into partitions, and one register assigns each partition to
a node for a *term*. An entry is valid only in its own term, so replacing an unreachable owner invalidates all of that
owner's entries.
"""

from collections import OrderedDict
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import msgspec
import xxhash

PARTITIONS: Final = 256


class Assignment(msgspec.Struct, frozen=True, array_like=True):
    """The node that owns a cache partition. `term` is the generation of the owners' register that assigned it."""

    node: str
    term: int


UNASSIGNED: Final = (Assignment("", 0),) * PARTITIONS


class Note(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot of a cache owner's state, taken before a request to the origin to detect later changes.

    Attributes:
        term: The term in which the node owns the key's partition.
        process: An id that is unique to one start of the owner.
        generation: The owner's change counter (`Generations.latest`).
        monotonic_s: The time on the owner's monotonic clock.
        wall_ms: The time on the owner's wall clock.
    """

    term: int
    process: str
    generation: int
    monotonic_s: float
    wall_ms: int
    exchange: str = ""
    """The id that identifies this note and its request to the origin in traces."""


class Description(msgspec.Struct, frozen=True, array_like=True):
    """The metadata that an origin has returned for a key. `etag` is None if the object does not exist."""

    etag: str | None
    size_bytes: int = 0
    headers: tuple[tuple[str, str], ...] = ()
    is_partial: bool = False
    """Whether the metadata comes from the response to a range request, which lacks the object's checksum."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """The cached metadata of a key, with the note of the owner's state from before the origin was asked.

    `note` is None in an invalidated entry, whose description may be used only as a hint.
    """

    description: Description
    note: Note | None


class Generations:
    """The generation of each key at a cache owner, which shows whether the key has changed since a `Note`.

    The single counter `latest` numbers all changes, and a note records its value. Only the `keys_max` most recently
    changed keys are tracked individually. All other keys share one rising value, so no key's generation ever decreases.
    """

    def __init__(self, keys_max: int) -> None:
        self._keys_max = keys_max
        self._changed: OrderedDict[object, int] = OrderedDict()
        self._floor = 0
        self.latest = 0

    def of(self, key: object) -> int:
        """Return the generation of a key, which is at least the number of its last change."""
        return self._changed.get(key, self._floor)

    def advance(self, key: object) -> None:
        """Record a change of a key, by raising its generation above that of every note taken so far."""
        self.latest += 1
        self._changed[key] = self.latest
        self._changed.move_to_end(key)
        if len(self._changed) > self._keys_max:
            _, self._floor = self._changed.popitem(last=False)

    def advance_all(self) -> None:
        """Record a change of every key, by raising all generations above that of every note taken so far."""
        self._floor = self.latest = self.latest + 1
        self._changed.clear()


def is_unchanged(note: Note, now: Note, generation: int) -> bool:
    """Return whether a key's cache entry, its owner's process and the term are all unchanged since `note`.

    `now` is the owner's current state, and `generation` is the key's current generation. Spec: Publish, Join.
    """
    return note.term == now.term and note.process == now.process and generation <= note.generation


def is_fresh(note: Note, now: Note, ttl_s: float) -> bool:
    """Return whether a response that was requested after `note` may still be served without asking the origin.

    `now` is the owner's current state. The note must be younger than `ttl_s`, and from the same term and process. A
    restart ends freshness, because the last invalidations may not have reached the disk. Spec: Hit, Join.
    """
    return note.term == now.term and note.process == now.process and age_s(note, now) < ttl_s


def may_serve_stale(note: Note, now: Note) -> bool:
    """Return whether an expired entry may be served during an origin outage, which requires an unchanged term.

    An entry from another term of ownership may have missed the cluster's own writes.
    """
    return note.term == now.term


def age_s(note: Note, now: Note) -> float:
    """Return the seconds between two notes, by the wall clock or the monotonic clock, whichever advanced more.

    The monotonic clock stops while a machine is suspended, and is ignored if the notes are from different processes.
    """
    monotonic_s = now.monotonic_s - note.monotonic_s if note.process == now.process else 0.0
    return max(monotonic_s, (now.wall_ms - note.wall_ms) / 1000)


def partition_of(origin_id: str, key: str, block: int = 0) -> int:
    """Return the cache partition of one block of a key.

    Block 0 shares the partition of the key's entry, and later blocks are in consecutive partitions.
    """
    return (xxhash.xxh3_64_intdigest(f"{origin_id}/{key}".encode()) + block) % PARTITIONS


@lru_cache(maxsize=8 * PARTITIONS)
def ranked(partition: int, nodes: tuple[str, ...]) -> tuple[str, ...]:
    """Return the nodes in their order of preference as the owner of a cache partition, by rendezvous hashing."""
    return tuple(sorted(nodes, key=lambda node: xxhash.xxh3_64_intdigest(f"{partition}/{node}".encode())))


def reassigned(owners: Sequence[Assignment], nodes: tuple[str, ...], term: int) -> tuple[Assignment, ...]:
    """Return the owners of all cache partitions after assigning each to its highest-ranked node among `nodes`.

    A partition that changes owner gets the new `term`, and the others keep their terms (spec: Reassign).
    """
    preferred = (ranked(partition, nodes)[0] for partition in range(PARTITIONS))
    return tuple(
        old if old.node == node else Assignment(node, term) for old, node in zip(owners, preferred, strict=True)
    )
