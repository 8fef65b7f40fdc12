"""Objects in the tier. A change is decided by the same function as in a register, and its result is the log entry.

The parts of a body go through the log, too, before the head that names them: the log and the archive have everything.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Final, Protocol

from msgspec.structs import replace

from impl.errors import BodyCutShort, ChecksumMismatch, LogUnavailable, OutcomeUnknown, RequestTimeout, TooLarge
from impl.logtier import heads
from impl.logtier.heads import ERA
from impl.logtier.interface import Rehydrated, Restored
from impl.logtier.tier import LogTier
from impl.model import RECENT_WRITES_MAX, SYSTEM_START, Applied, Head, PartRef, Stored, present, vacant
from impl.protocol.change import NO_CONDITION, Change, Result, apply
from impl.protocol.retention import NO_CLEARANCE, lock_of, may_remove
from impl.protocol.write_ids import check_attempt
from impl.storage.log.engine import LogRow

RESTORE_PAGE: Final = 64
SCAN_ROWS_MAX: Final = 1024
"""Scans grow to this while their reader wants more: each costs a request to every run, however short it is."""
_AFTER_PARTS: Final = heads.PARTS_START + "\U0010ffff"

Renew = Callable[[str, Head], Awaitable[Head]]
"""Adapts an earlier head of a path to become its current one."""


class BodySource(Protocol):
    """A body as it arrives; `read` returns b"" at its end."""

    size_bytes: int | None

    async def read(self) -> bytes: ...


class LogObjects:
    """Methods raise what those of `LogTier` raise."""

    def __init__(self, tier: LogTier, object_bytes_max: int) -> None:
        self.tier = tier
        self._object_bytes_max = object_bytes_max

    async def head(self, path: str, at: int) -> Head | None:
        """The head of a path at a sequence number."""
        return heads.head_in(await self.tier.read(path, at))

    async def change(self, path: str, change: Change) -> tuple[int, Result]:
        """Apply a change to a path; also returns the sequence number at which it took effect."""

        def decide(row: LogRow | None) -> tuple[bytes | None, Result]:
            result = apply(change, found := heads.head_in(row))
            now_ms = self.tier.around.clock.now_ms()
            check_attempt(change.attempt, self._raised(found), now_ms, self.tier.settings.retention_s)
            if result.outcome == "applied" and (raised := self._raised(found)) is not found:
                result = apply(replace(change, condition=NO_CONDITION), raised)
            return heads.encode(result.head) if result.head and result.outcome == "applied" else None, result

        return await self.tier.update(path, decide)

    async def store(self, body: BodySource, inline_bytes_max: int) -> Stored:
        """Append a body to the log in parts, unless it fits into a head. Raises TooLarge, BodyCutShort.

        Raises RequestTimeout if that took so long that its first parts, which no head names yet, may have expired.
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
            return Stored(bytes(waiting), (), size_bytes, hashlib.sha256(waiting).hexdigest()[:32])
        if waiting:
            parts.append(await self._put_part(bytes(waiting)))
        if clock.monotonic_s() - began_s >= retention_s:
            raise RequestTimeout(f"the body took more than {retention_s:g} s; send it faster, or raise log.retention_s")
        whole = hashlib.sha256("".join(part.digest for part in parts).encode()).hexdigest()[:32]
        return Stored(None, tuple(parts), size_bytes, f"{whole}-{len(parts)}")

    async def body(self, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """The bytes [start, end) of a body in parts, each verified. Raises ChecksumMismatch."""
        offset = 0
        for part in head.parts:
            first, last = max(start - offset, 0), min(end - offset, part.size_bytes)
            if first < last:
                yield memoryview(await self.part(part))[first:last]
            offset += part.size_bytes

    async def part(self, part: PartRef) -> bytes:
        """The bytes of a part that a head names. Raises ChecksumMismatch."""
        row = await self.tier.read(heads.key_of(part), await self.tier.at_least(self.tier.cold.manifest.floor))
        if row is None or await asyncio.to_thread(_sha256, row.value) != part.digest:
            raise ChecksumMismatch(f"part {part.digest} is missing from the log and its archive, or is not intact")
        return row.value

    async def heads(self, prefix: str, after: str | None, at: int, page: int) -> AsyncGenerator[tuple[str, Head], None]:
        """The paths that begin with `prefix` and follow `after`, with their heads; system paths only if asked for."""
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
        """Take the next objects with this prefix back into the hot tier, with the parts of their current versions."""
        before_bytes = self.tier.meter.rehydrated_bytes
        page = await self.tier.rehydrate(prefix, after or "", RESTORE_PAGE)
        live = [head for row in page.rows if (head := heads.head_in(row)) and not head.deleted]
        for part in (part for head in live for part in head.parts):
            await self.part(part)
        size_bytes = self.tier.meter.rehydrated_bytes - before_bytes
        return Rehydrated(len(live), size_bytes, page.rows[-1].key if page.has_more else None)

    async def restore(
        self, prefix: str, at: int, after: str | None, is_dry_run: bool, renew: Renew | None = None
    ) -> Restored:
        """Give the next paths with this prefix the versions that they had at `at`, by new entries.

        History is never rewritten, so a restore can itself be undone, and no sequence number, generation or version id
        is used twice. Raises HistoryExpired, and InvalidArgument if the log has not reached it.
        """
        await self.tier.at_least(at)
        pages = [await self.tier.scan(prefix, after or "", seq, RESTORE_PAGE) for seq in (at, await self.tier.now())]
        done = Restored(next_after=min((page.rows[-1].key for page in pages if page.has_more), default=None))
        then, now = ({row.key: heads.head_in(row) for row in page.rows} for page in pages)
        for path in sorted(then.keys() | now.keys()):
            if done.next_after is not None and path > done.next_after:
                break
            old = then.get(path)
            if old and renew and _outcome(old, now.get(path)) != "unchanged":
                old = await renew(path, old)
            outcome = _outcome(old, now.get(path))
            if outcome in ("restored", "deleted") and not is_dry_run:
                outcome = await self._restore(path, old)
            if outcome == "locked":
                done.locked.append(path)
            else:
                setattr(done, outcome, getattr(done, outcome) + 1)
        return done

    async def _restore(self, path: str, old: Head | None) -> str:
        for part in heads.parts_of(old):  # again, or they might expire together with the old head
            await self._put_part(await self.part(part))
        write_id, now_ms = self.tier.around.random.token(), self.tier.around.clock.now_ms()

        def decide(row: LogRow | None) -> tuple[bytes | None, str]:
            found = self._raised(heads.head_in(row))
            if (outcome := _outcome(old, present(found))) in ("unchanged", "locked"):
                return None, outcome
            head = old or Head(0, True, None, 0, "", now_ms, None, (), ())
            generation = 1 + (found.generation if found else 0)
            applied = Applied(write_id, generation, head.etag, head.size_bytes, head.deleted, head.version, head.marker)
            applied = replace(applied, at_ms=max(now_ms, found.recent[-1].at_ms if found and found.recent else 0))
            head = replace(head, write_ids=found.write_ids if found else None)
            recent = (*(found.recent if found else ()), applied)[-RECENT_WRITES_MAX:]
            return heads.encode(replace(head, generation=generation, recent=recent)), outcome

        return (await self.tier.update(path, decide))[1]

    def _raised(self, found: Head | None) -> Head | None:
        """The head to build on, such that no generation, and so no version id, is used twice.

        No generation is above the number of its entry. So a tombstone that has expired had none above the floor, and
        an entry that was lost with an earlier log had none in the present era.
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


def _outcome(old: Head | None, found: Head | None) -> str:
    wanted, there = (head.versions if head else () for head in (old, found))
    if wanted == there:
        return "unchanged"
    if not all(may_remove(lock_of(version.attributes), NO_CLEARANCE) for version in there if version not in wanted):
        return "locked"
    return "restored" if wanted else "deleted"


def _sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
