"""The generations of a replica's keys, which show the keys that have changed since a note (spec/cache/Cache.tla). Pure.

A long list is published under the note of its first page, so a note may be needed after any number of changes. Old
changes are therefore not forgotten, but merged with their neighbours. That can only raise the generation of a key
(`Drop` in the spec), which keeps a response out of the index, but never lets an outdated one in.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from heapq import heappop, heappush, nlargest
from itertools import pairwise, takewhile
from typing import Final, Literal, NamedTuple

from impl.protocol.cache import Note
from impl.protocol.key_ranges import KeyRange

Change = Literal["fact", "folder", "suspicion"]
RANGES_MIN: Final = 4
"""The smallest size of the log.

A smaller log would merge all changes into one range. A page of a list is stored in steps, and its first step would
then make the rest of the page look outdated, so that it would never be cached.
"""


class _Logged(NamedTuple):
    generation: int
    origin_id: str
    change: Change
    keys: KeyRange


class Generations:
    """A replica's log of changes, which holds about `ranges_max` ranges.

    The counter `latest` numbers all changes, and a note records its value.
    """

    def __init__(self, ranges_max: int) -> None:
        self._log: list[_Logged] = []
        self._ranges_max = self._merge_at = max(ranges_max, RANGES_MIN)
        self.latest = 0

    def advance(self, origin_id: str, change: Change, ranges: Iterable[KeyRange]) -> None:
        """Record a change of some keys, which raises their generation above that of every note taken so far."""
        for keys in ranges:
            self.latest += 1
            self._log.append(_Logged(self.latest, origin_id, change, keys))
        if len(self._log) > self._merge_at:
            older = len(self._log) - self._ranges_max // 2
            self._log[:older] = _merged(self._log[:older], self._ranges_max // 4)
            self._merge_at = max(self._ranges_max, len(self._log) * 4 // 3)  # Each origin keeps at least one range.

    def since(self, note: Note, origin_id: str, change: Change) -> list[KeyRange]:
        """Return the ranges of an origin with one kind of change since a note that this process has taken.

        Merged changes count as facts, which is the kind that keeps most out of the index.
        """
        later = takewhile(lambda each: each.generation > note.generation, reversed(self._log))
        return [keys for _, origin, kind, keys in later if kind == change and origin == origin_id]


def _merged(log: Sequence[_Logged], ranges_max: int) -> list[_Logged]:
    """Return about `ranges_max` changes, in order, that give no key a lower generation than the log does."""
    by_origin = defaultdict[str, list[_Logged]](list)
    for each in log:
        by_origin[each.origin_id].append(each)
    merged = []
    for origin_id, own in by_origin.items():
        steps = list(_steps(own))
        rises = {at: abs(steps[at][1] - steps[at - 1][1]) for at in range(1, len(steps) - 1)}
        steepest = nlargest(ranges_max * len(own) // len(log), rises, key=rises.__getitem__)
        for first, after in pairwise((0, *sorted(steepest), len(steps) - 1)):
            if generation := max(generation for _, generation in steps[first:after]):
                merged.append(_Logged(generation, origin_id, "fact", KeyRange(steps[first][0], steps[after][0])))
    return sorted(merged, key=lambda each: each.generation)


def _steps(log: Sequence[_Logged]) -> Iterator[tuple[str, int]]:
    """Yield each border of the log's ranges, in order, with the generation of the keys up to the next border."""
    coming = sorted(log, key=lambda each: each.keys.start, reverse=True)
    open_ranges: list[tuple[int, str]] = []
    for border in sorted({border for each in log for border in (each.keys.start, each.keys.stop)}):
        while coming and coming[-1].keys.start <= border:
            begun = coming.pop()
            heappush(open_ranges, (-begun.generation, begun.keys.stop))
        while open_ranges and open_ranges[0][1] <= border:
            heappop(open_ranges)
        yield border, -open_ranges[0][0] if open_ranges else 0
