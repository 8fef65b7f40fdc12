"""Moves versions from a head to their own registers. Spec: Flush and Release of Versions.tla.

Any node may flush any path, and stop at any point. The head keeps a version, and so its parts, until a write quorum of
the same slot has the version's register.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Final, Protocol

import structlog
from msgspec.structs import replace

from impl.base.errors import AmberioError, ChecksumMismatch, Overloaded
from impl.base.model import Head, Pending, version_path
from impl.config.limits import AdvancedSettings
from impl.node.store import Confirm
from impl.protocol import versions
from impl.protocol.change import Result
from impl.protocol.operations import Amend, Change, Condition, Delete, Mark, Put, Release, Write
from impl.protocol.origin_fields import OriginTerms

ROUNDS_MAX: Final = 4
"""The maximum number of batches that a write flushes before it returns. A later write or pass does the rest."""
WRITES_MAX: Final = 8
"""The maximum number of attempts to update a version's register while other nodes flush it, too."""

Propose = Callable[[str, Change, Confirm | None], Coroutine[None, None, Result]]
"""A function that applies a change to the register of a path, and returns the result.

If the register may have been forgotten, the function first awaits the `Confirm` check, and guarantees that the register
has not been forgotten since that check began.
"""

log = structlog.get_logger(__name__)


class _NotPending(Exception):
    """Another flush has finished this entry, or a later write has replaced it."""


class HeadReader(Protocol):
    """The part of a node with which a flusher reads registers."""

    @property
    def advanced(self) -> AdvancedSettings: ...
    async def head(self, path: str) -> Head | None: ...


class Flusher:
    """Moves the versions of a path from its head to registers of their own, and keeps those up to date."""

    def __init__(self, node: HeadReader, propose: Propose) -> None:
        self.node = node
        self._propose = propose
        self._advanced = node.advanced
        self._running: set[str] = set()

    def is_due(self, head: Head | None) -> bool:
        """Return whether a head needs a flush, because it is too large or a version's register is out of date."""
        if head is None or not (head.older or head.index):
            return False
        most = self._advanced.head_versions_max
        return versions.is_too_large(head, most) or bool(versions.due(head, most))

    async def after_write(self, path: str, head: Head | None) -> None:
        """Flush up to ROUNDS_MAX batches of due versions from the head that a write has just produced.

        Nothing happens if another write on this node is already flushing the path. A failure is only logged, because
        the write has taken effect.
        """
        if path in self._running:
            return
        self._running.add(path)
        try:
            for _ in range(ROUNDS_MAX):
                if head is None or not self.is_due(head):
                    return
                head = await self.flush(path, head)
        except AmberioError as error:
            log.warning("versions stay in their head for now", path=path, reason=str(error))
        finally:
            self._running.remove(path)

    async def flush(self, path: str, head: Head, *, everything: bool = False) -> Head | None:
        """Write one batch of versions to their own registers, release them from the head, and return the new head.

        Args:
            head: A chosen head of the path. It must come from a read or a write, and not from a list.
            everything: If true, the batch is taken from all pending versions, and not only from those that are due.

        Raises:
            AmberioError: A read or a write failed. The flush can safely be repeated.
        """
        chosen = head if head.index else await self._release(path, ())  # others must know that flushes may arrive
        if chosen is None or chosen.index is None:
            return chosen
        due = versions.flushable(chosen) if everything else versions.due(chosen, self._advanced.head_versions_max)
        due, concurrency = due[: self._advanced.job_page_rows], self._advanced.job_concurrency
        errors: list[BaseException | None] = []
        for first in range(0, len(due), concurrency):
            flushes = (self._flush_entry(path, chosen, entry) for entry in due[first : first + concurrency])
            errors += (last := await asyncio.gather(*flushes, return_exceptions=True))
            if all(last):
                break
        flushed = [entry for entry, error in zip(due, errors, strict=False) if error is None]
        after = await self._release(path, flushed) if flushed or not errors else None
        if error := next(filter(None, errors), None):
            raise error
        return after

    async def flush_all(self, path: str, head: Head) -> None:
        """Bring the registers of all versions up to date with a chosen head that has a version history.

        Raises AmberioError if a read or a write fails.
        """
        if versions.is_flushed(head):
            return
        after = await self.flush(path, head, everything=True)
        for _ in range(len(versions.decided_ids(head)) // self._advanced.job_page_rows):  # the oldest entries go first
            after = after and await self.flush(path, after, everything=True)

    async def sweep(self, name: str, marker: Head) -> None:
        """Finish the removal of a version, by deleting the marker that was left in its register (spec: Sweep).

        A late flush may write such a delete marker after its entry was released, and then stop. `name` is the path of
        the version's register, and `marker` is its head. Raises AmberioError if the write fails.
        """
        unchanged, write_id = (
            Condition("generation_is", generation=marker.generation),
            versions.removal_id(versions.stamp_in(marker) + 1, marker),
        )
        await self._propose(name, Delete(write_id, unchanged, updated_at_ms=marker.updated_at_ms, is_flush=True), None)

    async def _release(self, path: str, flushed: Sequence[Pending]) -> Head | None:
        return (await self._propose(path, Release(tuple(flushed)), None)).head

    async def _flush_entry(self, path: str, head: Head, entry: Pending) -> None:
        name, confirm = version_path(path, entry.id), partial(self._require_pending, path, entry)
        register = None if entry.stamp == entry.id else await self.node.head(name)  # a new version has none
        try:
            for _ in range(WRITES_MAX):
                if versions.stamp_in(register) >= entry.stamp:
                    return
                if (change := _next_change(head, entry, register)) is None:
                    await confirm()
                    raise ChecksumMismatch(f"the register of version {entry.id} of {path!r} is lost; delete that")
                register = (await self._propose(name, change, confirm)).head
        except _NotPending:
            return
        raise Overloaded(f"a version of {path!r} is changing too often; slow down")

    async def _require_pending(self, path: str, entry: Pending) -> None:
        head = await self.node.head(path)
        if head is None or head.index is None or entry not in head.index.pending:
            raise _NotPending


def _next_change(head: Head, entry: Pending, register: Head | None) -> Write | None:
    """Return the next write that brings a version's register up to date with a pending entry of the head.

    Return None if neither the head nor the register has the version's body.
    """
    if (change := _missing_write(head, entry, register)) is None:
        return None
    generation = 0 if register is None or register.is_vacant else register.generation
    return replace(
        change,
        write_id=change.write_id or f"flush {entry.stamp} {generation}",
        condition=Condition("generation_is", generation=generation),
        is_flush=True,
        terms=OriginTerms(head.origin),
    )


def _missing_write(head: Head, entry: Pending, register: Head | None) -> Write | None:
    at_ms = head.recent[-1].at_ms
    version = next((each for each in head.versions if each.id == entry.id), None)
    if version is None:
        if register is not None and register.version_ids:
            return Delete(versions.removal_id(entry.stamp), updated_at_ms=at_ms)
        # only a tombstone stops a late flush, and only a version can be deleted
        return Mark(attributes=((versions.ENTRY, f"0 {entry.stamp - 1} marker"),), updated_at_ms=at_ms)
    position = versions.position_of(head, entry.id)
    attributes = versions.attributes_of(version, position, entry.stamp)
    if versions.position_in(register) == position:
        return Amend(attributes=attributes, updated_at_ms=at_ms)
    if version.is_indexed:
        return None
    return Put(
        etag=version.etag or "marker",
        size_bytes=version.size_bytes,
        content_type=version.content_type,
        updated_at_ms=version.updated_at_ms,
        body=b"" if version.marker else version.body,
        parts=version.parts,
        attributes=attributes,
    )
