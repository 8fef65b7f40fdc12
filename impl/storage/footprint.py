"""Running totals of what cached objects take in a node's registers, so that checking the size limit reads nothing.

A count reads the registers in the order of their paths while they change. A change in the page that is being read may
be missed, so the totals are estimates, and the next count corrects them.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final, Literal, NamedTuple

import msgspec

from impl.base.model import UPLOAD_PARTS_START, Head, Register, replicated
from impl.protocol.lineage import earlier_operations, lineage_of

ROW_BYTES: Final = 400
"""The estimated size of a row and its index entries, without path, body, attributes, parts and recent writes."""
PATH_COPIES: Final = 3
RECENT_BYTES: Final = 100
PART_REF_BYTES: Final = 75


class Dirty(NamedTuple):
    """A kind of object that cannot be evicted yet: the id of its origin, and the reason.

    If `unless_checked` is set, the object can be evicted after all, provided that the origin checks the conditions of
    these S3 operations. A register does not show that, and the totals must depend only on registers.
    """

    origin: str
    reason: Literal["unshipped", "quarantined", "unfinalized"]
    unless_checked: frozenset[str] | None = None


class Totals(msgspec.Struct):
    """`dirty_bytes` are the objects that cannot be evicted yet. Those that are not shipped count with their rows.

    `other_part_bytes` are the parts of objects that are not cached, but stored for good.
    """

    inline_bytes: int = 0
    metadata_bytes: int = 0
    dirty_bytes: dict[Dirty, int] = {}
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
        if (kind := _why_dirty(register, head)) is not None:
            size_bytes = (0 if head.is_indexed else head.size_bytes) + (0 if is_clean(register) else row_bytes)
            if total_bytes := totals.dirty_bytes.pop(kind, 0) + sign * size_bytes:
                totals.dirty_bytes[kind] = total_bytes


def _why_dirty(register: Register, head: Head) -> Dirty | None:
    """Return why a head cannot be evicted yet, or None. The rule for shipped heads is `Confirmation.may_evict`."""
    if not is_clean(register):
        return Dirty(head.origin, "unshipped" if register.quarantined is None else "quarantined")
    if head.is_imported or register.is_finalized:
        return None
    return Dirty(
        head.origin, "unfinalized", None if lineage_of(head).has_returned else frozenset(earlier_operations(head))
    )
