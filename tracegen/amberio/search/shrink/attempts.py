"""Checks by simulation whether a scenario still fails in the same way.

Removing an operation also changes the timing, as all later latencies are drawn again. So a scenario is tried with a few
seeds, and fails if it does with one of them. The seeds are always the same, so the same scenario always gives the same
result.
"""

import shutil
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from checker.verdict import RUN, Verdict, run_check
from checker.verdict.identity import Identity
from tracegen.amberio.cluster.checking import check_run, own_cpu_s
from tracegen.amberio.scenarios.operations import WITH_BODY, Listed
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

CHEAP_OPERATIONS: Final = 60
SEEDS_MAX: Final = 8
SEEDS_IF_COSTLY: Final = 2


class Attempts:
    """A tester that simulates candidate scenarios during shrinking, to see whether they still fail in the same way.

    Use it as a context manager, which removes its temporary directory, and call `aim_at` first. `budget_s` limits the
    CPU time of this process and its TLC, so that the result does not depend on the machine's load.
    """

    def __init__(self, mutants: Sequence[str], budget_s: float) -> None:
        self._mutants = tuple(mutants)
        self._end_s = own_cpu_s() + budget_s
        self.root = Path(tempfile.mkdtemp(prefix="amberio-shrink-"))
        self._same: frozenset[Identity] = frozenset()
        self._must_live = True
        self._seeds: list[int] = []
        self.runs = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        shutil.rmtree(self.root, ignore_errors=True)

    @property
    def is_over(self) -> bool:
        return own_cpu_s() >= self._end_s

    def aim_at(self, verdict: Verdict, seed: int) -> None:
        """Set the failure that candidate scenarios must reproduce, which is any of the findings of `verdict`.

        Candidates are tried with up to `SEEDS_MAX` consecutive seeds, starting with `seed`.
        """
        self._same = frozenset(verdict.findings)
        # the writes that test liveness are useful only if the run itself had the problem
        self._must_live = verdict.refused_by == (RUN,)
        self._seeds = list(range(seed, seed + SEEDS_MAX))

    def try_as_often_as_needed(self, scenario: AmberioScenario) -> None:
        """Measure how many seeds make a scenario fail, and adapt the number of seeds for later candidates.

        The more reliably the scenario fails, the fewer seeds are used. If it fails with all of them, one is enough. A
        scenario with more than `CHEAP_OPERATIONS` operations is not measured.
        """
        if len(scenario.operations) > CHEAP_OPERATIONS:
            return
        seeds = range(scenario.seed, scenario.seed + SEEDS_MAX)
        failing = [seed for seed in seeds if self._fails(replace(scenario, seed=seed))]
        enough = 1 if len(failing) == SEEDS_MAX else min(SEEDS_MAX, 2 * SEEDS_MAX // max(1, len(failing)))
        self._seeds = [*failing, *(seed for seed in seeds if seed not in failing)][:enough]

    def verdict(
        self, scenario: AmberioScenario, run_paths: RunPaths | None = None, *, unmutated: bool = False
    ) -> Verdict:
        """Simulate a scenario with its own seed, check the run and return the verdict.

        If `run_paths` is given, the run is kept there, and is the same run that `tracegen run` would make. Other runs
        are temporary, and omit the final writes that test liveness unless the failure needs them. If `unmutated` is
        true, the mutants are left out. A `HarnessError` is returned as a failure in the verdict.
        """
        used = run_paths or RunPaths(self.root / "run")
        shutil.rmtree(used.root, ignore_errors=True)
        self.runs += 1
        from tracegen.amberio.targets.simulator import (
            simulate,  # imports the server, which the command line does not need
        )

        try:
            mutants = () if unmutated else self._mutants
            simulate(scenario, scenario.seed, used, mutants=mutants, must_live=self._must_live or run_paths is not None)
            return check_run(used)[0]
        except HarnessError as error:
            return Verdict(checks=[run_check([str(error)])])

    def failing(self, scenario: AmberioScenario) -> AmberioScenario | None:
        """Return the scenario with a seed that reproduces the failure, or None if no seed does or the time is up.

        If there are mutants, the run must also pass without them, because shrinking may produce a cluster that no
        server could keep correct.
        """
        if not scenario.operations or not _can_be_written(scenario.operations):
            return None
        are_few = len(scenario.operations) <= CHEAP_OPERATIONS
        seeds = self._seeds if are_few else self._seeds[:SEEDS_IF_COSTLY]
        for seed in sorted(seeds, key=lambda seed: seed != scenario.seed):
            if self.is_over:
                return None
            tried = replace(scenario, seed=seed)
            if self._fails(tried) and not self.fails_unmutated(tried):
                return tried
        return None

    def fails_unmutated(self, scenario: AmberioScenario) -> bool:
        """Return whether a scenario fails when the mutants are left out. The result is false if there are none."""
        return bool(self._mutants and self.verdict(scenario, unmutated=True).anomalies)

    def _fails(self, scenario: AmberioScenario) -> bool:
        return not self._same.isdisjoint(self.verdict(scenario).findings)


def _can_be_written(operations: Sequence[Listed]) -> bool:
    """Return whether a scenario file can express the operations: each replayed put must follow its original."""
    sent: set[tuple[str, int]] = set()
    for each in operations:
        if each.kind == "put_replay" and (each.client, each.again) not in sent:
            return False
        if each.kind in WITH_BODY:
            sent.add((each.client, each.op))
    return True
