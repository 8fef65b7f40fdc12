"""Checks kept runs again with the current spec and checker, or repeats them."""

import re
import shlex
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.run.provenance.choice import require_this_release
from checker.run.run_file import RunFile, require_known_formats
from checker.support.progress import Notify
from checker.verdict import Verdict, read_verdict
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.core.scenario import Scenario
from tracegen.core.system import System
from tracegen.runner.checking import check, save, verify
from tracegen.runner.report import read_report
from tracegen.runner.run import run, suite_of
from tracegen.systems.loading import DEFAULT, load, scenario_for, system_named_in


@dataclass(frozen=True)
class ReplayResult:
    """The outcome of checking or running a saved run again.

    `run` is the run's directory. `was` is the status of the earlier verdict, or "" if there was none, and `now` is the
    new status. `why` is the first reason why the run is not accepted now, or "".
    """

    run: str
    was: str
    now: str
    problems: tuple[str, ...] = ()
    why: str = ""

    @property
    def is_same(self) -> bool:
        return self.was in ("", self.now)


class _RecordedMutants(msgspec.Struct):
    mutants: tuple[str, ...] = ()


def runs_below(paths: list[Path]) -> list[RunPaths]:
    """Return the run directories, which are those with a `run.json`, at or below these paths.

    Raises:
        HarnessError: A path contains no run.
        Incompatible: A run has a newer format.
    """
    found = []
    for path in paths:
        inside = [path] if (path / "run.json").is_file() else sorted(file.parent for file in path.rglob("run.json"))
        if not inside:
            raise HarnessError(f"{path} is not the directory of a run, nor are there any in it")
        found += [RunPaths(run) for run in inside if run.parent not in inside]  # release 1.0 put a run.json in RUN/spec
    for run_paths in found:
        require_known_formats(run_paths.root)
    return found


def system_of(run_paths: RunPaths, name: str | None = None, options: Mapping[str, str] | None = None) -> System:
    """Load the system plug-in for a saved run.

    Plug-ins and their options can execute code, so they are never taken from the run's own files. Unless the run used
    Amberio without options, the user must name the plug-in in `name` and repeat the recorded `options`.
    Values that the plug-in itself lists in `variable_options` need not be repeated.
    A run of Amberio gets its recorded mutants, so call `require_trusted` first.

    Raises:
        HarnessError: The plug-in is not named, or the options differ. The message shows the flags to give.
    """
    if name and run_paths.scenario.exists():
        declared, recorded = load(name, options).variable_options, system_named_in(run_paths.scenario)[1]
        options = {key: value for key, value in recorded.items() if value in declared.get(key, ())} | dict(
            options or {}
        )
    _require_named(run_paths, name, options)
    if name or options:
        return load(name or DEFAULT, options)
    return load(DEFAULT, {"mutant": "\n".join(read_report(run_paths).mutants)})


def require_trusted(run_paths: RunPaths, files: Sequence[str]) -> None:
    """Check that each mutant of a saved run is built in, or is one of the `files` that the user has named.

    A mutant's file is code, and the run may come from an untrusted source.

    Raises:
        HarnessError: The run names another mutant, or its `run.json` cannot be read.
        Incompatible: The run has a newer format.
    """
    require_known_formats(run_paths.root)
    try:
        mutants = msgspec.json.decode(run_paths.run.read_bytes(), type=_RecordedMutants).mutants
    except (OSError, msgspec.MsgspecError) as error:
        raise HarnessError(f"{run_paths.root} is not the directory of a run: {error}") from error
    for name in mutants:
        if name not in files and name not in load(DEFAULT).builtin_mutants():
            raise HarnessError(
                f"{run_paths.run} names a mutant's file, which is code; "
                f"if you trust it, add --mutant {shlex.quote(name)}"
            )


async def check_again(run_paths: RunPaths, system: System | None = None) -> ReplayResult:
    """Check a saved run with the current checker and specs, and return its earlier and its new status.

    `system` is the run's plug-in. It may be None for a run of Amberio, or for a run that names its manifest.

    Raises:
        Incompatible: Another release of Amberio wrote the run's traces.
    """
    if system is None or system.name == DEFAULT:
        require_this_release(run_paths.root)
    was = _verdict(run_paths)
    if system is None and (RunFile.read(run_paths.root).manifest or not run_paths.scenario.exists()):
        with tempfile.TemporaryDirectory() as unused:  # the checker itself would keep a worse verdict
            verdict = await verify(run_paths, f"--out={unused}")
        save(verdict, run_paths, has_verdict=bool(was))
    else:
        if system is None:
            _require_named(run_paths, None, None)
            system = load(DEFAULT)  # without the run's mutants, which nobody has vouched for
        verdict = await check(suite_of(system, scenario_of(system, run_paths)).checkers, run_paths, system.options)
    return ReplayResult(str(run_paths.root), was, verdict.status, why=first_reason(verdict))


async def run_again(run_paths: RunPaths, notify: Notify, system: System | None = None) -> tuple[ReplayResult, RunPaths]:
    """Repeat a saved run with the same scenario, seed, backend and mutants, in a new directory next to it.

    Returns:
        The statuses of the original and the new run, and the paths of the new run.
    """
    system, backend = system or system_of(run_paths), read_report(run_paths).backend
    was = _verdict(run_paths) or (await check_again(run_paths, system)).now
    again = new_run(run_paths.root.parent, f"{run_paths.root.name}-again")
    verdict = await run(system, scenario_of(system, run_paths), again, backend=backend, notify=notify)
    return ReplayResult(str(again.root), was, verdict.status, why=first_reason(verdict)), again


def scenario_of(system: System, run_paths: RunPaths) -> Scenario:
    """Load the scenario of a saved run.

    Raises:
        HarnessError: The scenario is invalid, or names a model's file, which would execute untrusted code.
    """
    scenario = scenario_for(system, run_paths.scenario)
    if not re.fullmatch(r"[\w:-]*", scenario.clients.model):
        raise HarnessError(
            f"{run_paths.scenario} names a model's file, which is code; if you trust it, `tracegen run` it"
        )
    return scenario


def first_reason(verdict: Verdict) -> str:
    """Return the first reason why a run is not accepted, in one line, or "" if the run is accepted."""
    for each in verdict.anomalies:
        return f"{each.key}: {each.event.id if each.event else each.name}" if each.key else each.explanation
    return next(iter(verdict.reasons), "")


def _require_named(run_paths: RunPaths, name: str | None, options: Mapping[str, str] | None) -> None:
    """Raise `HarnessError` unless the user has named the plug-in of a saved run, and repeated its options."""
    named, recorded = system_named_in(run_paths.scenario) if run_paths.scenario.exists() else (DEFAULT, {})
    given = {key: redacted(value, options or {}) for key, value in (options or {}).items()}
    if (name is None and named != DEFAULT) or given != recorded:
        words = shlex.join([f"--system={named}", *(f"--set={key}={value}" for key, value in recorded.items())])
        raise HarnessError(f"{run_paths.root} was run with a plug-in, which is code; if you trust it, give {words}")


def _verdict(run_paths: RunPaths) -> str:
    """Return the status of a run's saved verdict as if no finding were known, or "" if the run was never checked."""
    if not run_paths.verdict.exists():
        return ""
    try:
        verdict = read_verdict(run_paths.verdict)
    except CannotCheck as error:
        raise HarnessError(f"{run_paths.verdict} cannot be read: {error.__cause__ or error}") from error
    return "refused" if verdict.known else verdict.status
