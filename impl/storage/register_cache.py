"""The in-memory cache of a node's recently used registers, and the totals of its origin backlog.

Both are updated with every commit. There is no separate queue for the origin, because the registers themselves record
what must be shipped (`Queries.unshipped`). Back-pressure and metrics read the totals, and `Backlog.grew` wakes the
shipper.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Final

from impl.base.model import Head, Register, Version
from impl.protocol.order import highest_stamp

ENTRY_BYTES: Final = 700
"""The estimated size of an entry without its path and body: head, ballots, a few recent writes."""
RECENT_BYTES: Final = 250
"""The estimated size of each further recent write."""
VERSION_BYTES: Final = 300
PART_REF_BYTES: Final = 160


class RegisterCache:
    """An LRU cache of registers by path, limited by their estimated size in memory."""

    def __init__(self, size_bytes_max: int) -> None:
        self._size_bytes_max = size_bytes_max
        self._size_bytes = 0
        self._entries: OrderedDict[str, tuple[Register, int]] = OrderedDict()

    @property
    def size(self) -> tuple[int, int]:
        """The number of entries, and their size in bytes."""
        return len(self._entries), self._size_bytes

    def get(self, path: str) -> Register | None:
        entry = self._entries.get(path)
        if entry is None:
            return None
        self._entries.move_to_end(path)
        return entry[0]

    def drop(self, is_stale: Callable[[str], bool]) -> None:
        """Remove the paths for which `is_stale` is true."""
        for path in [path for path in self._entries if is_stale(path)]:
            self._size_bytes -= self._entries.pop(path)[1]

    def put(self, path: str, register: Register) -> None:
        before = self._entries.pop(path, None)
        if before is not None:
            self._size_bytes -= before[1]
        size_bytes = _size_bytes(path, register)
        self._entries[path] = (register, size_bytes)
        self._size_bytes += size_bytes
        while self._size_bytes > self._size_bytes_max and len(self._entries) > 1:
            _, (_, dropped_bytes) = self._entries.popitem(last=False)
            self._size_bytes -= dropped_bytes


def _size_bytes(path: str, register: Register) -> int:
    size_bytes = ENTRY_BYTES + len(path)
    head = register.head
    if head is not None:
        size_bytes += RECENT_BYTES * len(head.recent) + content_bytes(head)
        size_bytes += len(head.write_ids.fingerprints) if head.write_ids else 0
        size_bytes += sum(VERSION_BYTES + content_bytes(version) for version in head.older)
        size_bytes += sum(ENTRY_BYTES + content_bytes(kept) for kept in head.kept)
    return size_bytes


def content_bytes(version: Head | Version) -> int:
    """Return the estimated memory used by a version's inline body, part references and attributes."""
    size_bytes = len(version.body or b"") + PART_REF_BYTES * len(version.parts)
    for name, value in version.attributes:
        size_bytes += len(name) + len(value)
    return size_bytes


class Backlog:
    """The number and total size of a node's heads that wait to be shipped to an origin.

    `quarantined` counts the heads that the origin refuses, which the other totals exclude. The event `grew` is set
    whenever a waiting head is added. `stamp` is at least the stamp of every head that the node has ever accepted.
    """

    def __init__(self) -> None:
        self.registers = 0
        self.size_bytes = 0
        self.quarantined = 0
        self.stamp = 0
        self.grew = asyncio.Event()

    def load(self, registers: int, size_bytes: int, quarantined: int) -> None:
        """Add the totals of one disk, read when it is opened."""
        self.quarantined += quarantined
        self.registers += registers
        self.size_bytes += size_bytes
        if registers:
            self.grew.set()

    def reset(self, totals: Iterable[tuple[int, int, int]]) -> None:
        """Replace the totals with the sum of one (registers, bytes, quarantined) tuple for each disk."""
        self.registers = self.size_bytes = self.quarantined = 0
        for of_disk in totals:
            self.load(*of_disk)

    def lose(self, registers: int, size_bytes: int, quarantined: int) -> None:
        """Subtract the registers that were lost in a database rebuild from the totals."""
        self.load(-registers, -size_bytes, -quarantined)

    def forget(self, unshipped_bytes: int | None, is_quarantined: bool) -> None:
        """Subtract one lost register from the totals. `unshipped_bytes` is None if it was not waiting to be shipped."""
        self.quarantined -= is_quarantined
        if unshipped_bytes is not None:
            self.registers -= 1
            self.size_bytes -= unshipped_bytes

    def change(self, before: Register, after: Register) -> None:
        """Update the totals for a register that changed from `before` to `after`."""
        self.stamp = max(self.stamp, highest_stamp(after.head))
        self.quarantined += (after.quarantined is not None) - (before.quarantined is not None)
        if before.head is not None and before.waits_for_origin:
            self.registers -= 1
            self.size_bytes -= before.head.queued_bytes
        if after.head is not None and after.waits_for_origin:
            self.registers += 1
            self.size_bytes += after.head.queued_bytes
            self.grew.set()
