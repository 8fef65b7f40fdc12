"""Runs cases of many targets until a limit is reached, and writes a regression test for each failure.

`budget.py` chooses the target of the next run, and `guidance.py` its case. Each job keeps one process for the whole
search, so the server is imported and TLC is started only once for each job.
"""

import signal
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from math import inf
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from msgspec.structs import replace

from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.search.budget import TargetTotals, next_target
from tracegen.amberio.search.guidance import Guide
from tracegen.amberio.search.regression import shrunk_source, write_test
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.backends.child import ChildDied
from tracegen.core.errors import HarnessError

CALL_S_MAX: Final = 900
"""The time limit for one run, or for shrinking one run, after which its worker process is ended."""

Result = TypeVar("Result")


class Limits(NamedTuple):
    """The limits of a search, which begins no new run once it has reached any of them.

    `seconds` is elapsed time. `cpu_s` is the CPU time of the runs, without the time for shrinking failures.
    """

    seconds: float = inf
    cpu_s: float = inf
    runs: float = inf
    failures: float = inf


class ExploredRun(NamedTuple):
    """The result of one run of a search.

    If the run failed, `test` is the file of its generated regression test. `note` explains that the test was not
    shrunk, and is otherwise "".
    """

    result: RunResult
    test: Path | None = None
    note: str = ""


class Exploration:
    """A coverage-guided search for bugs in several simulator targets, which writes a test for each failure.

    Args:
        targets: The names of the targets.
        first_seed: The seed of the first run of each target.
        runs: The directory below which failing runs are kept.
        tests: An existing directory for the regression tests.
        mutants: The deliberate bugs to apply in every run.
        shrinks: Whether to reduce each failure to a small test.
    """

    def __init__(
        self,
        targets: Sequence[str],
        first_seed: int,
        runs: Path,
        tests: Path,
        mutants: Sequence[str] = (),
        *,
        shrinks: bool = True,
    ) -> None:
        self.totals = {target: TargetTotals() for target in targets}
        self._guide = Guide(first_seed)
        self._shrinks = shrinks
        self._runs = runs
        self._tests = tests
        self._mutants = tuple(mutants)

    def results(self, limits: Limits, jobs: int) -> Iterator[ExploredRun]:
        """Run the search with up to `jobs` parallel runs, and yield each result as its run ends.

        Runs that have begun are finished even if a limit is reached in the meantime.
        """
        end_s = time.monotonic() + limits.seconds
        running: dict[Future[ExploredRun], Case] = {}
        with ThreadPoolExecutor(jobs) as pool:
            while True:
                while len(running) < jobs and time.monotonic() < end_s and self._is_within(limits, len(running)):
                    if (target := next_target(self.totals, [case.target for case in running.values()])) is None:
                        break
                    case = self._guide.next_case(target)
                    running[pool.submit(self._explore, case)] = case
                if not running:
                    return
                for finished in wait(running, return_when=FIRST_COMPLETED).done:
                    yield from self._count(finished, running.pop(finished))

    def _is_within(self, limits: Limits, running: int) -> bool:
        totals = self.totals.values()
        return (
            sum(each.runs for each in totals) + running < limits.runs
            and sum(each.cpu_s for each in totals) < limits.cpu_s
            and sum(each.failures for each in totals) < limits.failures
        )

    def _count(self, finished: Future[ExploredRun], case: Case) -> Iterator[ExploredRun]:
        totals = self.totals[case.target]
        try:
            run = finished.result()
        except HarnessError as error:
            totals.error = str(error)
        else:
            totals.add(run.result.cpu_s, self._guide.report(case, run.result), has_failed=bool(run.result.found))
            yield run

    def _explore(self, case: Case) -> ExploredRun:
        began_s = time.monotonic()
        try:
            result: RunResult = call_with(self._mutants, _with_alarm, run_case, case, self._runs, self._mutants)
        except ChildDied as error:
            finding = f"the run crashed its process, or did not end within {CALL_S_MAX} s: {error}"
            result = replace(RunResult.of([finding]), case=case.name, seed=case.seed, cpu_s=time.monotonic() - began_s)
            return ExploredRun(result, write_test(case, result, self._tests), "it repeats the whole run")
        if not result.found:
            return ExploredRun(result)
        test = write_test(case, result, self._tests)  # now, in case the search is stopped while it shrinks
        if not self._shrinks:
            return ExploredRun(result, test, "it repeats the whole run")
        try:
            source = call_with(self._mutants, _with_alarm, shrunk_source, case, result)
        except Exception as error:  # a bug of the shrinker must not lose the failure, or end the search
            return ExploredRun(result, test, f"it repeats the whole run, because shrinking failed: {error!r}")
        return ExploredRun(
            result, write_test(case, result, self._tests, source), "" if source else "it repeats the whole run"
        )


def _with_alarm(function: Callable[..., Result], *arguments: object) -> Result:
    signal.alarm(CALL_S_MAX)
    try:
        return function(*arguments)
    finally:
        signal.alarm(0)
