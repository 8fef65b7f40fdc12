"""Running totals of the space that cached objects occupy in a node's registers.

The totals allow the cache's size limit to be checked without reading the disk. A recount reads all registers in path
order while they continue to change, and may miss a change in the page that it is reading. The totals are therefore
estimates, which the next recount corrects.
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
    """A category of cached objects that cannot be evicted yet, given by the id of their origin and the reason.

    If `unless_checked` is not None, the objects can be evicted after all, provided that the origin enforces
    preconditions on those S3 operations. The user of the totals must decide that, because the totals may depend only on
    the contents of registers.
    """

    origin: str
    reason: Literal["unshipped", "quarantined", "unfinalized"]
    unless_checked: frozenset[str] | None = None


class Totals(msgspec.Struct):
    """The estimated space that a node's objects occupy, by category.

    Attributes:
        inline_bytes: The bodies of cached objects that are stored inside their rows.
        metadata_bytes: The rows and index entries of cached objects, without bodies.
        dirty_bytes: The cached objects that cannot be evicted yet. Unshipped objects count with their rows.
        other_part_bytes: The replicated parts of objects that are stored permanently rather than cached.
    """

    inline_bytes: int = 0
    metadata_bytes: int = 0
    dirty_bytes: dict[Dirty, int] = {}
    other_part_bytes: int = 0


def inline_bytes(head: Head) -> int:
    """Return the size of the body that is stored inside a head's row, or 0 if the body is stored elsewhere.

    A head that was imported from an origin must have been read with its body. Other heads need not be.
    """
    if head.is_imported:
        return len(head.body or b"")
    return 0 if head.parts or head.is_indexed else head.stored_bytes


def is_clean(register: Register) -> bool:
    """Return whether the origin is known to hold a register's head, because the head was imported or shipped."""
    is_imported = register.head is not None and register.head.is_imported
    return is_imported or register.archived >= register.generation


class Footprint:
    """A tracker that keeps the space used by cached objects up to date in `totals`.

    Args:
        is_cache: Returns whether the objects of the origin with the given id may be evicted.
        on_change: Called for each change of a cached object, with its path and its register before and after.
    """

    def __init__(self, is_cache: Callable[[str], bool], on_change: Callable[[str, Register, Register], None]) -> None:
        self._is_cache = is_cache
        self._on_change = on_change
        self.totals = Totals()
        self.is_needed = asyncio.Event()
        """An event that is set when a cached object is first used. Nothing is counted until then."""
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
        """Add one page of paths and registers to a full recount of the totals.

        Args:
            after: The path after which the page starts. "" begins a new recount.
            next_after: The path after which the next page starts. None completes the recount and replaces `totals`.
        """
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
            parts = {ref for body in head.bodies for ref in replicated(body.parts)}
            totals.other_part_bytes += sign * sum(ref.size_bytes for ref in parts)
            return
        row_bytes = ROW_BYTES + PATH_COPIES * len(path) + sum(len(name) + len(value) for name, value in head.attributes)
        row_bytes += RECENT_BYTES * len(head.recent) + PART_REF_BYTES * len(head.parts)
        totals.metadata_bytes += sign * row_bytes
        totals.inline_bytes += sign * inline_bytes(head)
        if (kind := _why_dirty(register, head)) is not None:
            size_bytes = head.queued_bytes - head.is_indexed * head.size_bytes + (not is_clean(register)) * row_bytes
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
