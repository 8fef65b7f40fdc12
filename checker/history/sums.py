"""The search for a linearization of an object whose updates add up, such as a counter or a bank.

Levels and configurations are those of search.py. Its depth-first search does not suit sums: almost any operation of
unknown outcome is legal in any state, so it would try all their subsets before it reconsidered an earlier choice. This
search keeps a queue of configurations for each level, and prefers those that are close to the result of a read. If it
is stuck, it first tries other orders of the successful operations at recent levels. Then it also tries operations of
unknown outcome, in sweeps that now and then begin further back. All queues are emptied in the end, so the answer is
exact unless the budget is used up.
"""

import heapq
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from itertools import count
from operator import attrgetter
from typing import Any, Final, NamedTuple

from checker.history.search import ILLEGAL, OverBudget, running
from checker.operations import Operation
from checker.verdict import Anomaly

CONFIGURATIONS_MAX: Final = 1_000_000  # in addition to those for each operation
CONFIGURATIONS_PER_OPERATION: Final = 100
EARLY_COST: Final = 0.25
"""The cost of placing an operation before it is due. Using one of unknown outcome costs 1."""
REPEAT_COST: Final = 3
"""The cost for each earlier configuration that differs only in the operations of unknown outcome that it has used."""
RECENT_LEVELS: Final = 24
RECENT_ROUNDS: Final = 100
_DUE, _RUNNING, _UNKNOWN = range(3)
"""The operations that are tried in a configuration, in three visits."""


class Sum(NamedTuple):
    """An object's state machine.

    Attributes:
        apply: A function from (state, operation) to the next state, or to `ILLEGAL`.
        is_read_only: A predicate for successful operations that never change a known state.
        distance: A function from (state, read) to about the number of updates that lead to the read's result. It may
            return infinity only if no updates can.
    """

    initial: Hashable
    apply: Callable[[Any, Operation], Hashable]
    is_read_only: Callable[[Operation], bool]
    distance: Callable[[Any, Operation], float]


def unexplained(machine: Sum, operations: Sequence[Operation], weaker_model: str) -> Anomaly | None:
    """Return a "not-linearizable" anomaly if no order explains the operations, which are sorted by invocation.

    Raises:
        OverBudget: The search cannot decide. The message offers `weaker_model`, which needs no search.
    """
    search = _Search(machine, operations)
    is_decided = search.run()
    if search.furthest == len(search.certain):
        return None
    stuck = search.certain[search.furthest]
    if not is_decided:
        raise OverBudget(
            f"no order was found that explains {stuck}, but there are too many to try them all; "
            f"use more keys or fewer clients, or the weaker model {weaker_model}"
        )
    reads = [each for each in search.certain if each.function == "read" and each.latest_us < stuck.invoke_us][-1:]
    since_us = reads[0].invoke_us if reads else -math.inf
    between = [
        each
        for each in search.certain
        if each.function != "read" and since_us <= each.latest_us and each.invoke_us <= stuck.latest_us
    ]
    text = f"No order explains {stuck}, whichever operations of unknown outcome took effect."
    return Anomaly("not-linearizable", text, (*reads, *between, stuck))


class _Search:
    def __init__(self, machine: Sum, operations: Sequence[Operation]) -> None:
        self.certain = sorted((each for each in operations if each.outcome == "ok"), key=attrgetter("return_us"))
        self.furthest = 0
        self._machine = machine
        self._budget = CONFIGURATIONS_MAX + CONFIGURATIONS_PER_OPERATION * len(operations)
        levels = {each.id: level for level, each in enumerate(self.certain)}
        self._running = [[levels[each.id] for each in own] for own in running(self.certain, operations)]
        self._requests = [repr((each.function, each.argument, each.result)) for each in self.certain]
        self._read_only = [[each for each in own if machine.is_read_only(self.certain[each])] for own in self._running]
        self._uncertain = [each for each in operations if each.outcome == "unknown" and each.function != "read"]
        self._equal = defaultdict[str, int](int)
        """The interchangeable operations of unknown outcome. A set of them has a bit for each index in `_uncertain`."""
        for at, each in enumerate(self._uncertain):
            self._equal[repr((each.function, each.argument))] |= 1 << at
        self._queues = defaultdict[int, list[Any]](list)
        """A heap of (cost, serial number, visit, state, early, used) for each level that has any."""
        self._deferred = defaultdict[int, list[Any]](list)
        """The queues of the configurations in which only the operations of unknown outcome are left to try."""
        self._top = 0
        """No higher level has a queue."""
        self._seen = defaultdict[Hashable, set[int]](set)
        self._serials = count()

    def run(self) -> bool:
        """Search until `furthest` has passed the last level or nothing is left to try. Return False if over budget."""
        self._add(0, self._machine.initial, frozenset(), 0)
        while (self._queues or self._deferred) and self.furthest < len(self.certain):
            if self._budget < 0:
                return False
            self._advance()
        return True

    def _advance(self) -> None:
        """Search until `furthest` rises, the budget is used up, or nothing is left to try."""
        furthest = self.furthest
        for _ in range(RECENT_ROUNDS):
            recent = [level for level in range(furthest, furthest - RECENT_LEVELS, -1) if level in self._queues]
            for level in recent:
                self._visit(level, self._queues)
                if self.furthest > furthest:
                    return
            if not recent:
                break
        sweeps = count(1)
        while (self._queues or self._deferred) and self.furthest == furthest and self._budget >= 0:
            while self._top not in self._queues and self._top not in self._deferred:
                self._top -= 1
            sweep = next(sweeps)
            level = max(self._top - (sweep & -sweep), -1)  # back by 1, 2, 1, 4, 1, 2, 1, 8, ...
            while (level := level + 1) <= min(self._top, furthest):
                if found := [queues for queues in (self._queues, self._deferred) if level in queues]:
                    self._visit(level, min(found, key=lambda queues: queues[level][0]))

    def _visit(self, level: int, queues: dict[int, list[Any]]) -> None:
        apply = self._machine.apply
        cost, _, stage, state, early, used = heapq.heappop(queues[level])
        if not queues[level]:
            del queues[level]
        if stage == _DUE:
            heapq.heappush(self._queues[level], (cost, -next(self._serials), _RUNNING, state, early, used))
        elif stage == _RUNNING and self._uncertain:
            heapq.heappush(self._deferred[level], (cost + 1, -next(self._serials), _UNKNOWN, state, early, used))
        if stage == _UNKNOWN:
            for unused in filter(None, (equal & ~used for equal in self._equal.values())):
                first = self._uncertain[(bit := unused & -unused).bit_length() - 1]
                if first.invoke_us <= self.certain[level].latest_us and (after := apply(state, first)) is not ILLEGAL:
                    self._add(level, after, early, used | bit)
            return
        waiting = [each for each in reversed(self._running[level]) if each not in early]
        first_of_equal = {self._requests[each]: each for each in waiting}.values()
        for each in [level] if stage == _DUE else first_of_equal:
            if (after := apply(state, self.certain[each])) is not ILLEGAL:
                self._add(level, after, early | {each}, used)

    def _add(self, level: int, state: Hashable, early: frozenset[int], used: int) -> None:
        """Queue a configuration, after placing the operations that leave its state as it is."""
        self._budget -= 1
        certain, (_, apply, _, distance) = self.certain, self._machine
        while level < len(certain):
            waiting = [each for each in self._read_only[level] if each not in early]
            early = early.union([each for each in waiting if apply(state, certain[each]) == state])
            if level not in early:
                break
            level, early = level + 1, early - {level}
        self.furthest = max(self.furthest, level)
        if level == len(certain) or used in (seen := self._seen[level, state, early]):
            return
        seen.add(used)
        reads = (certain[each] for each in waiting if each not in early and certain[each].function == "read")
        distances = [distance(state, each) for each in reads]
        if math.inf not in distances:
            self._top = max(self._top, level)
            cost = used.bit_count() + EARLY_COST * len(early) + REPEAT_COST * (len(seen) - 1)
            cost += sum(distances) / max(len(distances), 1)
            heapq.heappush(self._queues[level], (cost, -next(self._serials), _DUE, state, early, used))
