"""Running totals of what cached objects take in a node's registers, so that checking the size limit reads nothing.

A count reads the registers in the order of their paths while they change. A change in the page that is being read may
be missed, so the totals are estimates, and the next count corrects them.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from impl.base.model import UPLOAD_PARTS_START, Head, Register, replicated

ROW_BYTES: Final = 400
"""The estimated size of a row and its index entries, without path, body, attributes, parts and recent writes."""
PATH_COPIES: Final = 3
RECENT_BYTES: Final = 100
PART_REF_BYTES: Final = 75


class Totals(msgspec.Struct):
    """`dirty_bytes` are the objects, with their rows, that their origin does not have yet.

    `other_part_bytes` are the parts of objects that are not cached, but stored for good.
    """

    inline_bytes: int = 0
    metadata_bytes: int = 0
    dirty_bytes: int = 0
    other_part_bytes: int = 0


def inline_bytes(head: Head) -> int:
    """The size of the body in a head's row. Only an imported head must have been read with its body."""
    if head.is_imported:
        return len(head.body or b"")
    return 0 if head.parts or head.is_indexed else head.stored_bytes


def is_clean(register: Register) -> bool:
    """Does the origin hold this register's head?"""
    is_imported = register.head is not None and register.head.is_imported
    return is_imported or register.archived >= register.generation


class Footprint:
    """`is_cache` says whether the objects of an origin may be evicted. `on_change` gets each change of such a path."""

    def __init__(self, is_cache: Callable[[str], bool], on_change: Callable[[str, Register, Register], None]) -> None:
        self._is_cache = is_cache
        self._on_change = on_change
        self.totals = Totals()
        self.is_needed = asyncio.Event()
        """Set once a cached object has been used. Until then nothing is counted."""
        self._counted = Totals()
        self._counted_to = ""

    def change(self, path: str, before: Register, after: Register) -> None:
        """Update the totals for a register that has changed."""
        if self._is_cache(before.origin) or self._is_cache(after.origin):
            self.is_needed.set()
            self._on_change(path, before, after)
        if self.is_needed.is_set():
            for totals in (self.totals, self._counted) if path <= self._counted_to else (self.totals,):
                self._add(totals, path, before, -1)
                self._add(totals, path, after, 1)

    def count(self, after: str, rows: Iterable[tuple[str, Register]], next_after: str | None) -> None:
        """Add the page that follows `after`. A count begins at "", and takes effect when there is no `next_after`."""
        if not after:
            self._counted = Totals()
        for path, register in rows:
            self._add(self._counted, path, register, 1)
        self._counted_to = next_after or ""
        if next_after is None:
            self.totals = self._counted

    def _add(self, totals: Totals, path: str, register: Register, sign: int) -> None:
        head = register.head
        if head is None or path.startswith(UPLOAD_PARTS_START):
            return
        if not self._is_cache(head.origin):
            parts = {ref for version in head.versions for ref in replicated(version.parts)}
            totals.other_part_bytes += sign * sum(ref.size_bytes for ref in parts)
            return
        row_bytes = ROW_BYTES + PATH_COPIES * len(path) + sum(len(name) + len(value) for name, value in head.attributes)
        row_bytes += RECENT_BYTES * len(head.recent) + PART_REF_BYTES * len(head.parts)
        totals.metadata_bytes += sign * row_bytes
        totals.inline_bytes += sign * inline_bytes(head)
        totals.dirty_bytes += (
            0 if is_clean(register) else sign * ((0 if head.is_indexed else head.size_bytes) + row_bytes)
        )
