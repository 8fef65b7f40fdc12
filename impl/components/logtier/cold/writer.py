"""Everything that changes the origin: the uploads, manifests and deletions of one term.

The lease only saves work. Safety rests on the manifest, which is replaced only if it is still the one that was read. A
shipper first writes its term there (the fence), after which no write of an older term can succeed.
"""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager

from msgspec.structs import replace

from impl.base.errors import NotReady
from impl.components.logtier.cold import manifest as manifests
from impl.components.logtier.cold.manifest import LogManifest, SortedRun
from impl.components.logtier.cold.reader import ColdTier, traced
from impl.components.logtier.cold.runs import Builder
from impl.components.logtier.hot.engine import LogRow
from impl.tracing.tracer import SharedTrace


class Deposed(NotReady):
    """Another node has taken over the shipping of the log to the origin."""


class ColdWriter:
    """The writer through which the elected node `owner` uploads, commits and deletes runs during one term.

    The methods raise Deposed when they find that another node has taken over, and pass on the errors of the origin.
    """

    def __init__(self, cold: ColdTier, term: int, owner: str, block_bytes: int, trace: SharedTrace) -> None:
        self.term = term
        self._cold = cold
        self._owner = owner
        self._block_bytes = block_bytes
        self._trace = trace
        self._held: tuple[LogManifest, str] | None = None
        self._turn = asyncio.Lock()
        self._numbered = 0
        self._pending: set[int] = set()

    async def fenced(self) -> LogManifest:
        """Write this writer's term into the origin's manifest if that is not done yet, and return the manifest.

        Afterwards, no earlier request can still change the manifest. The result is current unless a newer term has
        begun. Raises Deposed if a newer term is found.
        """
        async with self._turn:
            return (await self._fence())[0]

    @contextmanager
    def planning(self, level: int, first: int, last: int, sealed_ms: int) -> Iterator[SortedRun]:
        """Reserve a name for a new run of the entries `first` to `last`, and yield the run (`Seal` in LogTiering.tla).

        The run must be uploaded and committed within the `with` block, during which `collect` does not delete it.
        """
        self._numbered += 1
        run = SortedRun(level, first, last, self.term, self._numbered, sealed_ms=sealed_ms)
        self._pending.add(run.number)
        self._trace.emit("Seal", run=run.traced)
        try:
            yield run
        finally:
            self._pending.remove(run.number)
            self._trace.emit("Drop", run=run.traced)

    async def upload(self, run: SortedRun, batches: AsyncIterable[Sequence[LogRow]]) -> SortedRun:
        """Upload a run from `planning`, and return it with its sizes filled in (`Upload` in LogTiering.tla).

        The rows must be sorted by key and sequence number. Readers do not see the run until it is committed.
        """
        builder = Builder(self._block_bytes)

        async def body() -> AsyncIterator[bytes]:
            async for rows in batches:
                yield await asyncio.to_thread(builder.add, rows)
            yield await asyncio.to_thread(builder.finish)

        await self._cold.origin_bucket.put(self._cold.prefix + run.name, body())
        self._trace.emit("Upload", run=run.traced)
        return replace(run, size_bytes=builder.size_bytes, index_bytes=builder.index_bytes, rows=builder.rows)

    async def commit(self, change: Callable[[LogManifest], LogManifest]) -> LogManifest:
        """Replace the origin's manifest by `change(manifest)` with a conditional write, and return the new manifest.

        This is `Ship` or `Compact` in LogTiering.tla.
        """
        async with self._turn:
            manifest, etag = await self._fence()
            return (await self._swap("Propose", change(manifest), etag))[0]

    async def collect(self) -> int:
        """Delete the runs that neither the current manifest nor any later one can name, and return their number.

        This is `Collect` in LogTiering.tla.
        """
        origin_bucket, prefix, token, count = self._cold.origin_bucket, self._cold.prefix, None, 0
        while True:
            page = await origin_bucket.list(prefix, token)
            async with self._turn:
                named = {run.name for run in (await self._fence())[0].runs}
                names = [each.key.removeprefix(prefix) for each in page.objects]
                garbage = [name for name in names if name not in named and self._is_abandoned(name)]
                for term, number in filter(None, map(manifests.maker_of, garbage)):
                    self._trace.emit("Collect", term=self.term, of=term, number=number)
            for name in garbage:
                await origin_bucket.delete(prefix + name)
            count += len(garbage)
            if (token := page.next_token) is None:
                return count

    def _is_abandoned(self, name: str) -> bool:
        if (maker := manifests.maker_of(name)) is None:
            return False
        term, number = maker
        return term < self.term or (term == self.term and number not in self._pending)

    async def _fence(self) -> tuple[LogManifest, str]:
        """Return the manifest and its ETag, first writing this term into it if necessary (`Fence` in LogTiering.tla).

        The fence is written again after a write whose response was lost, so that the lost write can no longer succeed.
        """
        if self._held is not None:
            return self._held
        found, etag = await self._cold.refresh()
        if found.term > self.term or (found.term == self.term and found.owner != self._owner):
            raise Deposed(f"{found.owner} ships in term {found.term}, and this node has term {self.term}")
        return await self._swap("Fence", replace(found, term=self.term, owner=self._owner), etag)

    async def _swap(self, event: str, manifest: LogManifest, etag: str | None) -> tuple[LogManifest, str]:
        manifest, self._held = replace(manifest, version=manifest.version + 1), None
        if self._trace.is_on:
            self._trace.emit(event, **traced(manifest))
        key, content = self._cold.prefix + manifests.KEY, manifests.encode(manifest)
        etag = await self._cold.origin_bucket.put(key, content, if_match=etag, if_absent=etag is None)
        self._held = (manifest, etag)
        self._cold.advance(manifest)
        self._trace.emit("Hold", term=self.term, version=manifest.version)
        return self._held
