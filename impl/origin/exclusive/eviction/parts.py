"""Keeps the parts on one node's disk below a size limit: evicts shipped parts, least recently used first.

A part may go only if every use of it here is by a current version that may be evicted (`tiering.may_evict`; spec:
Evict). A part that an older version or an unfinished upload refers to stays: an upload that copied it needs it at
another place than the origin has it. So does a part that is written, read or held in the meantime, as with the garbage
collector (impl/storage/uses.py). A crash at any point leaves a whole part or none, and the origin has it either way.
A part that no head names may go if its object was replaced; any other may belong to a write that is in progress.

The record of an upload's part may be in any slot, whatever slot the part is in. While some slot has no quorum, the last
list of these records stands in, with the parts that uploads have stored since (impl/storage/uploaded.py).

Bounds: the files are listed once, and then counted as they come and go. A pass lists only as many slots as it needs
for a sample, in rotation, and "least recently used" holds within that. It reads the registers in pages, and frees a
tenth of the limit for that.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.errors import NoQuorum
from impl.base.model import UPLOAD_PARTS_START, Head, Register, replicated
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.node.maintenance.garbage_collector import uploaded
from impl.origin.exclusive.eviction.confirmation import NOT_HELD, Confirmed
from impl.protocol.tiering import evict_after_ms, eviction_of
from impl.storage.uses import Part

BACKOFF_FACTOR: Final = 10
"""The pause after a pass that frees nothing, as a multiple of that pass's duration."""
BACKOFF_S_MAX: Final = 30.0
"""The longest pause after a pass that frees nothing."""
LOW_MARK: Final = 0.9
"""The fraction of the limit down to which a pass evicts, so that not every new part triggers a pass."""
PAGE_PAUSE_S: Final = 0.005
SAMPLE_FACTOR: Final = 3
"""The size of the sample from which a pass chooses parts, as a multiple of the bytes that it must free."""
REPLACED_S: Final = 5.0
"""The minimum time for which a replaced object's parts are kept, for its readers and until its successor is chosen."""

log = structlog.get_logger(__name__)


class _Candidate(msgspec.Struct):
    """A part that is considered for eviction.

    Attributes:
        paths: The paths whose current versions refer to the part.
        may_go: Whether all references to the part allow its eviction.
        is_uploading: Whether an unfinished upload refers to the part, too.
        is_replaced: Whether an object has stopped referring to the part.
    """

    size_bytes: int
    paths: set[str]
    may_go: bool = True
    is_uploading: bool = False
    is_replaced: bool = False

    @property
    def is_archived(self) -> bool:
        return self.may_go and (self.is_replaced or bool(self.paths))


class PartEvictor(Collector):
    """The component that deletes the part files of shipped objects from a node, least recently used first.

    Args:
        bounds: Returns the total size of the parts that count towards the limit, and that limit, in bytes.
        confirm: Asks the origins whether they still have some heads; see `Confirmation.confirm`.
        may_evict: Returns whether the body in a path's register may be evicted.
    """

    def __init__(
        self,
        context: NodeContext,
        lister: Lister,
        *,
        bounds: Callable[[], tuple[int, int]],
        confirm: Callable[[Mapping[str, Head], bool], Awaitable[Confirmed]],
        may_evict: Callable[[str, Register], bool],
    ) -> None:
        self._advanced = context.settings.advanced
        self._is_cache = context.settings.shipping.is_cache
        self._lister = lister
        self._locate = context.topology.locate
        self._slots = context.topology.stored_slots  # parts of slots that have moved away take space until collected
        self._bounds = bounds
        self._confirm = confirm
        self._may_evict = may_evict
        self._reported = ""
        self._store = context.store
        self._parts = context.parts
        self._tracer = context.tracer
        self._clock = context.clock
        self._evicting = asyncio.Lock()
        self._measured_slots: set[int] = set()
        self._paused_until_s = 0.0
        self._first_batch = 0
        self._evicted = 0
        self.evicted_bytes = 0
        self.evicts_transitioned = False
        """Whether the next pass is to evict the bodies that lifecycle rules have transitioned."""

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics for the size of the stored parts and the number of evicted parts."""
        yield metrics.PARTS_BYTES.of(self._parts.used_bytes if self._measured_slots else 0)
        yield metrics.EVICTED_PARTS.of(self._evicted)

    async def run_pass_if_due(self) -> None:
        """Evict parts as `run_pass` does, unless the evictor is pausing after a pass that freed nothing.

        If `evicts_transitioned` is set, those bodies are evicted first in any case. Raises the errors of `run_pass`.
        """
        if self.evicts_transitioned:
            self.evicts_transitioned = False
            await self.evict_selected(self._is_transitioned)
        began_s, evicted = self._clock.monotonic_s(), self._evicted
        if began_s < self._paused_until_s:
            return
        await self.run_pass()
        size_bytes, limit_bytes = self._bounds()
        if evicted == self._evicted and size_bytes > limit_bytes:
            self._paused_until_s = began_s + min(BACKOFF_FACTOR * (self._clock.monotonic_s() - began_s), BACKOFF_S_MAX)

    async def run_pass(self) -> None:
        """Evict the least recently used parts of shipped objects, if the node's parts exceed their limit.

        Raises InternalError if the node's storage cannot be read.
        """
        await self._measure_new_slots()
        if self._parts.uploaded.needs_list:
            async with self._evicting:
                await self._uploading(set())
        size_bytes, limit_bytes = self._bounds()
        if size_bytes > limit_bytes:
            excess_bytes = size_bytes - int(limit_bytes * LOW_MARK)
            sizes = await self._sample(SAMPLE_FACTOR * excess_bytes * self._parts.used_bytes / size_bytes)
            async with self._evicting:
                await self._evict_among(sizes, excess_bytes, trusts_recent=True)

    async def evict_selected(self, select: Callable[[str, Head], bool]) -> bool:
        """Evict a batch of parts of the selected heads, regardless of the limit. Return whether any was evicted.

        `select` is called with each evictable path and its head. A batch has about `advanced.parts_batch` parts.
        """
        sizes: dict[Part, int] = {}
        after: str | None = ""
        while after is not None and len(sizes) < self._advanced.parts_batch:
            page = await self._store.queries.registers_with_parts(after, self._advanced.scan_page_rows)
            after = page.next_after
            for path, slot, register in page.registers:
                if (head := register.head) and self._may_evict(path, register) and select(path, head):
                    gone = set(await self._parts.missing(slot, [ref.digest for ref in head.parts]))
                    sizes |= {(slot, ref.digest): ref.size_bytes for ref in head.parts if ref.digest not in gone}
            await self._clock.sleep(PAGE_PAUSE_S)
        evicted = self._evicted
        if sizes:
            async with self._evicting:
                await self._evict_among(sizes, sum(sizes.values()), trusts_recent=False)
        return self._evicted > evicted

    async def _measure_new_slots(self) -> None:
        """Count the parts of the slots that this process has not listed yet.

        A node has no slots while it is outside the cluster, but may still have parts from an earlier membership.
        """
        batches = [slots for slots in self._batches() if not self._measured_slots.issuperset(slots)]
        for slots in batches:
            await self._parts.sizes(slots)
        self._measured_slots.update(*batches)

    def _is_transitioned(self, path: str, head: Head) -> bool:
        from_ms = evict_after_ms(head.attributes)
        return from_ms is not None and from_ms <= self._clock.now_ms()

    async def _evict_among(self, sizes: dict[Part, int], too_many_bytes: int, *, trusts_recent: bool) -> None:
        oldest_first = self._parts.uses.oldest_first(sizes)
        candidates = {part: _Candidate(sizes[part], set()) for part in oldest_first}
        # from here on, any use of a candidate takes it off the list
        self._parts.uses.consider_evicting(oldest_first)
        await self._find_references(candidates)
        for part, candidate in candidates.items():
            candidate.is_replaced = self._parts.uses.was_replaced(part, self._clock.monotonic_s() - REPLACED_S)
        going = {digest for (_, digest), candidate in candidates.items() if candidate.is_archived}
        uploading = await self._uploading(going) if going else set()
        for (_, digest), candidate in candidates.items():
            candidate.is_uploading = digest in uploading
        await self._evict(candidates, oldest_first, too_many_bytes, trusts_recent)

    async def _uploading(self, digests: set[str]) -> set[str]:
        """Return the digests, among those given, of the parts to which an unfinished upload may refer."""
        pages = ({ref.digest for ref in replicated(refs)} async for refs in uploaded(self._lister))
        try:
            return await self._parts.uploaded.listed_among(digests, pages)
        except NoQuorum:
            return self._parts.uploaded.possibly_among(digests)

    def _batches(self) -> list[Sequence[int]]:
        count = self._advanced.local_slots_batch
        return [self._slots[first : first + count] for first in range(0, len(self._slots), count)]

    async def _sample(self, wanted_bytes: float) -> dict[Part, int]:
        """Return the sizes of parts that total about `wanted_bytes`, from the slots after those sampled last.

        The sample has at most about `advanced.parts_batch` parts.
        """
        batches = self._batches()
        sizes: dict[Part, int] = {}
        for slots in batches[self._first_batch :] + batches[: self._first_batch]:
            if len(sizes) < self._advanced.parts_batch and wanted_bytes > 0:
                sizes |= (found := await self._parts.sizes(slots))
                wanted_bytes -= sum(found.values())
                self._first_batch = (self._first_batch + 1) % len(batches)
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
                may_go = self._may_evict(path, register) and self._is_cache(register.origin)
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
        self, candidates: dict[Part, _Candidate], oldest_first: Sequence[Part], too_many_bytes: int, trusts_recent: bool
    ) -> None:
        count = 0
        freed_bytes = 0
        traced: set[tuple[str, bool]] = set()
        asked: set[str] = set()
        unconfirmed: dict[str, str] = {}
        going = [part for part in oldest_first if candidates[part].is_archived and not candidates[part].is_uploading]
        for at, (slot, digest) in enumerate(going):
            candidate = candidates[slot, digest]
            if freed_bytes >= too_many_bytes:
                break
            if not candidate.paths <= asked:
                if len(unconfirmed) >= self._advanced.eviction_failures_max:
                    break
                following = (candidates[part] for part in going[at : at + self._advanced.job_page_rows])
                paths = sorted(_paths_of(following, too_many_bytes - freed_bytes) - asked)
                unconfirmed |= await self._why_unconfirmed(paths, trusts_recent)
                asked.update(paths)
            if NOT_HELD in map(unconfirmed.get, candidate.paths):
                self._parts.uses.used((slot, digest))  # or every pass would begin with it, and get no further
            if not candidate.paths.isdisjoint(unconfirmed) or not await self._still(candidate, traced):
                continue
            self._tracer.flush()
            if await self._parts.evict(slot, digest):
                count += 1
                freed_bytes += candidate.size_bytes
        self._evicted += count
        self.evicted_bytes += freed_bytes
        if count:
            log.info("evicted", parts=count, size_bytes=freed_bytes, left_bytes=self._parts.used_bytes)
        first = next(iter(unconfirmed), "")
        if first and first != self._reported:
            log.warning("recorded as shipped, but not evicted", path=first, reason=unconfirmed[first])
        self._reported = first

    async def _why_unconfirmed(self, paths: Sequence[str], trusts_recent: bool) -> dict[str, str]:
        """Return the reason for each of these paths whose origin does not confirm that it has the head."""
        heads = {path: head for path in paths if (head := (await self._store.registers.read(path)).head) is not None}
        confirmed = await self._confirm(heads, trusts_recent)
        return {path: reason for path in paths if isinstance(reason := confirmed.get(path, NOT_HELD), str)}

    async def _still(self, candidate: _Candidate, traced: set[tuple[str, bool]]) -> bool:
        """Return whether all paths that refer to a part still allow its eviction, and trace it once for each path."""
        for path in sorted(candidate.paths):
            if not await self._store.registers.inspect(
                path, partial(self._lets_go, path, candidate.is_uploading, traced)
            ):
                return False
        return True

    def _lets_go(self, path: str, is_uploading: bool, traced: set[tuple[str, bool]], register: Register) -> bool:
        if register.head is None or not self._may_evict(path, register):
            return False
        if (path, is_uploading) not in traced:
            traced.add((path, is_uploading))
            self._tracer.emit(eviction_of(path, register, is_uploading))
        return True


def _paths_of(candidates: Iterable[_Candidate], size_bytes: int) -> set[str]:
    """Return the paths that refer to the first candidates, taking candidates until they total `size_bytes`."""
    paths: set[str] = set()
    for candidate in candidates:
        if size_bytes > 0:
            paths |= candidate.paths
            size_bytes -= candidate.size_bytes
    return paths


def _of_older(slot: int, head: Head) -> set[Part]:
    return {(slot, ref.digest) for body in head.bodies[: len(head.kept) + len(head.older)] for ref in body.parts}
