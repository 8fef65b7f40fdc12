"""Stores objects in the log tier.

A change is decided by the same function as in a register, and the resulting head becomes the log entry. The parts of a
body also go through the log, before the head that names them, so the log and the origin together hold all data.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Final, Protocol

from msgspec.structs import replace

from impl.base.errors import (
    BodyCutShort,
    ChecksumMismatch,
    OutcomeUnknown,
    Overloaded,
    RequestTimeout,
    TooLarge,
    VersionNotLoaded,
)
from impl.base.model import (
    RECENT_WRITES_MAX,
    SYSTEM_START,
    Applied,
    Head,
    PartRef,
    Stored,
    Version,
    head_of,
    object_of,
    vacant,
    version_id_of,
    version_path,
    versions_prefix,
)
from impl.components.logtier import heads
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.heads import ERA
from impl.components.logtier.hot.engine import LogRow
from impl.components.logtier.interface import Rehydrated, Restored
from impl.components.logtier.restoring import AllVersions, Batch, Outcome, after_batch, batches, in_head, outcome_of
from impl.components.logtier.tier import LogTier
from impl.node.deadlines import FENCE, is_overdue, overdue_refusal
from impl.protocol.change import Result, apply, lacks_version
from impl.protocol.etags import md5_etag
from impl.protocol.operations import NO_CONDITION, Change, Write
from impl.protocol.retention import QuorumTime
from impl.protocol.versions import is_in_register, version_in
from impl.protocol.write_ids import check_attempt

RESTORE_PAGE: Final = 64
SCAN_ROWS_MAX: Final = 1024
"""The maximum page size of a scan. Pages grow up to it, because even a short page costs a request to every run."""
_AFTER_PARTS: Final = heads.PARTS_START + "\U0010ffff"

Renew = Callable[[str, tuple[Version, ...]], Awaitable[tuple[Version, ...]]]
"""A function that takes a path and its earlier versions, and adapts them to the present before they are restored.

For example, `Rotation.renewed` seals their secrets with a current master key.
"""
Flush = Callable[[str, Head], Awaitable[None]]
"""A function that takes a path and its new head, and moves versions from the head to their own registers."""


class BodySource(Protocol):
    """A request body that is read in pieces. `read` returns b"" at the end. `size_bytes` is None if not declared."""

    size_bytes: int | None

    async def read(self) -> bytes: ...


class LogObjects:
    """Reads, writes and restores objects in the log tier, where each head and each body part is one log entry.

    `time` returns the cluster's time. The methods pass on the errors of `LogTier`.
    """

    def __init__(self, tier: LogTier, object_bytes_max: int, time: Callable[[], QuorumTime]) -> None:
        self.tier = tier
        self._time = time
        self._object_bytes_max = object_bytes_max

    async def head(self, path: str, at: int, request: str = "") -> Head | None:
        """Return the head (object metadata) that a path had at the sequence number `at`, or None if it had none.

        `request` is as for `LogTier.read`.
        """
        return heads.head_in(await self.tier.read(path, at, request))

    async def change(
        self, path: str, change: Change, confirm: Callable[[], Awaitable[None]] | None = None
    ) -> tuple[int, Result]:
        """Apply a change to a path's head, and return the sequence number at which it took effect, with its result.

        Args:
            confirm: A check that runs first, and may raise to cancel the change. The change then takes effect only if
                no tombstone that was written after the check can have expired.

        Raises:
            VersionNotLoaded: The change needs a version that is not in the head.
            RequestTimeout: The change took longer than the log's retention.
            Overloaded: The change is a write whose deadline has passed.
        """
        confirmed_at = None
        if confirm is not None:
            confirmed_at = await self.tier.now()
            await confirm()

        def decide(row: LogRow | None) -> tuple[bytes | None, Result]:
            result = apply(change, found := heads.head_in(row))
            if not isinstance(change, Write):
                return heads.encode(result.head) if result.head and result.head != found else None, result
            if change.condition is FENCE:  # an entry for the path makes every append conflict that has not read it
                return heads.encode(found or heads.NO_HEAD), result
            if result.outcome == "applied" and is_overdue(change, self._time):
                raise overdue_refusal(path)
            if lacks_version(change, found):
                raise VersionNotLoaded(f"the versions of {path!r} are changing too often; slow down")
            if found is None and confirmed_at is not None and confirmed_at < self.tier.cold.manifest.floor:
                raise RequestTimeout(f"the change of {path!r} took longer than log.retention_s; try again")
            now_ms = self.tier.around.clock.now_ms()
            check_attempt(change.attempt, self._raised(found), now_ms, self.tier.settings.retention_s)
            if result.outcome == "applied" and (raised := self._raised(found)) is not found:
                result = apply(replace(change, condition=NO_CONDITION), raised)
            return heads.encode(result.head) if result.head and result.outcome == "applied" else None, result

        return await self.tier.update(path, decide)

    async def store(self, body: BodySource, inline_bytes_max: int) -> Stored:
        """Read a request's body to its end, and return the reference to it that a head needs.

        A body of up to `inline_bytes_max` is returned inline. A larger body is appended to the log in parts.

        Raises:
            TooLarge: The body exceeds the maximum object size.
            BodyCutShort: The body does not have its declared size.
            RequestTimeout: Reading took so long that the first parts, which no head names yet, may have expired.
        """
        part_bytes, parts, size_bytes = self.tier.around.sizes.part_bytes, list[PartRef](), 0
        waiting, clock, retention_s = bytearray(), self.tier.around.clock, self.tier.settings.retention_s
        began_s = clock.monotonic_s()
        while piece := await body.read():
            size_bytes += len(piece)
            if size_bytes > self._object_bytes_max:
                raise TooLarge(f"the body is over {self._object_bytes_max} bytes; raise limits.object_bytes_max")
            waiting += piece
            while len(waiting) >= part_bytes and size_bytes > inline_bytes_max:
                parts.append(await self._put_part(bytes(waiting[:part_bytes])))
                del waiting[:part_bytes]
        if body.size_bytes not in (None, size_bytes):
            raise BodyCutShort(f"the body ended after {size_bytes} of {body.size_bytes} bytes; nothing was written")
        if size_bytes <= inline_bytes_max:
            return Stored(bytes(waiting), (), size_bytes, md5_etag(bytes(waiting)))
        if waiting:
            parts.append(await self._put_part(bytes(waiting)))
        if clock.monotonic_s() - began_s >= retention_s:
            raise RequestTimeout(f"the body took more than {retention_s:g} s; send it faster, or raise log.retention_s")
        whole = hashlib.sha256("".join(part.digest for part in parts).encode()).hexdigest()[:32]
        return Stored(None, tuple(parts), size_bytes, f"{whole}-{len(parts)}")

    async def body(self, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the bytes [start, end) of a body that is stored in parts, not inline.

        Raises ChecksumMismatch if a part is missing or corrupt.
        """
        offset = 0
        for part in head.parts:
            first, last = max(start - offset, 0), min(end - offset, part.size_bytes)
            if first < last:
                yield memoryview(await self.part(part))[first:last]
            offset += part.size_bytes

    async def part(self, part: PartRef) -> bytes:
        """Return the bytes of a body part. Raises ChecksumMismatch if the part is missing or fails its SHA-256."""
        row = await self.tier.read(heads.key_of(part), await self.tier.at_least(self.tier.cold.manifest.floor))
        if row is None or await asyncio.to_thread(_sha256, row.value) != part.digest:
            raise ChecksumMismatch(f"part {part.digest} is missing from the log and its origin, or is not intact")
        return row.value

    async def heads(self, prefix: str, after: str | None, at: int, page: int) -> AsyncGenerator[tuple[str, Head], None]:
        """Yield each path with `prefix` that follows `after`, with its head at the sequence number `at`, in order.

        System paths are included only if `prefix` is a system path. `page` is the number of rows in the first scan.
        """
        after = after or ""
        while True:
            scanned = await self.tier.scan(prefix, after, at, page)
            for row in scanned.rows:
                after = _AFTER_PARTS if row.key.startswith(heads.PARTS_START) else row.key
                is_wanted = prefix.startswith(SYSTEM_START) or not row.key.startswith(SYSTEM_START)
                if is_wanted and after == row.key and (head := heads.head_in(row)):
                    yield row.key, head
            if not scanned.has_more:
                return
            after, page = max(after, scanned.rows[-1].key), min(4 * page, SCAN_ROWS_MAX)

    async def rehydrate(self, prefix: str, after: str | None) -> Rehydrated:
        """Copy one page of objects from the origin into the hot tier, including the bodies of their current versions.

        The page consists of the paths with `prefix` that follow `after`.
        """
        before_bytes = self.tier.meter.rehydrated_bytes
        page = await self.tier.rehydrate(prefix, after or "", RESTORE_PAGE)
        live = [head for row in page.rows if (head := heads.head_in(row)) and not head.deleted]
        for part in (part for head in live for part in head.parts):
            await self.part(part)
        size_bytes = self.tier.meter.rehydrated_bytes - before_bytes
        return Rehydrated(len(live), size_bytes, page.rows[-1].key if page.has_more else None)

    async def restore(
        self,
        prefix: str,
        at: int,
        after: str | None,
        is_dry_run: bool,
        renew: Renew | None = None,
        flush: Flush | None = None,
    ) -> Restored:
        """Give one page of paths the versions that they had at the sequence number `at`, by appending new entries.

        History is never rewritten, so a restore can itself be undone, and no sequence number, generation or version id
        is used twice.

        Args:
            after: The `next_after` of the previous page, or None for the first paths with `prefix`.
            renew: Brings the old versions of a path up to date before they are written.
            flush: Moves restored versions from a path's head to their own registers.

        Raises:
            HistoryExpired: `at` is older than the log's retention.
            InvalidArgument: The log has not reached `at`.
            Overloaded: A path with an index of versions was written while it was being restored.
        """
        await self.tier.at_least(at)
        last = await self.tier.now()
        pages = [await self.tier.scan(prefix, after or "", seq, RESTORE_PAGE) for seq in (at, last)]
        done = Restored(next_after=min((page.rows[-1].key for page in pages if page.has_more), default=None))
        then, now = ({row.key: heads.head_in(row) for row in page.rows} for page in pages)
        for path in sorted(then.keys() | now.keys()):
            if done.next_after is not None and path > done.next_after:
                break
            old, found = then.get(path), now.get(path)
            wanted, there = await self._versions(path, old, at), await self._versions(path, found, last)
            if renew and outcome_of(wanted, there) != "unchanged":
                wanted = wanted._replace(versions=await renew(path, wanted.versions))
            outcome = outcome_of(wanted, there)
            if outcome in ("restored", "deleted") and not is_dry_run:
                if any(head and head.index for head in (old, found)):
                    await self._restore_in_batches(path, at, wanted, there, found, flush)
                else:
                    outcome = await self._restore_head(path, at, wanted)
            if outcome == "locked":
                done.locked.append(path)
            else:
                setattr(done, outcome, getattr(done, outcome) + 1)
        return done

    async def _versions(self, path: str, head: Head | None, at: int) -> AllVersions:
        own = in_head(head)
        if head is None or head.index is None:
            return own
        versions = list(own.versions)
        async for name, register in self.heads(versions_prefix(path), None, at, RESTORE_PAGE):
            if object_of(name) == path and not register.deleted and is_in_register(head, version_id_of(name)):
                versions.append(version_in(register, version_id_of(name)))
        return own._replace(versions=tuple(sorted(versions, key=own.position)))

    async def _with_body(self, path: str, version: Version, at: int) -> Version:
        if version.is_indexed:
            if (register := await self.head(version_path(path, version.id), at)) is None:
                raise ChecksumMismatch(f"version {version.id} of {path!r} is missing from the log and its origin")
            body = None if version.marker else register.body
            version = replace(version, body=body, parts=register.parts, is_indexed=False)
        for part in version.parts:  # again, or they might expire together with the old head
            await self._put_part(await self.part(part))
        return version

    async def _restore_head(self, path: str, at: int, wanted: AllVersions) -> Outcome:
        versions = tuple([await self._with_body(path, version, at) for version in wanted.versions])

        def decide(row: LogRow | None) -> tuple[bytes | None, Outcome]:
            found = self._raised(heads.head_in(row))
            if found and found.index:
                raise _written_meanwhile(path)
            if (outcome := outcome_of(wanted, in_head(found))) in ("unchanged", "locked"):
                return None, outcome
            head = head_of(0, versions, (), self.tier.around.clock.now_ms())
            return heads.encode(self._following(found, head)), outcome

        return (await self.tier.update(path, decide))[1]

    async def _restore_in_batches(
        self, path: str, at: int, wanted: AllVersions, there: AllVersions, head: Head | None, flush: Flush | None
    ) -> None:
        def decide(batch: Batch, expected: Head | None, row: LogRow | None) -> tuple[bytes | None, Head | None]:
            found = heads.head_in(row)
            if (found and found.generation) != (expected and expected.generation):
                return None, None
            found = self._raised(found) or head_of(0, (), ())
            new = self._following(found, after_batch(batch, wanted, found, self.tier.around.clock.now_ms()))
            return heads.encode(new), new

        for batch in batches(wanted, there):
            whole = batch._replace(restored=[await self._with_body(path, version, at) for version in batch.restored])
            _, head = await self.tier.update(path, partial(decide, whole, head))
            if head is None:
                raise _written_meanwhile(path)
            if flush:
                await flush(path, head)

    def _following(self, found: Head | None, head: Head) -> Head:
        """Return `head` as the generation after `found`, recorded as the result of a write with a new write id."""
        write_id, now_ms = self.tier.around.random.token(), self.tier.around.clock.now_ms()
        generation = 1 + (found.generation if found else 0)
        applied = Applied(write_id, generation, head.etag, head.size_bytes, head.deleted, head.version, head.marker)
        applied = replace(applied, at_ms=max(now_ms, found.recent[-1].at_ms if found and found.recent else 0))
        recent = (*(found.recent if found else ()), applied)[-RECENT_WRITES_MAX:]
        return replace(head, generation=generation, recent=recent, write_ids=found.write_ids if found else None)

    def _raised(self, found: Head | None) -> Head | None:
        """Return the head on which to base a write, with a generation high enough that no version id is used twice.

        A generation never exceeds the sequence number of its entry. Therefore an expired tombstone had no generation
        above the floor, and an entry that was lost with an earlier log had none in the present era (see ERA).
        """
        least = self.tier.applier.marks.trimmed // ERA * ERA
        if found is None:
            return vacant(max(least, self.tier.cold.manifest.floor))
        return found if found.generation >= least else replace(found, generation=least)

    async def _put_part(self, content: bytes) -> PartRef:
        part = PartRef(await asyncio.to_thread(_sha256, content), len(content))
        try:
            await self.tier.put(heads.key_of(part), content)
        except OutcomeUnknown as error:  # no head names it, so the write has certainly failed
            raise LogUnavailable(str(error)) from None
        return part


def _written_meanwhile(path: str) -> Overloaded:
    return Overloaded(f"{path!r} was written while it was restored; stop its writers, and restore again")


def _sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
