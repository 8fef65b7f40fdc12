"""Reads the tier in the origin: the manifest, one key as of a sequence number, or all rows of runs in order."""

import asyncio
import heapq
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final, TypeVar

from impl.base.errors import NotAtOrigin, NotReady, OriginCorrupted
from impl.components.logtier.cold import manifest as manifests
from impl.components.logtier.cold.manifest import LogManifest, SortedRun
from impl.components.logtier.cold.runs import BLOCK_BYTES_MAX, Block, RunIndex, index_of, rows_of, size_of
from impl.components.logtier.errors import HistoryExpired, LogGap
from impl.components.logtier.hot.engine import LogRow
from impl.origin.remote.bucket.interface import OriginBucket
from impl.tracing.tracer import SharedTrace

READ_AHEAD_BYTES_MAX: Final = 4 * 1024 * 1024
MANIFEST_BYTES_MAX: Final = 16 * 1024 * 1024
CACHE_BYTES: Final = 32 * 1024 * 1024
ATTEMPTS_MAX: Final = 5
T = TypeVar("T")


class ColdTier:
    """A reader of the log's shipped entries, which are stored as sorted runs below `prefix` at an origin.

    `manifest` is the newest list of runs that this node has seen. The index of each run stays in memory once it has
    been read, and up to `cache_bytes` of blocks are cached. The methods pass on the errors of the origin.
    """

    def __init__(
        self, origin_bucket: OriginBucket, prefix: str, trace: SharedTrace, cache_bytes: int = CACHE_BYTES
    ) -> None:
        self.origin_bucket = origin_bucket
        self.prefix = prefix
        self.manifest = LogManifest()
        self.read_bytes = 0
        self._trace = trace
        self._indexes: dict[SortedRun, RunIndex] = {}
        self._blocks: OrderedDict[tuple[SortedRun, int], tuple[list[LogRow], int]] = OrderedDict()
        self._free_bytes = cache_bytes

    async def refresh(self) -> tuple[LogManifest, str | None]:
        """Read the manifest from the origin, update `self.manifest`, and return the manifest with its ETag.

        If the origin has no manifest yet, the result is an empty manifest and None. Raises LogGap if the manifest is
        older than one that this node has already seen.
        """
        known = self.manifest.version
        try:
            fetched = await self.origin_bucket.get(self.prefix + manifests.KEY)
            content = await fetched.read(MANIFEST_BYTES_MAX)
            found, etag = manifests.decode(content), fetched.about.etag
        except NotAtOrigin:
            found, etag = LogManifest(), None
        if found.version < known:
            raise LogGap(f"the origin's manifest went back from version {known} to {found.version}")
        self.advance(found)
        return found, etag

    def advance(self, manifest: LogManifest) -> None:
        """Adopt a manifest if it is newer than the known one (`Advance` in LogTiering.tla).

        The manifest must be, or have been, stored at the origin.
        """
        if manifest.version > self.manifest.version:
            self.manifest = manifest
            self._indexes = {run: self._indexes[run] for run in manifest.runs if run in self._indexes}
            if self._trace.is_on:
                self._trace.emit("Manifest", **traced(manifest))
                self._trace.emit("Advance", version=manifest.version)

    async def consult(self, purged: int, at: int, query: Callable[[Sequence[SortedRun]], Awaitable[T]]) -> T:
        """Call `query` with the runs that a read at the sequence number `at` needs, and return its result.

        `purged` is the last entry that the hot tier has dropped; runs that begin after it are not needed. The query is
        repeated if a compaction deletes a run meanwhile.

        Raises:
            HistoryExpired: `at` is below the manifest's floor.
            LogGap: The origin ends before `purged`.
            OriginCorrupted: A run that the manifest names is missing.
            NotReady: Compactions interrupted every attempt.
        """
        if self.manifest.hwm < purged:
            await self.refresh()
        for _ in range(ATTEMPTS_MAX):
            manifest = self.manifest
            if manifest.hwm < purged:
                raise LogGap(f"entries up to {purged} were purged, but the origin ends at {manifest.hwm}")
            if at < manifest.floor:
                raise HistoryExpired(f"the history before {manifest.floor} has expired, so {at} cannot be read")
            try:
                return await query([run for run in manifest.runs if run.first <= min(purged, at)])
            except NotAtOrigin as error:
                if (await self.refresh())[0].runs == manifest.runs:
                    raise OriginCorrupted(f"the manifest names a run that is missing: {error}") from None
        raise NotReady("the origin is compacted faster than it can be read; try again")

    async def find(self, runs: Sequence[SortedRun], key: str, at: int) -> LogRow | None:
        """Return a key's newest row with a sequence number up to `at`, or None. `runs` must be oldest first."""
        for run in reversed(runs):
            block = (await self.index(run)).block_of(key, at)
            if block is not None:
                rows = await self._block(run, block)
                row = rows[bisect_right(rows, (key, at), key=lambda row: (row.key, row.seq)) - 1]
                if row.key == key:
                    return row
        return None

    async def merged(
        self, runs: Sequence[SortedRun], start: str = "", end: str | None = None, at: int | None = None
    ) -> AsyncIterator[LogRow]:
        """Yield the rows of several runs whose keys are in [start, end), ordered by key and sequence number.

        An `end` of None means no upper bound. If `at` is given, only each key's newest row up to that sequence number
        is certain to be included.
        """
        sources = [self.rows(run, start, end, at) for run in runs]
        heap = [(row.key, row.seq, row, source) for source in sources if (row := await anext(source, None))]
        heapq.heapify(heap)
        while heap:
            _, _, first, source = heap[0]
            yield first
            if (row := await anext(source, None)) is None:
                heapq.heappop(heap)
            else:
                heapq.heapreplace(heap, (row.key, row.seq, row, source))

    async def rows(
        self, run: SortedRun, start: str = "", end: str | None = None, at: int | None = None
    ) -> AsyncIterator[LogRow]:
        """Yield the rows of one run whose keys are in [start, end), in order. The arguments are as in `merged`.

        The read-ahead grows as the iteration continues, and the block cache is bypassed.
        """
        index, done, ahead_bytes = await self.index(run), 0, 0
        blocks = index.blocks_of(start, end) if at is None else index.blocks_at(start, end, at)
        while done < len(blocks):
            begin = blocks[done].start
            stop = max(done + 1, bisect_right(blocks, begin + ahead_bytes, key=lambda block: block.end))
            content = await self._bytes(run, begin, blocks[stop - 1].end)
            for block in blocks[done:stop]:
                for row in rows_of(content[block.start - begin : block.end - begin], run.name):
                    if start <= row.key and (end is None or row.key < end):
                        yield row
                await asyncio.sleep(0)
            done, ahead_bytes = stop, min(4 * len(content), READ_AHEAD_BYTES_MAX)

    async def load_indexes(self, runs: Sequence[SortedRun]) -> None:
        """Read the index of each given run from the origin, unless that index is already in memory."""
        for run in runs:
            await self.index(run)

    async def index(self, run: SortedRun) -> RunIndex:
        """Return the index of a run, which is read from the origin at its first use and then kept in memory."""
        index = self._indexes.get(run)
        if index is None:
            content = await self._bytes(run, run.size_bytes - run.index_bytes, run.size_bytes)
            index = self._indexes[run] = index_of(content, run.name)
        return index

    async def _block(self, run: SortedRun, block: Block) -> list[LogRow]:
        place = (run, block.start)
        if place in self._blocks:
            self._blocks.move_to_end(place)
            return self._blocks[place][0]
        rows = rows_of(await self._bytes(run, block.start, block.end), run.name)
        if place not in self._blocks:
            self._blocks[place] = (rows, size_bytes := sum(map(size_of, rows)))
            self._free_bytes -= size_bytes
        while self._free_bytes < 0:
            self._free_bytes += self._blocks.popitem(last=False)[1][1]
        return rows

    async def _bytes(self, run: SortedRun, start: int, end: int) -> bytes:
        fetched = await self.origin_bucket.get(self.prefix + run.name, start, end)
        content = await fetched.read(BLOCK_BYTES_MAX)
        self.read_bytes += len(content)
        return content


def traced(manifest: LogManifest) -> dict[str, object]:
    """Return the fields that describe a manifest in a trace event."""
    runs = [run.traced for run in manifest.runs]
    return {"version": manifest.version, "term": manifest.term, "floor": manifest.floor, "runs": runs}
