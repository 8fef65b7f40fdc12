"""Divides the processor time of a search among its targets. Pure.

A part of the time is divided by fixed weights, because coverage does not show all that a target checks. The rest goes
to the targets in proportion to the new coverage that their recent runs have found for each CPU-second.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

FLOOR_SHARE: Final = 0.7
WEIGHTS: Final[Mapping[str, float]] = {
    **{"model": 50, "incidents": 25, "model-cluster": 15, "cache": 6},
    **dict.fromkeys(("cluster", "faults", "lookups", "erasure", "brief-membership"), 3),
}
"""The weights by which FLOOR_SHARE of the time is divided. Any other target has 1.

The sequences and the incidents have most of the weight, because they alone reach most of the server's code. The many
targets with a concurrent load all test the same protocol, so together they count as about one.
"""
FIRST_RUN_S: Final[Mapping[str, float]] = {"store": 0.3, "crash": 10, "bit-rot": 5, "membership": 10}
USUAL_RUN_S: Final = 4.0
"""The expected cost of a target's first run, unless FIRST_RUN_S has it."""
MEMORY: Final = 0.7
"""The factor by which each run of a target reduces the influence of its earlier runs."""


@dataclass
class TargetTotals:
    """The runs of one target so far. If this machine cannot run the target, `error` has the reason."""

    runs: int = 0
    failures: int = 0
    cpu_s: float = 0.0
    coverage: float = 0.0
    recent_cpu_s: float = USUAL_RUN_S
    recent_coverage: float = 0.0
    error: str = ""

    def add(self, cpu_s: float, coverage: float, *, has_failed: bool) -> None:
        """Count a run with the value of its new coverage."""
        self.runs += 1
        self.failures += has_failed
        self.cpu_s += cpu_s
        self.coverage += coverage
        self.recent_cpu_s = MEMORY * self.recent_cpu_s + max(cpu_s, 0.01)
        self.recent_coverage = MEMORY * self.recent_coverage + coverage


def next_target(totals: Mapping[str, TargetTotals], busy: Sequence[str] = ()) -> str | None:
    """Return the target that is furthest below its share even after one more run, or None if none can run.

    `busy` has the target of each run in progress.
    """
    rates = {name: own.recent_coverage / own.recent_cpu_s for name, own in totals.items() if not own.error}
    all_weights, all_rates = sum(WEIGHTS.get(name, 1) for name in rates), sum(rates.values()) or 1

    def due_s(name: str) -> float:
        own = totals[name]
        share = FLOOR_SHARE * WEIGHTS.get(name, 1) / all_weights + (1 - FLOOR_SHARE) * rates[name] / all_rates
        run_s = own.cpu_s / own.runs if own.runs else FIRST_RUN_S.get(name, USUAL_RUN_S)
        return (own.cpu_s + (1 + busy.count(name)) * run_s) / share

    return min(rates, key=due_s, default=None)
