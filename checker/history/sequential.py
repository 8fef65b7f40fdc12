"""Models that are given as a state machine for one client. Concurrent histories must be linearizable against it."""

import math
from abc import abstractmethod
from collections.abc import Hashable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from checker.history.model import Model
from checker.history.search import ILLEGAL, Configuration, Machine, OverBudget, Search
from checker.operations import Operation, brief
from checker.verdict import Anomaly
from checker.verdict.scope import counted

WITNESS_LEVELS: Final = 24  # how many operations a witness reaches back
SHRINK_BUDGET: Final = 10_000  # configurations, for each attempt to drop an operation from a witness
RESULTS_SHOWN_MAX: Final = 5


class SequentialModel(Model):
    """The base class of models that check linearizability against a sequential state machine.

    A subclass sets `initial`, the state in which each key begins, and implements `step`. States must be immutable and
    hashable. `check` then searches for an order of the operations that respects real time and explains every result,
    and reports "not-linearizable" if there is none. The search is exponential in the number of concurrent and unknown
    operations on a key. docs/verify/histories.md has an example.
    """

    initial: Hashable = None
    uses_times = True

    @abstractmethod
    def step(self, state: Any, function: str, argument: Any) -> tuple[Hashable, object]:
        """Apply one operation to a state, and return (next state, result that the client must get).

        The result is a JSON value, or `...` if any result is allowed. The method must be deterministic and free of side
        effects, because the search calls it many times for each operation.
        """

    def is_read_only(self, operation: Operation) -> bool:
        """Return whether the operation, with its recorded outcome and result, certainly leaves the state unchanged.

        Overriding this only speeds up the search. The default, False, is always safe.
        """
        return False

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        search = Search(Machine(self._apply, self.is_read_only), operations)
        level = search.run([Configuration(self.initial)])
        if level is None:
            return
        stuck = search.certain[level]
        states = {each.state for each in search.configurations(level)}
        possible = sorted({brief(self.step(state, stuck.function, stuck.argument)[1]) for state in states})
        given = (
            f"After any order of the first {counted(level - WITNESS_LEVELS, 'operation')}, no"
            if level > WITNESS_LEVELS
            else "No"
        )
        yield Anomaly(
            "not-linearizable",
            f"{given} order explains {stuck}. It could have returned {' or '.join(possible[:RESULTS_SHOWN_MAX])}.",
            self._witness(operations, search, level) if self.needs_witness else (stuck,),
        )

    def _apply(self, state: Hashable, operation: Operation) -> Hashable:
        after, result = self.step(state, operation.function, operation.argument)
        return after if operation.outcome == "unknown" or result is ... or result == operation.result else ILLEGAL

    def _witness(self, operations: Sequence[Operation], failed: Search, level: int) -> tuple[Operation, ...]:
        """Return a few recent operations that no order explains, even if the other recent outcomes were unknown.

        Operations are weakened to "unknown" and not deleted, because deleting one could create an anomaly that the
        system never showed.
        """
        stuck, cut = failed.certain[level], max(level - WITNESS_LEVELS, 0)
        starts = failed.configurations(cut) if cut else [Configuration(self.initial)]
        certain_us = failed.certain[cut].latest_us if cut else -math.inf
        recent = [each for each in failed.certain[cut:] if each.invoke_us <= stuck.latest_us]
        kept = {each.id: each for each in operations if each.outcome == "unknown"} | {each.id: each for each in recent}
        candidates = [each for each in recent if each is not stuck and each.invoke_us > certain_us]
        machine = Machine(self._apply, self.is_read_only)
        for candidate in sorted(candidates, key=self.is_read_only, reverse=True):
            weaker = kept | {candidate.id: replace(candidate, outcome="unknown")}
            with suppress(OverBudget):
                if Search(machine, list(weaker.values()), SHRINK_BUDGET).run(starts, stuck) is not None:
                    kept = weaker
        return (*(each for each in candidates if kept[each.id] is each), stuck)
