"""The strategy of `tracegen sim`: a sweep over a given list of cases, each at its full size and replayed by TLC."""

import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from checker.verdict import Verdict, run_check
from checker.verdict.identity import Identity
from checker.verdict.scope import counted
from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.mutants.process import mutants_here
from tracegen.amberio.search.coverage import features
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.search.simulated import SimulatorStrategy
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import find_target
from tracegen.core.errors import HarnessError
from tracegen.search.strategy import Outcome, ShrunkTest, Summary
from tracegen.search.workers import Job

SHRUNK_MAX: Final = 3
"""The maximum number of runs that a sweep shrinks. `tracegen shrink` can shrink any other."""
RARE_SHARE: Final = 0.05
"""An action of the spec is reported as rare if a smaller fraction of the runs took it."""


class Sweep(SimulatorStrategy):
    """A search that runs each of the given cases once.

    Args:
        keeps_all: Whether to keep the runs that pass, provided that they exercised enough to count as evidence.
        ranks: Whether to fill `covered`, which takes memory for each run.

    Attributes:
        covered: The coverage `features` of each seed whose run has passed.

    Raises:
        HarnessError: Two different cases have the same name, so that they would share a directory.
    """

    keeps = True

    def __init__(
        self, cases: Sequence[Case], mutants: Sequence[str] = (), *, keeps_all: bool = False, ranks: bool = False
    ) -> None:
        super().__init__(mutants)
        self.cases = {case.name: case for case in cases}
        if clashes := [case for case in cases if case != self.cases[case.name]]:
            raise HarnessError(f"two scenarios would be kept as {clashes[0].name}; give their files different names")
        self.covered: dict[int, frozenset[Reached]] = {}
        self._keeps_all, self._ranks = keeps_all, ranks
        self._with_directory: set[str] = set()
        self._runs = 0
        self._counts, self._injected, self._runs_with_action = Counter[str](), Counter[str](), Counter[str]()

    @property
    def cases_left(self) -> int:
        """The number of cases that have no outcome yet."""
        return len(self.cases) - self._runs

    def drawn_jobs(self) -> Iterator[Job[RunResult]]:
        return (Job(name, partial(_run, case, self._keeps_all)) for name, case in self.cases.items())

    def outcome(self, name: str, result: RunResult | HarnessError) -> Outcome:
        case = self.cases[name]
        if isinstance(result, HarnessError):
            raise result  # this machine cannot run the target, or has killed a worker; neither is a finding
        self._count(case, result)
        if result.is_crash:  # a bug of the harness is no finding about the server, and does not catch a mutant
            return Outcome(name, Verdict(checks=[run_check((), [result.headline, *result.found])]), cpu_s=result.cpu_s)
        self.remember(case, result)
        return Outcome(name, result.verdict, result.effective, result.cpu_s, may_be_inadequate=True)

    def has_left(self, run: Path) -> bool:
        return run.name in self._with_directory  # any other directory of that name is from an earlier sweep

    def shrinking(self, run: Path, identity: Identity, test: Path) -> Job[ShrunkTest] | None:
        return super().shrinking(run, identity, test) if len(self._shrunk) < SHRUNK_MAX else None

    def shrink_command(self, run: Path, identity: Identity) -> str:
        is_shrinkable = find_target(self.cases[run.name].target).generator and self.has_left(run)
        return shlex.join(("tracegen", "shrink", str(run))) if is_shrinkable else ""

    def finish(self) -> Summary:
        rows = {
            "counted": dict(self._counts.most_common()),
            "faults injected": dict(sorted(self._injected.items())),
            "runs with a rare action": {
                action: runs
                for action, runs in sorted(self._runs_with_action.items())
                if runs < RARE_SHARE * self._runs
            },
        }
        gaps = [f"{counted(self.cases_left, 'run')} not made"] if self.cases_left else []
        return Summary({name: {**row} for name, row in rows.items() if any(row.values())}, gaps)

    def _count(self, case: Case, result: RunResult) -> None:
        self._runs += 1
        self._counts.update(result.counts)
        self._injected.update(result.injected)
        self._runs_with_action.update({action for action, *_ in result.reached})
        if result.kept:
            self._with_directory.add(case.name)
        if self._ranks and not result.found:
            self.covered[case.seed] = features(result.reached, result.effective)


def _run(case: Case, keep: bool, runs: Path) -> RunResult:
    return run_case(case, runs, mutants_here(), keep=keep)
