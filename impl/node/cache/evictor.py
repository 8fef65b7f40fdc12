"""Keeps the parts on one node's disk below a size limit: evicts archived parts, least recently used first.

A part may go only if every use of it here is by a current version that may be evicted (`tiering.may_evict`; spec:
Evict). A part that an older version or an unfinished upload refers to stays: an upload that copied it needs it at
another place than the archive has it. So does a part that is written, read or held in the meantime, as with the garbage
collector (impl/storage/uses.py). A crash at any point leaves a whole part or none, and the archive has it either way.
A part that no head names may go if it caches an imported body; any other may belong to a write that is in progress.

The archive is asked first whether it has the object: a record does not say which archive it refers to, and the
configuration may name another one by now.

The record of an upload's part may be in any slot, whatever slot the part is in. So one slot without a quorum stops
eviction everywhere: it may hold the one record that forbids it.

Bounds: a pass holds the names of about `parts_batch` parts, and reads the registers in pages. If there are more parts,
successive passes check one range of slots after the other, and "least recently used" holds within each range.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import msgspec
import structlog
from prometheus_client import Metric

from impl import metrics
from impl.background import BackgroundTask, Job, every
from impl.errors import ArchiveError
from impl.model import UPLOAD_PARTS_START, Head, Register
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.node.maintenance.garbage_collector import of_uploads
from impl.protocol import events
from impl.protocol.tiering import evict_after_ms, may_evict
from impl.storage.uses import Part

EVERY_S: Final = 1.0
BACKOFF_FACTOR: Final = 10
BACKOFF_S_MAX: Final = 30.0
"""A pass reads the size of every part. If it frees nothing, the next waits this many times as long, up to this."""
LOW_MARK: Final = 0.9
"""Evict down to this share of the limit, so that not every new part triggers a pass."""
PAGE_PAUSE_S: Final = 0.005
NOT_HELD: Final = "the archive does not have this version; have its bucket, directory or key_prefix been changed?"

log = structlog.get_logger(__name__)


class _Candidate(msgspec.Struct):
    """A part that may be evicted: the paths that refer to it, whether all of them allow it, and whether an unfinished
    upload refers to it, too. `is_cache` if it was read for an imported body.
    """

    size_bytes: int
    paths: set[str]
    may_go: bool = True
    is_uploading: bool = False
    is_cache: bool = False

    @property
    def is_archived(self) -> bool:
        return self.may_go and (self.is_cache or bool(self.paths))


class Evictor(Job):
    """Evicts parts on one node once they exceed `above_bytes`."""

    def __init__(
        self, context: NodeContext, lister: Lister, *, above_bytes: int, is_held: Callable[[str, Head], Awaitable[bool]]
    ) -> None:
        self._advanced = context.settings.advanced
        self._topology = context.topology
        self._lister = lister
        self._locate = context.topology.locate
        self._slots = context.topology.stored_slots  # parts of slots that have moved away take space until collected
        self._above_bytes = above_bytes
        self._is_held = is_held
        self._reported = ""
        self._store = context.store
        self._parts = context.parts
        self._tracer = context.tracer
        self._clock = context.clock
        self._measured_at: tuple[int, int] | None = None
        self._size_bytes = 0
        self._paused_until_s = 0.0
        self._first_batch = 0
        self._evicted = 0
        self._evicted_bytes = 0
        self.evicts_transitioned = False
        """Set it to have the next pass evict what lifecycle rules have transitioned."""
        self.tasks = (
            BackgroundTask("evicting", self.run_pass_if_due, every(context.clock, EVERY_S), waits_first=True),
        )

    def collect(self) -> Iterator[Metric]:
        """The metrics of the evictor, for Prometheus."""
        yield metrics.PARTS_BYTES.of(self._size_bytes)
        yield metrics.EVICTED_PARTS.of(self._evicted)
        yield metrics.EVICTED_BYTES.of(self._evicted_bytes)

    async def run_pass_if_due(self) -> None:
        """Run `run_pass`, unless backing off, or below the limit without new parts or slots. Raises InternalError."""
        if self.evicts_transitioned:
            self.evicts_transitioned = False
            if sizes := await self._transitioned():
                self._measured_at = None
                await self._evict_among(sizes, sum(sizes.values()))
        now = self._parts.stored_bytes, self._topology.epoch
        began_s, evicted = self._clock.monotonic_s(), self._evicted
        if began_s < self._paused_until_s or (now == self._measured_at and self._size_bytes <= self._above_bytes):
            return
        self._measured_at = now
        await self.run_pass()
        if evicted == self._evicted:
            self._paused_until_s = began_s + min(BACKOFF_FACTOR * (self._clock.monotonic_s() - began_s), BACKOFF_S_MAX)

    async def run_pass(self) -> None:
        """If the parts exceed the limit, evict the least recently used that may go. Raises InternalError, NoQuorum."""
        sizes = await self._measure()
        if self._size_bytes <= self._above_bytes:
            return
        await self._evict_among(sizes, self._size_bytes - int(self._above_bytes * LOW_MARK))

    async def _transitioned(self) -> dict[Part, int]:
        """About `parts_batch` local parts of versions that are transitioned and not restored, with their sizes."""
        sizes: dict[Part, int] = {}
        after: str | None = ""
        while after is not None and len(sizes) < self._advanced.parts_batch:
            page = await self._store.queries.registers_with_parts(after, self._advanced.scan_page_rows)
            after = page.next_after
            for _, slot, register in page.registers:
                head = register.head
                from_ms = evict_after_ms(head.attributes) if head and may_evict(register) else None
                if head and from_ms is not None and from_ms <= self._clock.now_ms():
                    gone = set(await self._parts.missing(slot, [ref.digest for ref in head.parts]))
                    sizes |= {(slot, ref.digest): ref.size_bytes for ref in head.parts if ref.digest not in gone}
            await self._clock.sleep(PAGE_PAUSE_S)
        return sizes

    async def _evict_among(self, sizes: dict[Part, int], too_many_bytes: int) -> None:
        oldest_first = self._parts.uses.oldest_first(sizes)
        candidates = {part: _Candidate(sizes[part], set()) for part in oldest_first}
        # from here on, any use of a candidate takes it off the list
        self._parts.uses.consider_evicting(oldest_first)
        await self._find_references(candidates)
        unnamed = {digest for (_, digest), candidate in candidates.items() if not candidate.paths}
        for path, digest in await self._store.queries.imported_among(unnamed) if unnamed else ():
            if cached := candidates.get((self._locate(path)[0], digest)):
                cached.is_cache = True
        going = {digest for (_, digest), candidate in candidates.items() if candidate.is_archived}
        uploading = await of_uploads(self._lister, going) if going else set()
        for (_, digest), candidate in candidates.items():
            candidate.is_uploading = digest in uploading
        await self._evict(candidates, oldest_first, too_many_bytes)

    async def _measure(self) -> dict[Part, int]:
        """Add up the sizes of all parts. Returns those of about `parts_batch`, from where the last pass left off."""
        batches = [
            self._slots[first : first + self._advanced.local_slots_batch]
            for first in range(0, len(self._slots), self._advanced.local_slots_batch)
        ]
        sizes: dict[Part, int] = {}
        size_bytes = 0
        for slots in batches[self._first_batch :] + batches[: self._first_batch]:
            found = await self._parts.sizes(slots)
            size_bytes += sum(found.values())
            if len(sizes) < self._advanced.parts_batch:
                sizes.update(found)
                self._first_batch = (self._first_batch + 1) % len(batches)
        self._size_bytes = size_bytes
        return sizes

    async def _find_references(self, candidates: dict[Part, _Candidate]) -> None:
        """Find the paths that refer to each candidate, and whether it may be evicted."""
        after: str | None = ""
        unreadable: set[int] = set()
        while after is not None:
            page = await self._store.queries.registers_with_parts(after, self._advanced.scan_page_rows)
            after = page.next_after
            unreadable |= {self._locate(row.path)[0] for row in page.corrupt}
            for path, slot, register in page.registers:
                if register.head is None or path.startswith(UPLOAD_PARTS_START):
                    continue
                may_go = may_evict(register)
                current = {(slot, ref.digest) for ref in register.head.parts}
                for part in current & candidates.keys():
                    candidates[part].paths.add(path)
                    candidates[part].may_go &= may_go
                for part in _of_older(slot, register.head) & candidates.keys():
                    candidates[part].may_go = False
            await self._clock.sleep(PAGE_PAUSE_S)
        for (slot, _), candidate in candidates.items():
            candidate.may_go &= slot not in unreadable  # a corrupt row may name it, too

    async def _evict(
        self, candidates: dict[Part, _Candidate], oldest_first: Sequence[Part], too_many_bytes: int
    ) -> None:
        count = 0
        freed_bytes = 0
        traced: set[tuple[str, bool]] = set()
        asked: set[str] = set()
        unconfirmed: dict[str, str] = {}
        going = [part for part in oldest_first if candidates[part].is_archived and not candidates[part].is_uploading]
        for at, (slot, digest) in enumerate(going):
            candidate = candidates[slot, digest]
            if freed_bytes >= too_many_bytes or len(unconfirmed) >= self._advanced.eviction_failures_max:
                break
            if not candidate.paths <= asked:
                paths = sorted(
                    {
                        path
                        for part in going[at : at + self._advanced.job_concurrency]
                        for path in candidates[part].paths
                    }
                    - asked
                )
                reasons = await asyncio.gather(*map(self._why_unconfirmed, paths))
                unconfirmed |= {path: reason for path, reason in zip(paths, reasons, strict=True) if reason}
                asked.update(paths)
            if NOT_HELD in map(unconfirmed.get, candidate.paths):
                self._parts.uses.used((slot, digest))  # or every pass would begin with it, and get no further
            if not candidate.paths.isdisjoint(unconfirmed) or not await self._still(candidate, traced):
                continue
            self._tracer.flush()
            if await self._parts.evict(slot, digest):
                count += 1
                freed_bytes += candidate.size_bytes
        self._size_bytes -= freed_bytes
        self._evicted += count
        self._evicted_bytes += freed_bytes
        if count:
            log.info("evicted", parts=count, size_bytes=freed_bytes, left_bytes=self._size_bytes)
        first = next(iter(unconfirmed), "")
        if first and first != self._reported:
            log.warning("recorded as archived, but not evicted", path=first, reason=unconfirmed[first])
        self._reported = first

    async def _why_unconfirmed(self, path: str) -> str:
        """Why the archive does not confirm that it has this path's head; "" if it does."""
        head = await self._store.registers.inspect(path, lambda register: register.head)
        try:
            if head is not None and await self._is_held(path, head):
                return ""
        except ArchiveError as error:
            return str(error)
        return NOT_HELD

    async def _still(self, candidate: _Candidate, traced: set[tuple[str, bool]]) -> bool:
        """Do all paths that refer to this part still allow eviction? If so, trace it, once for each path."""
        for path in sorted(candidate.paths):
            if not await self._store.registers.inspect(
                path, partial(self._lets_go, path, candidate.is_uploading, traced)
            ):
                return False
        return True

    def _lets_go(self, path: str, is_uploading: bool, traced: set[tuple[str, bool]], register: Register) -> bool:
        if register.head is None or not may_evict(register):
            return False
        if (path, is_uploading) not in traced:
            traced.add((path, is_uploading))
            self._tracer.emit(
                events.Evict(
                    path=path,
                    generation=register.generation,
                    is_uploading=is_uploading,
                    was_generation=register.generation,
                    was_archived=register.archived,
                    was_finalized=register.is_finalized,
                )
            )
        return True


def _of_older(slot: int, head: Head) -> set[Part]:
    return {(slot, ref.digest) for version in head.older for ref in version.parts}
