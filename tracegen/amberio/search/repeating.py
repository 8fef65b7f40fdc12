"""The rule for every test that the search writes: it stays only if pytest, in a new process, shows its finding.

The new process has the search's mutants, but neither the probes for coverage nor any state from earlier runs.
"""

import os
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterable, Sequence, Set
from importlib.util import find_spec
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from checker.verdict.identity import Identity
from tracegen.amberio.cluster.checking import FailedRun
from tracegen.amberio.mutants.process import first_line
from tracegen.amberio.targets.case import RunResult
from tracegen.backends.child import Child, ChildDied
from tracegen.core.errors import HarnessError

CALL_S_MAX: Final = 900
"""The time limit for one run, one test or one way of shrinking, after which its process is ended."""

Result = TypeVar("Result")


class Failure(NamedTuple):
    """How pytest has ended for a file. `findings` is empty unless a test in it has been run and has failed."""

    file: Path
    findings: frozenset[Identity]
    message: str


class NotRepeated(HarnessError):
    """No test shows the finding, so none was written."""


def write_failing(sources: Iterable[str], wanted: Set[Identity], file: Path, mutants: Sequence[str]) -> Failure:
    """Write the first source that fails with all the `wanted` findings under pytest, and return that failure.

    If `file` exists, a number is added to its name. No file is left if this function raises or is interrupted.

    Raises:
        NotRepeated: No source fails in that way. The message says what happened instead.
    """
    if not find_spec("pytest"):
        raise NotRepeated("a test cannot be tried, because pytest is missing; pip install pytest")
    names = (file.with_stem(f"{file.stem}_{number}") if number > 1 else file for number in count(1))
    new, instead = next(each for each in names if not each.exists()), "there is no test to try"
    for source in sources:
        is_repeated = False
        try:
            new.write_text(source, encoding="utf-8")
            failure = run_pytest(new, mutants)
            if is_repeated := failure.findings >= wanted:
                return failure
        finally:
            if not is_repeated:
                new.unlink(missing_ok=True)
        others = "; ".join(sorted(map(str, failure.findings)))
        instead = f"the test fails with {others}" if others else failure.message
    raise NotRepeated(f"the finding does not recur in a new process: {instead}")


def run_pytest(file: Path, mutants: Sequence[str]) -> Failure:
    """Run pytest on a file in a new process with these mutants, and return how it has ended."""
    # The test keeps its run below the working directory, so it gets another one.
    child = Child(first_line([str(Path(each).resolve()) if Path(each).is_file() else each for each in mutants]))
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        try:
            return Failure(file, *child.call(with_alarm, _pytest, file.resolve(), scratch))
        except ChildDied as death:
            return Failure(file, frozenset(crashed(death).verdict.findings), str(death))
        except BaseException:
            child.send_signal(signal.SIGKILL)
            raise
        finally:
            child.end()


def crashed(death: ChildDied) -> RunResult:
    """Return the result of a run or a test whose process has died."""
    return RunResult.of([f"the run crashed its process, or did not end within {CALL_S_MAX} s: {death}"])


def with_alarm(function: Callable[..., Result], *arguments: object) -> Result:
    """Return the result of a call, or end this process if the call takes longer than `CALL_S_MAX`."""
    signal.alarm(CALL_S_MAX)
    try:
        return function(*arguments)
    finally:
        signal.alarm(0)


def _pytest(file: Path, scratch: str) -> tuple[frozenset[Identity], str]:
    import pytest  # only the extra `dev` installs it

    errors: list[BaseException] = []

    class Observer:
        def pytest_runtest_makereport(self, call: pytest.CallInfo[Any]) -> None:
            if call.when == "call" and call.excinfo:
                errors.append(call.excinfo.value)

    os.chdir(scratch)
    os.environ.pop("PYTEST_ADDOPTS", None)  # with -n, the test would run in a process without the mutants
    sys.dont_write_bytecode = True
    with open(os.devnull, "w") as nowhere:
        for stream in (sys.stdout, sys.stderr):
            os.dup2(nowhere.fileno(), stream.fileno())
    # pytest would import the modules whose assertions it rewrites by itself, without the mutants' changes.
    code = pytest.main([str(file), "--assert=plain", "--tb=no", "-p", "no:cacheprovider"], [Observer()])
    if not errors:
        return frozenset(), f"pytest ends with exit code {int(code)}" if code else "the test passes"
    if isinstance(error := errors[0], FailedRun):
        return error.findings, str(error)
    # `run_case` reports an unexpected exception in this form
    return frozenset(RunResult.of(["".join(traceback.format_exception(error))]).verdict.findings), str(error)
