"""A node's accounts of its pins: the space that each may take, and a log of the keys that have changed."""

import threading
from collections import deque
from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final, NamedTuple

from impl.protocol.key_ranges import KeyRange, below, union
from impl.protocol.pins import covers

BLOCKS_SHARE: Final = 0.8
"""The fraction of a node's cache that pins may reserve, and up to which they take further blocks."""
ENTRIES_SHARE: Final = 0.9
"""The fraction up to which pins take further entries, so that a prefix which has outgrown the cache can be listed."""


class Reservation(NamedTuple):
    """The space that one pin has reserved on each node. `origin` is the id of the bucket's origin."""

    bucket: str
    origin: str
    prefix: str
    size_bytes: int

    def covers(self, origin: str, keys: KeyRange) -> bool:
        """Return whether the pin covers any of these keys of an origin."""
        return origin == self.origin and covers(self.prefix, keys)


class PinSpace(NamedTuple):
    """The space of all pins on one node.

    Attributes:
        held_bytes: The size of the blocks and entries that each pin holds.
        blocks_bytes_max: The total up to which pins take blocks beyond their reservations.
        bytes_max: The total beyond which pins take nothing.
    """

    held_bytes: Mapping[Reservation, int] = {}
    blocks_bytes_max: int = 0
    bytes_max: int = 0

    def taken_bytes(self, *without: Reservation) -> int:
        """Return the space that the pins hold or have reserved, leaving out the given ones."""
        return sum(max(pin.size_bytes, held) for pin, held in self.held_bytes.items() if pin not in without)

    def free_bytes(self, pin: Reservation, *, for_entry: bool = False) -> int:
        """Return how much more a pin may hold: the rest of its reservation, or else what no other pin has taken."""
        unreserved_bytes = (self.bytes_max if for_entry else self.blocks_bytes_max) - self.taken_bytes(pin)
        own_bytes = max(pin.size_bytes, unreserved_bytes) - self.held_bytes[pin]
        return max(min(own_bytes, self.bytes_max - sum(self.held_bytes.values())), 0)


class ChangeLog:
    """A thread-safe log of the pinned keys at which a node has lost or replaced an entry, a block or a register."""

    def __init__(self, ranges_max: int) -> None:
        self._lock = threading.Lock()
        self._log = deque[tuple[str, KeyRange]](maxlen=ranges_max)
        self._position = 0
        self._followers: list[Callable[[str | None, KeyRange], None]] = []

    def follow(self, follower: Callable[[str | None, KeyRange], None]) -> None:
        """Call `follower(origin, keys)` after each further change. An origin of None means that all may differ."""
        self._followers.append(follower)

    def add(self, origin: str, keys: KeyRange) -> None:
        """Record a change of some keys of an origin."""
        with self._lock:
            self._log.append((origin, KeyRange(keys.start, keys.stop)))
            self._position += 1
        for follower in self._followers:
            follower(origin, keys)

    def add_everything(self) -> None:
        """Record that any key may have changed."""
        with self._lock:
            self._log.clear()
            self._position += 1
        for follower in self._followers:
            follower(None, below(""))

    def since(self, position: int, origin: str) -> tuple[int, list[KeyRange] | None]:
        """Return the log's position, and an origin's changed keys since an earlier one, or None if unknown."""
        with self._lock:
            if not 0 <= (count := self._position - position) <= len(self._log):
                return self._position, None
            return self._position, union(keys for of, keys in islice(reversed(self._log), count) if of == origin)
