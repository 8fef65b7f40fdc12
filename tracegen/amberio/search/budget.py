"""The division of a search's processor time among the simulator's targets. This module does no I/O.

A part of the time is divided by fixed weights, because coverage does not show all that a target checks. The rest goes
to the targets in proportion to the new coverage that their recent runs have found for each CPU-second.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

FLOOR_SHARE: Final = 0.7
WEIGHTS: Final[Mapping[str, float]] = {
    **{"model": 50, "incidents": 25, "model-cluster": 15, "cluster:cache": 6},
    **dict.fromkeys(("cluster", "cluster:faults", "cluster:lookups", "cluster:erasure", "cluster:brief-membership"), 3),
}
"""The weights by which FLOOR_SHARE of the time is divided. Any other target has 1.

The sequences and the incidents have most of the weight, because they alone reach most of the server's code. The many
targets with a concurrent load all test the same protocol, so together they count as about one.
"""
FIRST_RUN_S: Final[Mapping[str, float]] = {"store": 0.3, "crash": 10, "bit-rot": 5, "cluster:membership": 10}
USUAL_RUN_S: Final = 4.0
"""The expected CPU time of the first run of a target that `FIRST_RUN_S` does not list."""
MEMORY: Final = 0.7
"""The factor by which each run of a target reduces the influence of its earlier runs."""


@dataclass
class TargetTotals:
    """The totals of one simulator target's runs in a search.

    The `recent_` fields are sums in which older runs count less (`MEMORY`). `error` says why this machine cannot run
    the target, or is "" if it can.
    """

    runs: int = 0
    failures: int = 0
    cpu_s: float = 0.0
    coverage: float = 0.0
    recent_cpu_s: float = USUAL_RUN_S
    recent_coverage: float = 0.0
    error: str = ""

    def add(self, cpu_s: float, coverage: float, *, has_failed: bool) -> None:
        """Add a finished run to the totals. `coverage` is the score of what this run was the first to cover."""
        self.runs += 1
        self.failures += has_failed
        self.cpu_s += cpu_s
        self.coverage += coverage
        self.recent_cpu_s = MEMORY * self.recent_cpu_s + max(cpu_s, 0.01)
        self.recent_coverage = MEMORY * self.recent_coverage + coverage


def next_target(totals: Mapping[str, TargetTotals], busy: Sequence[str] = ()) -> str | None:
    """Return the name of the target to run next, or None if no target can run.

    The choice is the target that would be furthest below its share of the CPU time after one more run.

    Args:
        totals: The totals so far, by target name.
        busy: The target of each run that is still in progress.
    """
    rates = {name: own.recent_coverage / own.recent_cpu_s for name, own in totals.items() if not own.error}
    all_weights, all_rates = sum(WEIGHTS.get(name, 1) for name in rates), sum(rates.values()) or 1

    def due_s(name: str) -> float:
        own = totals[name]
        share = FLOOR_SHARE * WEIGHTS.get(name, 1) / all_weights + (1 - FLOOR_SHARE) * rates[name] / all_rates
        run_s = own.cpu_s / own.runs if own.runs else FIRST_RUN_S.get(name, USUAL_RUN_S)
        return (own.cpu_s + (1 + busy.count(name)) * run_s) / share

    return min(rates, key=due_s, default=None)
