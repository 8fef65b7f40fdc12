"""What all searches in the simulator share: each finding becomes a pytest module, which is then shrunk."""

from abc import ABC
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from checker.verdict.identity import Identity
from tracegen.amberio.mutants.process import first_line, mutants_here
from tracegen.amberio.search.regression import file_name, shrunk_tests, whole_tests
from tracegen.amberio.search.repeating import Failure, NotRepeated, crashed, with_alarm, write_failing
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.backends.child import ChildDied
from tracegen.core.errors import HarnessError
from tracegen.search.strategy import ShrunkTest, Strategy
from tracegen.search.workers import Job

CRASHED_RUN_S: Final = 4.0
"""The processor time that is counted for a run whose process has died."""


class SimulatorStrategy(Strategy, ABC):
    """A strategy whose jobs are cases of the simulator's targets. A subclass chooses the cases.

    Args:
        mutants: The names or files of the deliberate bugs that every run and every trial of a test has.
    """

    shrinks = True

    def __init__(self, mutants: Sequence[str]) -> None:
        self.first = first_line(mutants)
        self._mutants = mutants
        self._failed: dict[str, tuple[Case, RunResult]] = {}
        self._tests: dict[str, Failure] = {}
        self._shrunk: set[str] = set()

    def write_test(self, run: Path, identity: Identity, directory: Path) -> Path:
        test = self._tests.get(run.name)
        if not test or identity not in test.findings:  # the findings of a run share a test if it shows them
            case, result = self._failed[run.name]
            sources = whole_tests(case, replace(result, kept=str(run)))
            test = self._tests[run.name] = write_failing(
                sources, {identity}, directory / file_name(case), self._mutants
            )
        return test.file

    def shrinking(self, run: Path, identity: Identity, test: Path) -> Job[ShrunkTest] | None:
        if run.name in self._shrunk:  # shrinking takes minutes, so it aims only at a run's first finding
            return None
        self._shrunk.add(run.name)
        return Job(run.name, partial(_shrink, *self._failed[run.name], identity, test))

    def remember(self, case: Case, result: RunResult) -> None:
        """Keep what `write_test` needs of a run. A subclass calls this for each outcome."""
        if result.found:
            self._failed[case.name] = case, result

    def result_of_death(self, case: Case, death: ChildDied) -> RunResult:
        """Return the result of a case whose process has died. It is not shrunk, since the shrinker would die too."""
        self._shrunk.add(case.name)
        return replace(crashed(death), case=case.name, seed=case.seed, cpu_s=CRASHED_RUN_S)


def _shrink(case: Case, result: RunResult, finding: Identity, whole: Path, runs: Path) -> ShrunkTest:
    result = replace(result, kept=result.kept and str(runs / case.name))  # it may have run on another machine
    sources = iter(partial(with_alarm, next, shrunk_tests(case, result, finding), ""), "")
    try:
        test = write_failing(sources, {finding}, whole.with_stem(f"{whole.stem}_shrunk"), mutants_here())
    except NotRepeated:
        return ShrunkTest(whole, {finding}, "the test repeats the whole run")
    except Exception as error:  # a bug of the shrinker must not lose the finding
        raise HarnessError(repr(error)) from None
    return ShrunkTest(test.file, test.findings, "the test is shrunk")
