"""How much waits to be shipped to the archive: running totals, updated with every commit.

The registers themselves are the queue (`View.unshipped`). Back-pressure and metrics read these totals, and `grew`
wakes the shipper.
"""

import asyncio
from collections.abc import Callable

from impl.model import Register


class Backlog:
    """The backlog of one node: registers whose head the archive is not known to hold, and their size in bytes.

    `quarantined` counts the registers whose head the archive refuses; the other totals leave them out.
    """

    def __init__(self, is_tiered: Callable[[str], bool]) -> None:
        self.registers = 0
        self.size_bytes = 0
        self.quarantined = 0
        self.grew = asyncio.Event()
        self._is_tiered = is_tiered

    def load(self, registers: int, size_bytes: int, quarantined: int) -> None:
        """Add the totals of one disk, read when it is opened."""
        self.quarantined += quarantined
        self.registers += registers
        self.size_bytes += size_bytes
        if registers:
            self.grew.set()

    def lose(self, registers: int, size_bytes: int, quarantined: int) -> None:
        """Subtract what this node has lost."""
        self.load(-registers, -size_bytes, -quarantined)

    def forget(self, unshipped_bytes: int | None, is_quarantined: bool) -> None:
        """Remove a lost register; `unshipped_bytes` is None if it was not waiting to be shipped."""
        self.quarantined -= is_quarantined
        if unshipped_bytes is not None:
            self.registers -= 1
            self.size_bytes -= unshipped_bytes

    def change(self, path: str, before: Register, after: Register) -> None:
        """Update the totals for a register that changed from `before` to `after`."""
        self.quarantined += (after.quarantined is not None) - (before.quarantined is not None)
        is_tiered = self._is_tiered(path)
        if before.head is not None and before.waits_for_archive(is_tiered):
            self.registers -= 1
            self.size_bytes -= before.head.size_bytes
        if after.head is not None and after.waits_for_archive(is_tiered):
            self.registers += 1
            self.size_bytes += after.head.size_bytes
            self.grew.set()
