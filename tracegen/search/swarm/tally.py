"""Counts the results of a swarm while it runs, and prints them as tables."""

import time
from collections import Counter, defaultdict
from typing import Final

import msgspec
from rich.table import Table

from tracegen.core.fault_spec import NEMESES
from tracegen.search.guide.coverage import actions, describe, never_reached
from tracegen.search.swarm.trial import Outcome
from tracegen.systems.amberio.watch.reached import Reached

LINES_A_FAILURE: Final = 3
BLOCK_SEEDS: Final = 100
RANGES_MAX: Final = 8
SELDOM_SHARE: Final = 0.05
"""Actions that occur in a smaller share of the runs are listed with the seeds where they did."""


class Tally:
    """Counts outcomes, and TLC's verdicts on some of them."""

    def __init__(self) -> None:
        self.runs = 0
        self.adequate = 0
        self.operations = 0
        self.events = 0
        self.failing: list[Outcome] = []
        self.judged = 0
        self.disagreements: list[str] = []
        self.unjudged: list[str] = []
        self.reached: set[Reached] = set()
        self._blocks: defaultdict[int, Counter[str]] = defaultdict(Counter)
        """For each block of seeds, the number of runs that took each action; under "" the number of all runs."""
        self._faults: Counter[str] = Counter()
        self._bit: Counter[str] = Counter()
        self._began_s = time.monotonic()

    def add(self, outcome: Outcome) -> None:
        self.runs += 1
        self.adequate += outcome.is_adequate
        self.operations += outcome.operations
        self.events += outcome.events
        self.reached |= outcome.reached
        self._blocks[outcome.seed // BLOCK_SEEDS].update({"", *(action for action, *_ in outcome.reached)})
        self._faults.update(outcome.faults)
        self._bit.update(outcome.bit)
        if outcome.found:
            self.failing.append(outcome)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began_s

    @property
    def runs_a_minute(self) -> float:
        return 60 * self.runs / self.seconds if self.runs else 0.0

    def table(self) -> Table:
        """For each kind of fault, how often it struck, and how often a probe saw it take effect."""
        table = Table(box=None, pad_edge=False)
        for title in ("fault", "struck", "bit"):
            table.add_column(title, justify="left" if title == "fault" else "right")
        for nemesis in NEMESES:
            if self._faults[nemesis]:
                table.add_row(nemesis, f"{self._faults[nemesis]:,}", f"{self._bit[nemesis]:,}")
        return table

    def runs_with_actions(self) -> dict[str, Counter[str]]:
        """For each range of seeds, how many runs took each action of the spec; under "" the number of all runs."""
        blocks = sorted(self._blocks)
        width = -(-len(blocks) // RANGES_MAX) or 1
        found: dict[str, Counter[str]] = {}
        for at in range(0, len(blocks), width):
            own = blocks[at : at + width]
            name = f"{own[0] * BLOCK_SEEDS}..{(own[-1] + 1) * BLOCK_SEEDS - 1}"
            found[name] = sum((self._blocks[block] for block in own), Counter())
        return found

    def seldom(self) -> Table:
        """The actions that few runs took, or none in some range of seeds."""
        ranges = self.runs_with_actions()
        table = Table(box=None, pad_edge=False)
        table.add_column("seldom taken")
        for name in ranges:
            table.add_column(name, justify="right")
        for action in actions():
            counts = [own[action] for own in ranges.values()]
            if min(counts, default=0) == 0 or sum(counts) < SELDOM_SHARE * self.runs:
                table.add_row(
                    action, *(f"{count:,} of {own['']:,}" for count, own in zip(counts, ranges.values(), strict=True))
                )
        return table

    def lines(self) -> list[str]:
        """The totals, one line each."""
        return [
            f"runs        {self.runs:,} in {self.seconds:.0f} s, {self.runs_a_minute:,.0f} a minute; "
            f"{self.adequate:,} with every fault seen to bite",
            f"operations  {self.operations:,}; {self.events:,} events",
            f"TLC         {self.judged:,} runs judged, {len(self.disagreements)} otherwise than in the loop"
            f"{f'; {len(self.unjudged)} without a verdict' if self.unjudged else ''}",
            f"reached     {len(self.reached):,} ways into actions of the spec; never {_listed(self.never_reached)}",
            f"failures    {len(self.failing):,}",
        ]

    @property
    def never_reached(self) -> list[str]:
        """Actions and branches of the spec that no run has reached, although clients could cause them."""
        return [describe(branch) for branch in never_reached(self.reached)]

    def as_dict(self) -> dict[str, object]:
        """Everything, for machines."""
        return {
            "runs": self.runs,
            "adequate": self.adequate,
            "operations": self.operations,
            "events": self.events,
            "seconds": round(self.seconds, 1),
            "runs_a_minute": round(self.runs_a_minute),
            "faults": {name: {"struck": self._faults[name], "bit": self._bit[name]} for name in self._faults},
            "tlc": {"judged": self.judged, "disagreements": self.disagreements, "unjudged": self.unjudged},
            "reached": {"tuples": len(self.reached), "never": self.never_reached, "runs": self.runs_with_actions()},
            "failures": [msgspec.structs.replace(outcome, reached=frozenset()) for outcome in self.failing],
        }


def _listed(names: list[str]) -> str:
    return ", ".join(names) or "none of its branches"


def failure_lines(outcome: Outcome) -> list[str]:
    """A failing seed, in a few lines."""
    texts = [line for text in outcome.found[:LINES_A_FAILURE] for line in text.strip().splitlines()[-6:]]
    where = f"; kept in {outcome.kept}" if outcome.kept else ""
    return [f"seed {outcome.seed} FAILS, says the {' and the '.join(outcome.by) or 'harness'}{where}"] + [
        f"    {text}" for text in texts
    ]
