"""The orders in which the events of a timed log may have happened.

Each event took effect at some moment of an interval. It may be replayed once every event that ended before it began has
been, and so have its causes and the earlier lines of its node. Events are numbered by their ends, so the first one that
is still missing is also the next to expire. Only the events that overlap that moment can come before it.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from statistics import median_low
from typing import Final, NamedTuple

from checker.trace.clocks import Instant

NEVER: Final = math.inf
"""The end of an event whose outcome is unknown. It may take effect at any later time, or not at all."""
NEAR_MIN: Final = 16


class Window(NamedTuple):
    """The freedom of one event in a sequence. Distances count events.

    Attributes:
        early: The number of events before which this one may come.
        after: The distances to those among them that it must follow nevertheless.
        near: The number of following events among which some may come before this one.
        far: The first and last position, from 1, of each further run of events that may do so.
    """

    early: int = 0
    after: tuple[int, ...] = ()
    near: int = 0
    far: tuple[tuple[int, int], ...] = ()


@dataclass(frozen=True, slots=True)
class Intervals:
    """The interval of each event of a run, by its index. No event begins or ends before one that it must follow.

    Attributes:
        order: All events by their ends. This is the clock's order, which is tried first.
        ranks: The position of each event in `order`.
        before: The events of the same key that an event must follow although their intervals overlap.
        is_open: Whether the events of any key have more than one order.
        delayed: The events whose times contradict their causes, or the earlier lines of their node.
    """

    starts: Sequence[Instant]
    ends: Sequence[Instant]
    order: Sequence[int]
    ranks: Sequence[int]
    before: Sequence[Sequence[int]]
    is_open: bool
    delayed: Sequence[int]

    def pending(self, indices: Sequence[int]) -> int:
        """Return the number of events at the end of a sequence that need not take effect."""
        return next((count for count, index in enumerate(reversed(indices)) if self.ends[index] != NEVER), len(indices))

    def idle_if_unchanged(self, indices: Sequence[int]) -> int:
        """Return the number of `pending` events if none must follow another, so that each matters only by its step."""
        pending = set(indices[len(indices) - self.pending(indices) :])
        return len(pending) if all(pending.isdisjoint(self.before[index]) for index in pending) else 0

    def rivals(self, indices: Sequence[int], place: int) -> list[int]:
        """Return the positions of the later events of a sequence that may come before the one at `place`."""
        following, rivals = {indices[place]}, []
        for other in self.open_after(indices, place + 1):
            if following.isdisjoint(self.before[indices[other]]):
                rivals.append(other)
            else:
                following.add(indices[other])
        return rivals

    def open_after(self, indices: Sequence[int], count: int) -> list[int]:
        """Return the positions of those events of a sequence that may come before one of its first `count`."""
        end = self.ends[indices[count - 1]]
        return [place for place in range(count, len(indices)) if self.starts[indices[place]] <= end]

    def may_swap(self, first: int, second: int) -> bool:
        """Return whether two events that are neighbours in the clock's order may also come the other way round."""
        return self.starts[second] <= self.ends[first] and first not in self.before[second]

    def windows(self, indices: Sequence[int], initial: int = 0) -> list[Window]:
        """Return the window of each event of a sequence, whose `initial` first events are not steps.

        If the sequence was rearranged on purpose, the times stay in their places, and only the contents move.
        """
        slots = [*indices[:initial], *sorted(indices[initial:], key=self.ranks.__getitem__)]
        ends, places = [self.ends[index] for index in slots], {index: place for place, index in enumerate(slots)}
        opens, after = list(range(initial)), [tuple[int, ...]()] * initial
        for place in range(initial, len(slots)):
            first = bisect_left(ends, self.starts[slots[place]], initial, place)
            earlier = list(self._places_before(slots[place], places)) if first < place else []
            for other in earlier:
                first = max(first, opens[other] if opens[other] < other else other + 1)
            opens.append(first)
            after.append(tuple([place - other for other in earlier if other >= first]))
        return _windows(opens, after)

    def _places_before(self, index: int, places: dict[int, int]) -> Iterator[int]:
        waiting, seen = list(self.before[index]), set[int]()
        while waiting:
            if (other := waiting.pop()) in places:
                yield places[other]
            elif other not in seen and self.ends[other] >= self.starts[index]:  # it was dropped on purpose
                seen.add(other)
                waiting += self.before[other]


def narrowed(
    starts: list[Instant],
    ends: list[Instant],
    before: Sequence[Sequence[int]],
    causal: Sequence[int],
    keys: Sequence[int],
    own: Sequence[Sequence[int]] | None,
) -> Intervals:
    """Return the intervals that remain if each event follows those `before` it. `starts` and `ends` are changed.

    If an event ends before one that it must follow has begun, the clock is wrong, and the event is delayed.

    Args:
        causal: All events, each after those that it must follow.
        keys: The number of each event's key, which is negative if it has none.
        own: `Intervals.before`, or None if it must be derived by following `before` through other keys.
    """
    delayed = []
    for index in causal:
        for other in before[index]:
            starts[index] = max(starts[index], starts[other])
        if ends[index] < starts[index]:
            delayed.append(index)
            ends[index] = max(starts[other] if ends[other] == NEVER else ends[other] for other in before[index])
    for index in reversed(causal):
        for other in before[index]:
            ends[other] = min(ends[other], ends[index])
    order = sorted(causal, key=ends.__getitem__)
    own = own or _within_keys(starts, ends, before, order, keys)
    ranks, last, is_open = [0] * len(order), dict[int, int](), False
    for rank, index in enumerate(order):
        ranks[index], key = rank, keys[index]
        if key >= 0:
            overlaps = key in last and ends[last[key]] >= starts[index]
            is_open |= ends[index] == NEVER or (overlaps and last[key] not in own[index])
            last[key] = index
    return Intervals(starts, ends, order, ranks, own, is_open, delayed)


def _within_keys(
    starts: Sequence[Instant],
    ends: Sequence[Instant],
    before: Sequence[Sequence[int]],
    order: Sequence[int],
    keys: Sequence[int],
) -> list[Sequence[int]]:
    own: list[Sequence[int]] = [()] * len(order)
    passed: list[Sequence[int]] = [()] * len(order)  # the latest ancestors of each key, which may be the event itself
    for index in order:
        key, start = keys[index], starts[index]
        live = {each for other in before[index] for each in passed[other] if ends[each] >= start}
        own[index] = [each for each in live if keys[each] == key]
        passed[index] = [*(each for each in live if keys[each] != key), index] if key >= 0 else list(live)
    return own


def _windows(opens: Sequence[int], after: Sequence[tuple[int, ...]]) -> list[Window]:
    """Return the windows, given the first position at which each event may be taken.

    The few events that are much longer than the others are listed, so that they do not make TLC scan all between.
    """
    near_max = NEAR_MIN + 4 * median_low([place - first for place, first in enumerate(opens)] or [0])
    latest, beginning = list(range(len(opens))), defaultdict[int, list[int]](list)
    for place, first in enumerate(opens):
        if place - first > near_max:
            beginning[first].append(place)
        else:
            latest[first] = max(latest[first], place)
    windows, long, far = [], set[int](), tuple[tuple[int, int], ...]()
    edges = set[int]()  # each position that is in `long` although the previous one is not, or the reverse
    for place, reach in enumerate(accumulate(latest, max)):
        if changed := [*beginning.get(place, ()), *([place] if place in long else [])]:
            for each in changed:
                long ^= {each}
                edges ^= {each, each + 1}
            bounds = sorted(edges)
            far = tuple((first + 1, past) for first, past in zip(bounds[::2], bounds[1::2], strict=True))
        windows.append(Window(place - opens[place], after[place], reach - place, far))
    return windows
