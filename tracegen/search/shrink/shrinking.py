"""Shrinks the directory of a failing run to a small scenario that still fails in the same way."""

import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.history.amberio.operations import read_operations
from checker.progress import Notify
from checker.verdict import Verdict
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.report import read_faults, read_report
from tracegen.runner.scenario_file import to_toml
from tracegen.search.shrink import story
from tracegen.search.shrink.attempts import Attempts
from tracegen.search.shrink.passes import renamed, smaller
from tracegen.search.shrink.recorded import recorded
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.amberio.watch.check import check_run

BUDGET_S: Final = 60.0


@dataclass(frozen=True)
class Shrunk:
    """The result of shrinking a run: the small scenario, how it fails, and the size of the original."""

    scenario: AmberioScenario
    mutants: tuple[str, ...]
    verdict: Verdict
    story: tuple[str, ...]
    operations_before: int
    faults_before: int
    runs: int
    seconds: float


def shrink(run_paths: RunPaths, budget_s: float = BUDGET_S, notify: Notify = lambda _: None) -> Shrunk:
    """Shrink the run, in about this time. Raises HarnessError if it does not fail when repeated."""
    began_s = time.monotonic()
    report = read_report(run_paths)
    whole = recorded(run_paths)
    original, _ = check_run(run_paths)
    if not original.anomalies:
        raise HarnessError(f"{run_paths.root}: nothing is wrong with this run; there is nothing to make small")
    with Attempts(report.mutants, budget_s) as attempts:
        notify(f"{len(whole.operations)} operations, done again")
        attempts.aim_at(original, report.seed)
        start = attempts.failing(whole)
        if start is None and attempts.fails_unbroken(whole):
            raise HarnessError(
                f"{run_paths.root}: it fails without {', '.join(report.mutants)}, too; shrink a run without mutants"
            )
        if start is None:
            raise HarnessError(
                f"{run_paths.root}: what it did does not fail when it is done again, operation by operation"
            )
        small = smaller(start, [anomaly.key for anomaly in original.anomalies], attempts)
        small = attempts.failing(renamed(small)) or small
        last = RunPaths(attempts.root / "last")
        verdict = attempts.verdict(small, last)
        story = _story(last, small) if last.run.exists() else []
        return Shrunk(
            scenario=replace(
                small, says=f"Shrunk: {verdict.anomalies[0].explanation}" if verdict.anomalies else small.says
            ),
            mutants=report.mutants,
            verdict=verdict,
            story=tuple(story),
            operations_before=len(whole.operations),
            faults_before=len(whole.faults),
            runs=attempts.runs,
            seconds=round(time.monotonic() - began_s, 1),
        )


def shrunk_to_file(run_paths: RunPaths, budget_s: float = BUDGET_S, notify: Notify = lambda _: None) -> Shrunk:
    """Shrink the run, and write the result into its directory."""
    shrunk = shrink(run_paths, budget_s, notify)
    write(shrunk, run_paths.shrunk)
    return shrunk


def _story(run_paths: RunPaths, scenario: AmberioScenario) -> list[str]:
    history = read_operations(run_paths.history)
    injections = read_faults(run_paths)
    return story.timeline(history, injections, read_report(run_paths).load_from_us, scenario.key_prefix)


def write(shrunk: Shrunk, file: Path) -> None:
    """Write a scenario file that reproduces the failure, with an explanation at the top."""
    small = shrunk.scenario
    command = " ".join(("tracegen run", file.name, "--backend sim", *(f"--mutant {name}" for name in shrunk.mutants)))
    preface = [
        f"Shrunk from {small.name}: of {shrunk.operations_before} operations and {shrunk.faults_before} faults, "
        f"{len(small.operations)} and {len(small.faults)} are left.",
        f"To see it fail: {command}",
        "",
        *shrunk.story,
        "",
        *story.first_findings(shrunk.verdict),
        "",
    ]
    file.write_text(to_toml(small, preface), encoding="utf-8")
