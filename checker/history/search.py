"""The search for a linearization: an order of operations that respects real time and that a state machine allows.

It is depth-first, remembers where it has been, and places each operation as late as possible (Wing and Gong, JPDC 17,
1993; Lowe, Testing for Linearizability, CCPE 29, 2017). Level n is the moment at which the n-th "ok" operation returns:
to leave that level, the search must have placed it. The problem is NP-complete, so the search has a budget.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

from checker.errors import CannotCheck
from checker.operations import Operation

CONFIGURATIONS_MAX: Final = 3_000_000  # bounds memory
ILLEGAL: Final = object()


class Machine(NamedTuple):
    """`apply` gives the state after an operation, or ILLEGAL if it cannot have returned its result in that state.

    `is_eager` is true of operations that lose nothing by being placed as soon as they are legal, such as reads.
    """

    apply: Callable[[Any, Operation], Hashable]
    is_eager: Callable[[Operation], bool]


class Configuration(NamedTuple):
    """A state, the ids of the "ok" operations placed before their level, and those of the "unknown" ones placed."""

    state: Hashable
    early: frozenset[int | str] = frozenset()
    used: frozenset[int | str] = frozenset()


class OverBudget(CannotCheck):
    """The search has exceeded its budget of configurations."""


class Search:
    """One search. `certain` are the "ok" operations in the order of their return, one for each level."""

    def __init__(self, machine: Machine, operations: Sequence[Operation], budget: int = CONFIGURATIONS_MAX) -> None:
        by_invocation = sorted(operations, key=attrgetter("invoke_us"))
        self.certain = sorted((each for each in operations if each.outcome == "ok"), key=attrgetter("return_us", "id"))
        self._machine = machine
        self._budget = budget
        self._running = list(_running(self.certain, by_invocation))
        self._seen = defaultdict[int, dict[tuple[Hashable, frozenset[int | str]], list[frozenset[int | str]]]](dict)
        self._uncertain = defaultdict[str, list[Operation]](list)  # equal requests are interchangeable
        for each in by_invocation:
            if each.outcome == "unknown" and not machine.is_eager(each):
                self._uncertain[repr((each.function, each.key, each.argument))].append(each)

    def run(self, starts: Iterable[Configuration], goal: Operation | None = None) -> int | None:
        """None if some order gets past `goal`, or to the end; else the level that none leaves. Raises OverBudget."""
        end = len(self.certain) if goal is None else self.certain.index(goal) + 1
        stack = [iter(self._unseen(0, starts))]
        while stack:
            step = next(stack[-1], None)
            if step is None:
                stack.pop()
            elif step[0] == end:
                return None
            else:
                stack.append(self._successors(*step))
        return max(self._seen)

    def configurations(self, level: int) -> list[Configuration]:
        """After a failed run: the configurations of a level, except some that one of these dominates."""
        return [Configuration(*place, used) for place, every in self._seen[level].items() for used in every]

    def _successors(self, level: int, at: Configuration) -> Iterator[tuple[int, Configuration]]:
        (state, early, used), due, apply = at, self.certain[level], self._machine.apply
        if due.id in early:
            yield from self._unseen(level + 1, [Configuration(state, early - {due.id}, used)])
            return
        waiting = [each for each in self._running[level] if each.id not in early]
        for each in filter(self._machine.is_eager, waiting):
            if (after := apply(state, each)) is not ILLEGAL:
                yield from self._unseen(level, [Configuration(after, early | {each.id}, used)])
                return
        for each in waiting:
            if (after := apply(state, each)) is not ILLEGAL:
                yield from self._unseen(level, [Configuration(after, early | {each.id}, used)])
        yield from self._unseen(level, self._after_uncertain(at, due.latest_us))

    def _after_uncertain(self, at: Configuration, now_us: float) -> Iterator[Configuration]:
        for equal in self._uncertain.values():
            if equal[0].invoke_us > now_us:
                return
            after = self._machine.apply(at.state, equal[0])
            if after is not ILLEGAL and after != at.state:
                unused = next((each for each in equal if each.id not in at.used), None)
                if unused and unused.invoke_us <= now_us:
                    yield Configuration(after, at.early, at.used | {unused.id})

    def _unseen(self, level: int, found: Iterable[Configuration]) -> list[tuple[int, Configuration]]:
        """The new ones. Reaching the same state with more "unknown" operations used does not count as new."""
        unseen = []
        for each in found:
            self._budget -= 1
            if self._budget < 0:
                raise OverBudget("there are too many orders to try; use more keys, or fewer clients for each")
            earlier = self._seen[level].setdefault((each.state, each.early), [])
            if not any(map(each.used.issuperset, earlier)):
                earlier.append(each.used)
                unseen.append((level, each))
        return unseen


def _running(by_return: Sequence[Operation], by_invocation: Sequence[Operation]) -> Iterator[list[Operation]]:
    """For each level, the "ok" operations in progress, the most urgent first."""
    future = [each for each in reversed(by_invocation) if each.outcome == "ok"]
    running: list[Operation] = []
    for due in by_return:
        while future and future[-1].invoke_us <= due.latest_us:
            running.append(future.pop())
        running.sort(key=attrgetter("return_us", "id"))
        yield running
        running = running[1:]
