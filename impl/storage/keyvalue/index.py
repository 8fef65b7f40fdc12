"""The in-memory indexes of a key-value engine, with which queries select paths without reading their records."""

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

import msgspec
from sortedcontainers import SortedList

from impl.base.model import NO_BALLOT, Ballot
from impl.protocol.order import position
from impl.storage.engine import Waiting
from impl.storage.keyvalue.records import RegisterRecord
from impl.storage.listing import MARKER, TOMBSTONE, deletion_of


class IndexEntry(msgspec.Struct, frozen=True, gc=False):
    """The fields of one register that a key-value engine keeps in memory.

    Attributes:
        deletion: TOMBSTONE or MARKER, or 0 if the path is not deleted.
        is_agreed: Whether the deletion is known to be on a write quorum.
        unshipped: The stamp and the size in bytes of a head that waits to be shipped, or None.
        unfinalized: The generation at the origin if it is not finalized yet, otherwise 0.
    """

    slot: int
    accepted: Ballot
    deletion: int = 0
    is_agreed: bool = False
    unshipped: tuple[int, int] | None = None
    unfinalized: int = 0
    is_quarantined: bool = False


LOST: Final = IndexEntry(-1, NO_BALLOT)
"""The index entry for a register that was already corrupt at startup, so that only its path is known."""


def entry_of(stored: RegisterRecord) -> IndexEntry:
    """Return the index entry for a stored register."""
    register, head = stored.register, stored.register.head
    return IndexEntry(
        stored.slot,
        register.accepted,
        deletion_of(register),
        stored.is_agreed,
        (position(register), head.queued_bytes) if head is not None and stored.is_unshipped else None,
        0 if register.is_finalized else register.archived,
        register.quarantined is not None,
    )


class SortedPaths:
    """A sorted set of paths. Python orders strings by code point, which matches the byte order of UTF-8."""

    def __init__(self) -> None:
        self.sorted = SortedList()

    def after(self, after: str | None, prefix: str = "") -> Iterator[str]:
        """Iterate in order over the paths that start with `prefix` and sort after `after`, unless that is None."""
        is_first = after is None or after < prefix
        paths: Iterator[str] = self.sorted.irange(prefix if is_first else after, inclusive=(is_first, True))
        return takewhile(lambda path: path.startswith(prefix), paths) if prefix else paths


class RegisterIndex:
    """The index entries of all registers on a disk, with a sorted set of paths for each kind of query.

    `objects` contains all paths that are not deleted. `fresh` contains the deletions that are not known to be on a
    write quorum. The class is not thread-safe.
    """

    def __init__(self) -> None:
        self.entries: dict[str, IndexEntry] = {}
        self.all = SortedPaths()
        self.objects = SortedPaths()
        self.markers = SortedPaths()
        self.tombstones = SortedPaths()
        self.fresh = SortedPaths()
        self.unfinalized = SortedPaths()
        self.quarantined = SortedPaths()
        self.unshipped = SortedList()
        """The heads that wait to be shipped, as sorted pairs of the stamp and the path."""

    @property
    def waiting(self) -> Waiting:
        size_bytes = sum(entry.unshipped[1] for entry in self.entries.values() if entry.unshipped)
        return len(self.unshipped), size_bytes, len(self.quarantined.sorted)

    def change(self, path: str, entry: IndexEntry | None) -> None:
        """Set the entry of a path, or remove it if `entry` is None, and update all sorted sets."""
        before = self.entries.pop(path, None)
        if entry is not None:
            self.entries[path] = entry
        was_in, is_in = self._with(before), self._with(entry)
        for paths in was_in - is_in:
            paths.sorted.remove(path)
        for paths in is_in - was_in:
            paths.sorted.add(path)
        if before is not None and before.unshipped:
            self.unshipped.remove((before.unshipped[0], path))
        if entry is not None and entry.unshipped:
            self.unshipped.add((entry.unshipped[0], path))

    def _with(self, entry: IndexEntry | None) -> set[SortedPaths]:
        if entry is None:
            return set()
        conditions = (
            (self.all, True),
            (self.objects, not entry.deletion),
            (self.markers, entry.deletion == MARKER),
            (self.tombstones, entry.deletion == TOMBSTONE),
            (self.fresh, entry.deletion and not entry.is_agreed),
            (self.unfinalized, entry.unfinalized),
            (self.quarantined, entry.is_quarantined),
        )
        return {paths for paths, belongs in conditions if belongs}
