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
    """The bytes [start, end): they are `content`, or at `offset` in `extent`; with neither, they are zeros.

    `stamp` identifies the journal record that wrote them, and stays when they are moved to another extent.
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
        """The part of the run that lies in a range, which must overlap it."""
        if start <= self.start and self.end <= end:
            return self
        start, end = max(start, self.start), min(end, self.end)
        skipped = start - self.start
        content = self.content[skipped : skipped + end - start]
        return BlockRun(start, end, content, self.extent, self.offset + skipped if self.extent else 0, self.stamp)


class BlockRuns:
    """Runs in ascending order, of which no two overlap; that must be true of those that it starts with."""

    def __init__(self, runs: Iterable[BlockRun] = ()) -> None:
        self._runs = list(runs)

    def __iter__(self) -> Iterator[BlockRun]:
        return iter(self._runs)

    def __len__(self) -> int:
        return len(self._runs)

    def overlay(self, runs: Iterable[BlockRun]) -> "BlockRuns":
        """Add runs, each of which replaces whatever it overlaps. Returns this object."""
        for run in runs:
            span = self._span(run.start, run.end)
            old = self._runs[span]
            before = [each.cut(each.start, run.start) for each in old[:1] if each.start < run.start]
            after = [each.cut(run.end, each.end) for each in old[-1:] if run.end < each.end]
            self._runs[span] = [*before, run, *after]
        return self

    def within(self, start: int, end: int) -> list[BlockRun]:
        """The runs of a range, cut to it."""
        return [run.cut(start, end) for run in self._runs[self._span(start, end)]] if start < end else []

    def overlaps(self, start: int, end: int) -> bool:
        """Is there a run in this range?"""
        span = self._span(start, end)
        return bool(span.start < span.stop)

    def _span(self, start: int, end: int) -> slice:
        return slice(bisect_right(self._runs, start, key=_END), bisect_left(self._runs, end, key=_START))


def joined(ranges: Iterable[Range]) -> list[Range]:
    """Ascending ranges, with neighbours merged."""
    merged: list[Range] = []
    for start, end in ranges:
        merged.append((merged.pop()[0] if merged and merged[-1][1] == start else start, end))
    return merged


def alternating(ranges: Iterable[Range], start: int, end: int) -> Iterator[tuple[int, int, bool]]:
    """All of [start, end) in pieces, each with whether it is among the ascending `ranges`, which lie within it."""
    edges = [start, *(edge for each in joined(ranges) for edge in each), end]
    return ((low, high, bool(index % 2)) for index, (low, high) in enumerate(pairwise(edges)) if low < high)


def differing(one: BlockRuns, other: BlockRuns) -> list[Range]:
    """The ranges that were not written by the same record in both."""
    edges = sorted({edge for run in (*one, *other) for edge in (run.start, run.end)})
    return joined(
        piece
        for piece in pairwise(edges)
        if [run.stamp for run in one.within(*piece)] != [run.stamp for run in other.within(*piece)]
    )
