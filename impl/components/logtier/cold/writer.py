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
    """Another shipper has fenced the origin."""


class ColdWriter:
    """The origin as `owner` may change it in `term`. Methods raise Deposed, and what the origin raises."""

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
        """The current manifest, unless there is a newer term; no earlier request can still change it."""
        async with self._turn:
            return (await self._fence())[0]

    @contextmanager
    def planning(self, level: int, first: int, last: int, sealed_ms: int) -> Iterator[SortedRun]:
        """A new run (spec: Seal). It is safe from `collect` within the block, and may be committed only there."""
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
        """Store a planned run, from batches of rows in order; returns it with its sizes (spec: Upload)."""
        builder = Builder(self._block_bytes)

        async def body() -> AsyncIterator[bytes]:
            async for rows in batches:
                yield await asyncio.to_thread(builder.add, rows)
            yield await asyncio.to_thread(builder.finish)

        await self._cold.origin_bucket.put(self._cold.prefix + run.name, body())
        self._trace.emit("Upload", run=run.traced)
        return replace(run, size_bytes=builder.size_bytes, index_bytes=builder.index_bytes, rows=builder.rows)

    async def commit(self, change: Callable[[LogManifest], LogManifest]) -> LogManifest:
        """Replace the manifest by what `change` makes of it (spec: Ship, Compact)."""
        async with self._turn:
            manifest, etag = await self._fence()
            return (await self._swap("Propose", change(manifest), etag))[0]

    async def collect(self) -> int:
        """Delete the runs that no manifest names or ever will; returns how many (spec: Collect)."""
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
        """Also after a write whose answer was lost: once this one has succeeded, that one cannot (spec: Fence)."""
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
