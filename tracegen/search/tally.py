"""Counts the results of a seed search, has TLC check a sample of them, and summarises both."""

import asyncio
import time
from collections import Counter, defaultdict
from pathlib import Path
from typing import Final

import msgspec
from rich.table import Table

from checker.verdict import Anomaly, Check, Verdict
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify
from tracegen.search.coverage import actions, describe, never_reached
from tracegen.systems.amberio.targets.case import RunResult
from tracegen.systems.amberio.watch.reached import Reached

LINES_A_FAILURE: Final = 3
BLOCK_SEEDS: Final = 100
RANGES_MAX: Final = 8
SELDOM_SHARE: Final = 0.05
"""Actions that occur in a smaller share of the runs are listed with the seeds where they did."""


class SearchTally:
    """Counts results, and TLC's verdicts on some of them."""

    def __init__(self) -> None:
        self.runs = 0
        self.adequate = 0
        self.counts: Counter[str] = Counter()
        self.failing: list[RunResult] = []
        self.checked = 0
        self.disagreements: list[str] = []
        self.unchecked: list[str] = []
        self.reached: set[Reached] = set()
        self._blocks: defaultdict[int, Counter[str]] = defaultdict(Counter)
        """For each block of seeds, the number of runs that took each action; under "" the number of all runs."""
        self._injected: Counter[str] = Counter()
        self._effective: Counter[str] = Counter()
        self._began_s = time.monotonic()

    def add(self, result: RunResult) -> None:
        self.runs += 1
        self.adequate += result.is_adequate
        self.counts.update(result.counts)
        self.reached |= result.reached
        self._blocks[result.seed // BLOCK_SEEDS].update({"", *(action for action, *_ in result.reached)})
        self._injected.update(result.injected)
        self._effective.update(result.effective)
        if result.found:
            self.failing.append(result)

    def compare_with_tlc(self, result: RunResult) -> bool:
        """Have TLC check a kept run. Returns whether it agrees with the simulator's own checks."""
        try:
            verdict = asyncio.run(verify(RunPaths(Path(result.kept))))
        except HarnessError as error:
            self.unchecked.append(f"{result.case}: {error}")
            return False
        if verdict.status == "unchecked" and not result.found:
            self.unchecked.append(f"{result.case}: {'; '.join(verdict.reasons)}")
            return False
        self.checked += 1
        own = "refused" if result.found else "accepted"
        if verdict.status == own or (verdict.status == "unchecked" and not result.is_adequate):
            return True
        self.disagreements.append(f"{result.case}: {own} by the simulator, {verdict.status} by TLC; see {result.kept}")
        return False

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began_s

    @property
    def runs_a_minute(self) -> float:
        return 60 * self.runs / self.seconds if self.runs else 0.0

    def table(self) -> Table:
        """For each kind of fault, how often it was injected, and how often a probe saw it take effect."""
        table = Table(box=None, pad_edge=False)
        for title in ("fault", "injected", "effective"):
            table.add_column(title, justify="left" if title == "fault" else "right")
        for nemesis in sorted(self._injected):
            table.add_row(nemesis, f"{self._injected[nemesis]:,}", f"{self._effective[nemesis]:,}")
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
        """The totals, one line each, as far as the target has them."""
        exceptions = f"{len(self.disagreements)} disagree, {len(self.unchecked)} without a verdict"
        never = ", ".join(self.never_reached) or "none of its branches"
        totals = {
            "runs": f"{self.runs:,} in {self.seconds:.0f} s, {self.runs_a_minute:,.0f} a minute; "
            f"{self.adequate:,} adequate",
            "counted": ", ".join(f"{count:,} {name}" for name, count in self.counts.most_common()),
            "TLC": f"{self.checked:,} runs checked, {exceptions}" if self.checked or self.unchecked else "",
            "reached": f"{len(self.reached):,} ways into actions of the spec; never {never}" if self.reached else "",
            "failures": f"{len(self.failing):,}",
        }
        return [f"{name:12}{text}" for name, text in totals.items() if text]

    @property
    def never_reached(self) -> list[str]:
        """Actions and branches of the spec that no run has reached, although clients could cause them."""
        return [describe(branch) for branch in never_reached(self.reached)]

    def as_dict(self) -> dict[str, object]:
        """Everything, for machines."""
        return {
            "runs": self.runs,
            "adequate": self.adequate,
            "counts": self.counts,
            "seconds": round(self.seconds, 1),
            "runs_a_minute": round(self.runs_a_minute),
            "faults": {
                name: {"injected": self._injected[name], "effective": self._effective[name]} for name in self._injected
            },
            "tlc": {"checked": self.checked, "disagreements": self.disagreements, "unchecked": self.unchecked},
            "reached": {"tuples": len(self.reached), "never": self.never_reached, "runs": self.runs_with_actions()},
            "failures": [msgspec.structs.replace(result, reached=frozenset()) for result in self.failing],
        }

    def verdict(self, *, is_mutated: bool) -> Verdict:
        """The verdict on the whole search. With mutants, some run must have failed; without, none."""
        crashes = [f"{result.case}: {result.headline}" for result in self.failing if result.is_crash]
        found = [Anomaly("failure", f"{each.case}: {each.headline}") for each in self.failing if not each.is_crash]
        if is_mutated:
            found = [] if found or crashes or self.unchecked else [Anomaly("escaped", "no run has caught the mutant")]
        disagreements = [Anomaly("disagreement", line) for line in self.disagreements]
        runs = Check("simulations", found, crashes, observations=self.runs)
        return Verdict(run="sim", checks=[runs, Check("TLC", disagreements, self.unchecked, observations=self.checked)])


def failure_lines(result: RunResult) -> list[str]:
    """A failing seed, in a few lines."""
    texts = [line for text in result.found[:LINES_A_FAILURE] for line in text.strip().splitlines()[-6:]]
    where = f"; kept in {result.kept}" if result.kept else ""
    return [f"{result.case} FAILS ({', '.join(result.by)}){where}"] + [f"    {text}" for text in texts]
