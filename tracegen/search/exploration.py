"""Runs consecutive seeds of many targets until the time is up, and writes a regression test for each failure.

The next run always belongs to the target that has had the least time. So all targets get about the same time, although
a seed takes a fraction of a second in some, and half a minute in others.
"""

import signal
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from msgspec.structs import replace

from tracegen.backends.child import ChildDied
from tracegen.core.errors import HarnessError
from tracegen.mutants.process import call_with
from tracegen.search.regression import shrunk_source, write_test
from tracegen.search.seeds import run_case
from tracegen.systems.amberio.targets.case import Case, RunResult
from tracegen.systems.amberio.targets.table import cases_of

CALL_S_MAX: Final = 900
"""A process is ended if one run, or the shrinking of one run, takes longer than this."""

Result = TypeVar("Result")


@dataclass
class TargetTotals:
    """The runs of one target so far. If this machine cannot run the target, `error` has the reason."""

    runs: int = 0
    failures: int = 0
    seconds: float = 0.0
    error: str = ""


class ExploredRun(NamedTuple):
    """A finished run. A failure has the file of its regression `test`, and a `note` if that is not shrunk."""

    result: RunResult
    test: Path | None = None
    note: str = ""


class Exploration:
    """A search that begins with `first_seed` in each target.

    Failing runs are kept below `runs`, and their regression tests are written to the existing directory `tests`.
    """

    def __init__(
        self, targets: Sequence[str], first_seed: int, runs: Path, tests: Path, mutants: Sequence[str] = ()
    ) -> None:
        self.totals = {target: TargetTotals() for target in targets}
        self._next_seeds = dict.fromkeys(targets, first_seed)
        self._runs = runs
        self._tests = tests
        self._mutants = tuple(mutants)

    def results(self, seconds: float, jobs: int) -> Iterator[ExploredRun]:
        """Yield each run as it ends. No run begins after `seconds`, but those that have begun are finished."""
        end_s = time.monotonic() + seconds
        running: dict[Future[ExploredRun], tuple[str, float]] = {}
        with ThreadPoolExecutor(jobs) as pool:
            while True:
                usable = [target for target, totals in self.totals.items() if not totals.error]
                while usable and len(running) < jobs and time.monotonic() < end_s:
                    case = self._next_case(usable, [target for target, _ in running.values()])
                    began_s = time.monotonic()
                    running[pool.submit(self._explore, case)] = case.target, began_s
                if not running:
                    return
                for finished in wait(running, return_when=FIRST_COMPLETED).done:
                    yield from self._count(finished, *running.pop(finished))

    def _next_case(self, usable: Sequence[str], busy: Sequence[str]) -> Case:
        target = min(usable, key=lambda each: (busy.count(each), self.totals[each].seconds))
        seed = self._next_seeds[target]
        self._next_seeds[target] += 1
        scripts = cases_of(target, (), [seed])  # a target with several scripts runs them in turn
        return scripts[seed % len(scripts)]

    def _count(self, finished: Future[ExploredRun], target: str, began_s: float) -> Iterator[ExploredRun]:
        totals = self.totals[target]
        totals.seconds += time.monotonic() - began_s
        try:
            run = finished.result()
        except HarnessError as error:
            totals.error = str(error)
        else:
            totals.runs += 1
            totals.failures += bool(run.result.found)
            yield run

    def _explore(self, case: Case) -> ExploredRun:
        try:
            result: RunResult = call_with(self._mutants, _with_alarm, run_case, case, self._runs, self._mutants)
        except ChildDied as error:
            finding = f"the run crashed its process, or did not end within {CALL_S_MAX} s: {error}"
            result = replace(RunResult.of([finding]), case=case.name, seed=case.seed)
            return ExploredRun(result, write_test(case, result, self._tests), "it repeats the seed")
        if not result.found:
            return ExploredRun(result)
        test = write_test(case, result, self._tests)  # now, in case the search is stopped while it shrinks
        try:
            source = call_with(self._mutants, _with_alarm, shrunk_source, case, result)
        except Exception as error:  # a bug of the shrinker must not lose the failure, or end the search
            return ExploredRun(result, test, f"it repeats the seed, because shrinking failed: {error!r}")
        return ExploredRun(
            result, write_test(case, result, self._tests, source), "" if source else "it repeats the seed"
        )


def _with_alarm(function: Callable[..., Result], *arguments: object) -> Result:
    signal.alarm(CALL_S_MAX)
    try:
        return function(*arguments)
    finally:
        signal.alarm(0)
