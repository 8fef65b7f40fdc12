"""Runs: ranges of a volume, each with the place where its bytes are. Pure."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import pairwise
from operator import attrgetter
from typing import Final

import msgspec

Range = tuple[int, int]
"""The bytes [start, end) of a volume."""
_START: Final = attrgetter("start")
_END: Final = attrgetter("end")


class BlockRun(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The byte range [start, end) of a volume, together with its data or the location of its data.

    The data is either inline in `content`, or at `offset` in the object `extent`. If both are empty, the range is
    zeros. `stamp` identifies the journal record that wrote the data, and is kept when the data moves to another extent.
    """

    start: int
    end: int
    content: bytes = b""
    extent: str = ""
    offset: int = 0
    stamp: int = 0

    @property
    def size_bytes(self) -> int:
        return self.end - self.start

    @property
    def is_hole(self) -> bool:
        return not self.content and not self.extent

    def cut(self, start: int, end: int) -> "BlockRun":
        """Return the part of this run that lies within the volume's bytes [start, end), which must overlap the run."""
        if start <= self.start and self.end <= end:
            return self
        start, end = max(start, self.start), min(end, self.end)
        skipped = start - self.start
        content = self.content[skipped : skipped + end - start]
        return BlockRun(start, end, content, self.extent, self.offset + skipped if self.extent else 0, self.stamp)


class BlockRuns:
    """A sorted collection of non-overlapping runs (byte ranges of a volume, with their data).

    The runs that are passed to the constructor must already be ascending, and must not overlap.
    """

    def __init__(self, runs: Iterable[BlockRun] = ()) -> None:
        self._runs = list(runs)

    def __iter__(self) -> Iterator[BlockRun]:
        return iter(self._runs)

    def __len__(self) -> int:
        return len(self._runs)

    def overlay(self, runs: Iterable[BlockRun]) -> "BlockRuns":
        """Add runs in place, each replacing the bytes that it overlaps, and return this collection."""
        for run in runs:
            span = self._span(run.start, run.end)
            old = self._runs[span]
            before = [each.cut(each.start, run.start) for each in old[:1] if each.start < run.start]
            after = [each.cut(run.end, each.end) for each in old[-1:] if run.end < each.end]
            self._runs[span] = [*before, run, *after]
        return self

    def within(self, start: int, end: int) -> list[BlockRun]:
        """Return the runs that overlap the bytes [start, end), trimmed to that range."""
        return [run.cut(start, end) for run in self._runs[self._span(start, end)]] if start < end else []

    def overlaps(self, start: int, end: int) -> bool:
        """Return whether any run overlaps the bytes [start, end)."""
        span = self._span(start, end)
        return bool(span.start < span.stop)

    def _span(self, start: int, end: int) -> slice:
        return slice(bisect_right(self._runs, start, key=_END), bisect_left(self._runs, end, key=_START))


def joined(ranges: Iterable[Range]) -> list[Range]:
    """Merge the adjacent ones among ascending ranges. For example, (0, 2), (2, 3), (5, 6) become (0, 3), (5, 6)."""
    merged: list[Range] = []
    for start, end in ranges:
        merged.append((merged.pop()[0] if merged and merged[-1][1] == start else start, end))
    return merged


def alternating(ranges: Iterable[Range], start: int, end: int) -> Iterator[tuple[int, int, bool]]:
    """Split [start, end) into pieces, and yield each piece's start, its end, and whether it is in `ranges`.

    `ranges` must be ascending, and lie within [start, end). For example, [(2, 3)] from 0 to 5 gives (0, 2, False), (2,
    3, True) and (3, 5, False).
    """
    edges = [start, *(edge for each in joined(ranges) for edge in each), end]
    return ((low, high, bool(index % 2)) for index, (low, high) in enumerate(pairwise(edges)) if low < high)


def differing(one: BlockRuns, other: BlockRuns) -> list[Range]:
    """Return the byte ranges that only one collection covers, or that different journal records wrote in each."""
    edges = sorted({edge for run in (*one, *other) for edge in (run.start, run.end)})
    return joined(
        piece
        for piece in pairwise(edges)
        if [run.stamp for run in one.within(*piece)] != [run.stamp for run in other.within(*piece)]
    )
