"""Checks kept runs again with the current spec and checker, or repeats them."""

from dataclasses import dataclass
from pathlib import Path

import msgspec

from checker.progress import Notify
from checker.verdict import Verdict
from tracegen.backends.choice import execute_on
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.runner.checking import Checked, verify
from tracegen.search.shrink.recorded import report_of


@dataclass(frozen=True)
class Judged:
    """A run and its verdict. `was` is the earlier one, "" if there was none."""

    run: str
    was: str
    now: str
    problems: tuple[str, ...] = ()
    why: str = ""

    @property
    def is_same(self) -> bool:
        return self.was in ("", self.now)


def runs_below(paths: list[Path]) -> list[RunPaths]:
    """The run directories at or below these paths. Raises HarnessError if a path has none."""
    found = []
    for path in paths:
        inside = [path] if (path / "run.json").is_file() else sorted(file.parent for file in path.rglob("run.json"))
        if not inside:
            raise HarnessError(f"{path} is not the directory of a run, nor are there any in it")
        found += [RunPaths(run) for run in inside]
    return found


async def judge_again(run_paths: RunPaths) -> Judged:
    """Check a kept run with the current checker."""
    was = _verdict(run_paths)
    checked = await verify(run_paths)
    return Judged(str(run_paths.root), was, checked.verdict.status, why=first_reason(checked))


async def run_again(run_paths: RunPaths, notify: Notify) -> tuple[Judged, RunPaths]:
    """Repeat a run with the same scenario, seed, backend and mutants, in a new directory beside it."""
    report = report_of(run_paths)
    was = _verdict(run_paths) or (await verify(run_paths)).verdict.status
    scenario = scenarios.load(run_paths.scenario)
    again = new_run(run_paths.root.parent, f"{run_paths.root.name}-again")
    await execute_on(report.backend, scenario, report.seed, again, mutants=report.mutants, notify=notify)
    notify("checking")
    checked = await verify(again)
    return Judged(str(again.root), was, checked.verdict.status, why=first_reason(checked)), again


def first_reason(checked: Checked) -> str:
    """The first reason why a run is not accepted, in one line; "" if it is."""
    verdict = checked.verdict
    for each in verdict.anomalies:
        return f"{each.key}: {each.event.id if each.event else each.name}" if each.key else each.explanation
    return next(iter(verdict.reasons), "")


def what_went_wrong(checked: Checked) -> str:
    """The reason why a run failed, in one line; "" if it did not. An inadequate run has not failed."""
    return first_reason(checked) if checked.verdict.status == "refused" else ""


def _verdict(run_paths: RunPaths) -> str:
    """The last verdict; "" if the run was never checked."""
    try:
        return msgspec.json.decode(run_paths.verdict.read_bytes(), type=Verdict).status
    except FileNotFoundError:
        return ""
    except msgspec.MsgspecError as error:
        raise HarnessError(f"{run_paths.verdict} cannot be read: {error}") from error
