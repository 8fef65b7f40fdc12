"""Counts the results of a seed search, and summarises them."""

import time
from collections import Counter, defaultdict
from typing import Final

import msgspec
from rich.table import Table

from checker.verdict import TRACE, Anomaly, Check, Verdict
from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.search.coverage import actions, describe, never_reached
from tracegen.amberio.targets.case import RunResult

LINES_A_FAILURE: Final = 3
BLOCK_SEEDS: Final = 100
RANGES_MAX: Final = 8
SELDOM_SHARE: Final = 0.05
"""The fraction of runs that must take a spec action for the action not to be reported as seldom taken."""


class SearchTally:
    """The totals of a search over many seeds: runs, failures, injected faults and coverage of the spec.

    `adequate` counts the runs that exercised enough to count as evidence. `checked` counts the runs whose traces TLC
    has accepted or refused.
    """

    def __init__(self) -> None:
        self.runs = 0
        self.adequate = 0
        self.counts: Counter[str] = Counter()
        self.failing: list[RunResult] = []
        self.checked = 0
        self.reached: set[Reached] = set()
        self._blocks: defaultdict[int, Counter[str]] = defaultdict(Counter)
        """The number of runs that took each action, for each block of seeds. The key "" counts all runs."""
        self._injected: Counter[str] = Counter()
        self._effective: Counter[str] = Counter()
        self._began_s = time.monotonic()

    def add(self, result: RunResult) -> None:
        self.runs += 1
        self.adequate += result.is_adequate
        self.checked += result.verdict.check(TRACE).status != "unchecked"
        self.counts.update(result.counts)
        self.reached |= result.reached
        self._blocks[result.seed // BLOCK_SEEDS].update({"", *(action for action, *_ in result.reached)})
        self._injected.update(result.injected)
        self._effective.update(result.effective)
        if result.found:
            self.failing.append(result)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began_s

    @property
    def runs_a_minute(self) -> float:
        return 60 * self.runs / self.seconds if self.runs else 0.0

    def table(self) -> Table:
        """Return a table of how often each kind of fault was injected, and how often a probe saw it take effect."""
        table = Table(box=None, pad_edge=False)
        for title in ("fault", "injected", "effective"):
            table.add_column(title, justify="left" if title == "fault" else "right")
        for nemesis in sorted(self._injected):
            table.add_row(nemesis, f"{self._injected[nemesis]:,}", f"{self._effective[nemesis]:,}")
        return table

    def runs_with_actions(self) -> dict[str, Counter[str]]:
        """Return the number of runs that took each spec action, by range of seeds, such as "0..99".

        In each counter, the key "" holds the number of all runs in the range.
        """
        blocks = sorted(self._blocks)
        width = -(-len(blocks) // RANGES_MAX) or 1
        found: dict[str, Counter[str]] = {}
        for at in range(0, len(blocks), width):
            own = blocks[at : at + width]
            name = f"{own[0] * BLOCK_SEEDS}..{(own[-1] + 1) * BLOCK_SEEDS - 1}"
            found[name] = sum((self._blocks[block] for block in own), Counter())
        return found

    def seldom(self) -> Table:
        """Return a table of the spec actions that few runs took, or that no run took in some range of seeds."""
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
        """Return the summary's lines for runs, counters, TLC, coverage and failures, omitting those without data."""
        never = ", ".join(self.never_reached) or "none of its branches"
        totals = {
            "runs": f"{self.runs:,} in {self.seconds:.0f} s, {self.runs_a_minute:,.0f} a minute; "
            f"{self.adequate:,} adequate",
            "counted": ", ".join(f"{count:,} {name}" for name, count in self.counts.most_common()),
            "TLC": f"{self.checked:,} runs checked" if self.checked else "",
            "reached": f"{len(self.reached):,} ways into actions of the spec; never {never}" if self.reached else "",
            "failures": f"{len(self.failing):,}",
        }
        return [f"{name:12}{text}" for name, text in totals.items() if text]

    @property
    def never_reached(self) -> list[str]:
        """The actions and branches of the spec that no run has reached, although clients could cause them."""
        return [describe(branch) for branch in never_reached(self.reached)]

    def as_dict(self) -> dict[str, object]:
        """Return all totals and the results of the failing runs, for output as JSON."""
        return {
            "runs": self.runs,
            "adequate": self.adequate,
            "counts": self.counts,
            "seconds": round(self.seconds, 1),
            "runs_a_minute": round(self.runs_a_minute),
            "faults": {
                name: {"injected": self._injected[name], "effective": self._effective[name]} for name in self._injected
            },
            "tlc": {"checked": self.checked},
            "reached": {"tuples": len(self.reached), "never": self.never_reached, "runs": self.runs_with_actions()},
            "failures": [
                msgspec.structs.replace(result, reached=frozenset(), errors=frozenset()) for result in self.failing
            ],
        }

    def verdict(self, *, is_mutated: bool) -> Verdict:
        """Return the verdict on the whole search, which normally requires that no run has failed.

        If `is_mutated` is true, the server had a deliberate bug, so at least one run must have failed instead. A crash
        of the harness never counts as catching the bug.
        """
        crashes = [f"{result.case}: {result.headline}" for result in self.failing if result.is_crash]
        found = [Anomaly("failure", f"{each.case}: {each.headline}") for each in self.failing if not each.is_crash]
        if is_mutated:
            found = [] if found or crashes else [Anomaly("escaped", "no run has caught the mutant")]
        return Verdict(run="sim", checks=[Check("simulations", found, crashes, observations=self.runs)])


def failure_lines(result: RunResult) -> list[str]:
    """Return lines that describe a failed run: its case, the failed checks, its directory and its first findings."""
    texts = [line for text in result.found[:LINES_A_FAILURE] for line in text.strip().splitlines()[-6:]]
    where = f"; kept in {result.kept}" if result.kept else ""
    return [f"{result.case} FAILS ({', '.join(result.by)}){where}"] + [f"    {text}" for text in texts]
