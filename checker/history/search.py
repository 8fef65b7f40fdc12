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
    """The sequential state machine against which the search tries orders of operations.

    Attributes:
        apply: A function from (state, operation) to the next state, or to `ILLEGAL` if the operation cannot have
            returned its result in that state.
        is_eager: A predicate for operations that can safely be placed as soon as they are legal, such as reads.
    """

    apply: Callable[[Any, Operation], Hashable]
    is_eager: Callable[[Operation], bool]


class Configuration(NamedTuple):
    """A point in the search for a linearization: the machine's state, and the operations placed to reach it.

    Attributes:
        early: The ids of the successful operations that have been placed, but whose return the search has not passed.
        used: The ids of the operations of unknown outcome that have been placed.
    """

    state: Hashable
    early: frozenset[int | str] = frozenset()
    used: frozenset[int | str] = frozenset()


class OverBudget(CannotCheck):
    """The search has exceeded its budget of configurations."""


class Search:
    """A search for an order of operations that respects real time and that a state machine allows.

    Successful operations must be placed, those of unknown outcome may be, and failed ones are ignored. `budget` is the
    maximum number of configurations to try. The attribute `certain` lists the successful operations in order of return;
    an index into it is called a *level*.
    """

    def __init__(self, machine: Machine, operations: Sequence[Operation], budget: int = CONFIGURATIONS_MAX) -> None:
        by_invocation = sorted(operations, key=attrgetter("invoke_us"))
        self.certain = sorted((each for each in by_invocation if each.outcome == "ok"), key=attrgetter("return_us"))
        self._machine = machine
        self._budget = budget
        self._running = list(running(self.certain, by_invocation))
        self._seen = defaultdict[int, dict[tuple[Hashable, frozenset[int | str]], list[frozenset[int | str]]]](dict)
        self._uncertain = defaultdict[str, list[Operation]](list)  # equal requests are interchangeable
        for each in by_invocation:
            if each.outcome == "unknown" and not machine.is_eager(each):
                self._uncertain[repr((each.function, each.key, each.argument))].append(each)

    def run(self, starts: Iterable[Configuration], goal: Operation | None = None) -> int | None:
        """Return None if a linearization exists, or else the index in `certain` of the first unexplained operation.

        Args:
            starts: The configurations from which to search.
            goal: A successful operation after whose return the search stops. With None, the whole history is searched.

        Raises:
            OverBudget: The search tried too many configurations.
        """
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
        """Return the configurations that a failed `run` reached at the return of the operation `certain[level]`.

        A configuration may be omitted if it differs from a listed one only by using more operations of unknown outcome.
        """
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
        """Record configurations as visited, and return (level, configuration) for the new ones.

        Reaching the same state with additional operations of unknown outcome does not count as new.

        Raises:
            OverBudget: The budget of configurations is used up.
        """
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


def running(by_return: Sequence[Operation], by_invocation: Sequence[Operation]) -> Iterator[list[Operation]]:
    """Yield, at the return of each successful operation, those that are in progress, earliest return first."""
    future = [each for each in reversed(by_invocation) if each.outcome == "ok"]
    current: list[Operation] = []
    for due in by_return:
        while future and future[-1].invoke_us <= due.latest_us:
            current.append(future.pop())
        current.sort(key=attrgetter("return_us"))
        yield current
        current = current[1:]
