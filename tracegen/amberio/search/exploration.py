"""The search of Amberio in the simulator, which runs cases of many targets and writes a pytest module for each finding.

`budget.py` chooses the target of the next run, and `guidance.py` its case.
"""

import signal
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from msgspec.structs import replace

from checker.identity import Identity
from checker.verdict import Verdict, run_check
from tracegen.amberio.mutants.process import first_line, mutants_here
from tracegen.amberio.search.budget import USUAL_RUN_S, TargetTotals, next_target
from tracegen.amberio.search.crossing import CrossedScenarios, DrawnRotations
from tracegen.amberio.search.guidance import Guide
from tracegen.amberio.search.regression import shrunk_source, write_test
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import TARGETS, find_target
from tracegen.backends.child import ChildDied
from tracegen.core.errors import HarnessError
from tracegen.core.system import System
from tracegen.search.strategy import Outcome, SearchSpace, Strategy
from tracegen.search.workers import Job

CALL_S_MAX: Final = 900
"""The time limit for one run, or for shrinking one run, after which its worker process is ended."""

Result = TypeVar("Result")


def strategy_for(system: System, space: SearchSpace) -> Strategy:
    """Return Amberio's strategy for a search: the simulator, unless the options ask for real nodes."""
    if space.sets_rotation or system.name != "amberio":
        return DrawnRotations(system, space)
    return Exploration(space) if space.backend in (None, "sim") else CrossedScenarios(system, space)


class Exploration(Strategy):
    """A coverage-guided choice of cases from several simulator targets.

    The constructor raises `HarnessError` if a target does not exist, or if an option does not apply.
    """

    shrinks = True

    def __init__(self, space: SearchSpace) -> None:
        if space.known or space.options.keys() - {"mutant"}:
            raise HarnessError("--known and --set do not apply to Amberio's simulator; use --backend process")
        mutants = space.options.get("mutant", "").splitlines()
        for name in space.targets:
            find_target(name)
        self.first = first_line(mutants)
        self._totals = {target: TargetTotals() for target in space.targets or TARGETS}
        self._guide = Guide(space.seed)
        self._running: dict[str, Case] = {}
        self._failed: dict[str, tuple[Case, RunResult]] = {}
        self._shrunk: set[str] = set()

    def drawn_jobs(self) -> Iterator[Job[RunResult]]:
        while target := next_target(self._totals, [case.target for case in self._running.values()]):
            case = self._guide.next_case(target)
            self._running[case.name] = case
            yield Job(case.name, partial(_run, case))

    def outcome(self, name: str, result: RunResult | HarnessError) -> Outcome:
        case = self._running.pop(name)
        totals = self._totals[case.target]
        if isinstance(result, ChildDied):
            finding = f"the run crashed its process, or did not end within {CALL_S_MAX} s: {result}"
            result = replace(RunResult.of([finding]), case=name, seed=case.seed, cpu_s=USUAL_RUN_S)
            self._shrunk.add(name)  # the shrinker would crash or hang, too
        elif isinstance(result, HarnessError):
            totals.error = f"{case.target} could not be run: {result}"
            return Outcome(name, Verdict(checks=[run_check((), [totals.error])]))
        totals.add(result.cpu_s, self._guide.report(case, result), has_failed=bool(result.found))
        if result.found:
            self._failed[name] = case, result
        return Outcome(name, result.verdict, result.effective, result.cpu_s, may_be_inadequate=True)

    def write_test(self, run: Path, identity: Identity, directory: Path) -> Path:
        return write_test(*self._failed[run.name], directory)

    def shrinking(self, run: Path, identity: Identity, test: Path) -> Job[str] | None:
        if run.name in self._shrunk:  # all findings of a run share one test
            return None
        self._shrunk.add(run.name)
        return Job(run.name, partial(_shrink, *self._failed[run.name], test.parent))

    def details(self) -> dict[str, dict[str, float]]:
        return {
            name: {"runs": own.runs, "failures": own.failures, "CPU-seconds": own.cpu_s, "new coverage": own.coverage}
            for name, own in self._totals.items()
        }


def _run(case: Case, runs: Path) -> RunResult:
    return _with_alarm(run_case, case, runs, mutants_here())


def _shrink(case: Case, result: RunResult, tests: Path, runs: Path) -> str:
    result = replace(result, kept=result.kept and str(runs / case.name))  # it may have run on another machine
    try:
        source = _with_alarm(shrunk_source, case, result)
    except Exception as error:  # a bug of the shrinker must not lose the finding
        raise HarnessError(repr(error)) from None
    write_test(case, result, tests, source)
    return "the test is shrunk" if source else "the test repeats the whole run"


def _with_alarm(function: Callable[..., Result], *arguments: object) -> Result:
    signal.alarm(CALL_S_MAX)
    try:
        return function(*arguments)
    finally:
        signal.alarm(0)
