"""The map from a volume's ranges to extents: a radix tree that is copied on write.

A root names one image of the volume permanently. So a checkpoint, a snapshot and the start of a clone are all just
roots, which share the pages that have not changed between them. Pages are read on demand, and only the cache holds
them.
"""

from collections.abc import AsyncIterator, Iterable, Sequence

from impl.base.concurrency import each
from impl.components.volumes.log.objects import EMPTY, MapPage, Ref, VolumeObjects
from impl.components.volumes.log.runs import BlockRun, BlockRuns, Range, differing


class ExtentMap:
    """Reads and writes a volume's copy-on-write trees, which map its byte ranges to extents (data objects).

    Each root reference identifies one immutable image of the volume.
    """

    def __init__(self, objects: VolumeObjects) -> None:
        self.objects = objects
        self._layout = objects.home.layout

    async def runs(self, root: Ref, start: int, end: int, above: Sequence[BlockRun] = ()) -> list[BlockRun]:
        """Return the runs that hold data within the bytes [start, end) of the image `root`, in ascending order.

        `above` holds newer runs that override the image. They must lie within the range.
        """
        is_covered = sum(run.size_bytes for run in above) == end - start
        below = [] if is_covered else await self._runs(root, self._layout.height, start, end)
        return [run for run in BlockRuns(below).overlay(above) if not run.is_hole]

    async def read(self, root: Ref, start: int, end: int, above: Sequence[BlockRun] = ()) -> bytes:
        """Return the bytes [start, end) of the image `root`, overlaid with the newer runs `above`. Holes are zeros."""
        runs = await self.objects.unpack(await self.runs(root, start, end, above))
        if len(runs) == 1 and runs[0].size_bytes == end - start:
            return runs[0].content
        content = bytearray(end - start)
        for run in runs:
            content[run.start - start : run.end - start] = run.content
        return bytes(content)

    async def fold(self, root: Ref, changes: Iterable[BlockRun], seq: int) -> Ref:
        """Store the image that results from applying ascending `changes` to the image `root`, and return its root.

        The old image is unchanged. New objects are named after the journal record `seq` (`StoreMap` in Volume.tla).
        """
        packed = BlockRuns(await self.objects.pack(seq, list(changes)))
        return await self._fold(root, self._layout.height, 0, packed, seq) if packed else root

    def differences(self, one: Ref, other: Ref, start: int, end: int) -> AsyncIterator[Range]:
        """Yield the byte ranges within [start, end) that were changed between two images, in ascending order.

        Pages that both images share are not read.
        """
        return self._differences((one, other), self._layout.height, start, end)

    async def pages(self, root: Ref, seen: set[str]) -> AsyncIterator[tuple[str, MapPage]]:
        """Yield the name and the content of each page of the tree `root`, and add each name to `seen`.

        A page that is already in `seen` is skipped, together with its subtree.
        """
        waiting = [root] if root.name else []
        while waiting:
            ref = waiting.pop()
            if ref.name not in seen:
                seen.add(ref.name)
                page = await self.objects.page(ref)
                waiting += page.children.values()
                yield ref.name, page

    def _children(self, level: int, start: int, end: int) -> list[tuple[int, int, int]]:
        """Split a range within one page among its children. Return each child's start and its part of the range."""
        span = self._layout.span_bytes(level - 1)
        return [(at, max(at, start), min(at + span, end)) for at in range(start - start % span, end, span)]

    async def _runs(self, ref: Ref, level: int, start: int, end: int) -> list[BlockRun]:
        page = await self.objects.page(ref)
        if not page.children:
            return BlockRuns(page.runs).within(start, end)
        runs = []
        for at, low, high in self._children(level, start, end):
            runs += await self._runs(page.children.get(at, EMPTY), level - 1, low, high)
        return runs

    async def _fold(self, ref: Ref, level: int, start: int, changes: BlockRuns, seq: int) -> Ref:
        end = start + self._layout.span_bytes(level)
        own = changes.within(start, end)
        is_covered = sum(run.size_bytes for run in own) == end - start
        if (is_covered or ref == EMPTY) and all(run.is_hole for run in own):
            return EMPTY
        page = await self.objects.page(EMPTY if is_covered else ref)
        if level == 0:
            runs = [run for run in BlockRuns(page.runs).overlay(own) if not run.is_hole]
            return await self.objects.put_page(seq, MapPage(runs))

        async def fold_child(at: int) -> tuple[int, Ref]:
            return at, await self._fold(page.children.get(at, EMPTY), level - 1, at, changes, seq)

        touched = self._children(level, own[0].start, own[-1].end)
        changed = [at for at, low, high in touched if changes.overlaps(low, high)]
        folded = await each(fold_child, changed) if level == 1 else [await fold_child(at) for at in changed]
        children = {at: child for at, child in (page.children | dict(folded)).items() if child != EMPTY}
        return await self.objects.put_page(seq, MapPage(children=children))

    async def _differences(self, refs: tuple[Ref, Ref], level: int, start: int, end: int) -> AsyncIterator[Range]:
        if refs[0] == refs[1]:
            return
        one, other = [await self.objects.page(ref) for ref in refs]
        if level == 0:
            for found in differing(*(BlockRuns(BlockRuns(page.runs).within(start, end)) for page in (one, other))):
                yield found
            return
        for at, low, high in self._children(level, start, end):
            below = one.children.get(at, EMPTY), other.children.get(at, EMPTY)
            async for found in self._differences(below, level - 1, low, high):
                yield found
