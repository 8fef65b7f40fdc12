"""Shrinks a failing run of any system by running it again on real nodes. `schedule.py` has the search."""

import shlex
import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.support.progress import Notify
from checker.support.untrusted import replace_file, require_regular_files
from checker.verdict import Verdict, read_verdict
from checker.verdict.identity import Identity
from tracegen.core.calling import run_interruptibly
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.core.scenario import DURATION_S_MAX, Scenario
from tracegen.core.system import System
from tracegen.runner.report import read_report
from tracegen.runner.run import run
from tracegen.runner.scenario_file import parse_scenario, read_toml, relative_to, to_toml
from tracegen.search.replay import check_again, scenario_of
from tracegen.search.shrink.schedule import Reduction, planned, reduce_schedule, timed

BUDGET_S: Final = 600.0
TRIES: Final = 5


@dataclass(frozen=True)
class Rerun:
    """The result of shrinking a failing run by repeating it on real nodes.

    Attributes:
        before: The original scenario, with the faults that took effect.
        identity: The finding that the shrunk scenario still shows.
        backend: The backend on which the runs were made.
        reduction: The shrunk scenario and its failure rate.
        example: A failing run of the shrunk scenario, or None if there is none.
    """

    before: Scenario
    identity: Identity
    backend: str
    reduction: Reduction
    example: RunPaths | None

    def summary(self) -> str:
        """Return one line with the number of faults, the duration and the failure rate before and after shrinking."""
        after, count = self.reduction, len(self.before.faults)
        return (
            f"{count} {'fault' if count == 1 else 'faults'} shrank to {len(after.scenario.faults)}, and "
            f"{self.before.duration_s:g} s to {after.scenario.duration_s:g} s; "
            f"fails in {after.rate} runs (the original: {after.original})"
        )

    def command(self, file: Path) -> str:
        """Return the shell command that runs the shrunk scenario from `file`.

        Secrets are not stored in the file, so the command has a placeholder `--set=NAME=...` for each.
        """
        options = self.before.options
        secrets = [f"--set={name}=..." for name, value in options.items() if redacted(value, options) != value]
        backend = [] if self.backend == "process" else ["--backend", self.backend]
        return shlex.join(["tracegen", "run", str(file), *backend, *secrets])

    def write(self, file: Path) -> None:
        """Write the shrunk scenario to a TOML file. Raise `HarnessError` if the file cannot be written."""
        description = f"{self.summary()}: {self.identity}"
        scenario = replace(self.reduction.scenario, name=f"{self.before.name}-shrunk", description=description)
        try:
            replace_file(file, to_toml(relative_to(scenario, file.parent)).encode())
        except OSError as error:
            raise HarnessError(f"{file} cannot be written: {error.strerror}; choose another --out") from None


def shrink_by_rerunning(
    run_paths: RunPaths,
    new_system: Callable[[], System],
    tries: int,
    budget_s: float,
    notify: Notify = lambda _: None,
    finding: str = "",
) -> Rerun:
    """Reduce the faults and the duration of a failing run, by running smaller schedules on real nodes.

    A new run counts as failing if it has a finding with the same identity, whatever else it has.

    Args:
        run_paths: The original run. New runs are made below its directory.
        new_system: Returns a fresh instance of the system's plug-in.
        tries: The maximum number of runs for testing one schedule.
        budget_s: The approximate limit on the elapsed time.
        notify: Receives progress messages.
        finding: A part of the identity of the finding to keep, or "" for the run's first finding.

    Raises:
        HarnessError: The original run has no anomaly, cannot be repeated, or does not fail when it is repeated.
    """
    scenario, backend = injected_schedule(new_system(), run_paths), read_report(run_paths).backend
    wanted = chosen_finding(_verdict(run_paths, new_system()), finding, run_paths)
    runs, example = _Runs(run_paths, new_system, backend, wanted), None
    try:
        reduction = reduce_schedule(scenario, runs.fails, tries, budget_s, notify)
        if not reduction.original.failures:
            raise HarnessError(
                f"{run_paths.root}: it does not reproduce: {reduction.original} runs had `{wanted}` "
                f"(the last {runs.last}); raise --tries and --seconds"
            )
        example = runs.failing_run(reduction.scenario)
        return Rerun(scenario, wanted, backend, reduction, example)
    finally:
        runs.delete_all_but(example)


def chosen_finding(verdict: Verdict, text: str, run_paths: RunPaths) -> Identity:
    """Return the identity of a run's finding that is `text`, or else the first that contains it. New ones come first.

    Raises:
        HarnessError: The run has no such finding.
    """
    found = [*verdict.findings, *(each.identity for each in verdict.known)]
    if chosen := [each for each in found if text == str(each)] or [each for each in found if text in str(each)]:
        return chosen[0]
    if found:
        raise HarnessError(f"--finding is {text!r}; use a part of one of: {'; '.join(map(str, found))}")
    if verdict.reasons:
        raise HarnessError(f"{run_paths.root} has no finding, because it could not be checked: {verdict.reasons[0]}")
    raise HarnessError(f"{run_paths.root}: nothing is wrong with this run; there is nothing to shrink")


def injected_schedule(system: System, run_paths: RunPaths) -> Scenario:
    """Return a saved run's scenario with only the faults that took effect, at their actual times and targets.

    Raises:
        HarnessError: The run cannot be read, or its workload cannot be shrunk.
    """
    report, scenario = read_report(run_paths), scenario_of(system, run_paths)
    if scenario.clients.workload == "s3" or scenario.workload_needs() is not None:
        raise HarnessError(f"{run_paths.root}: its workload cannot be shrunk; repeat its command with fewer --faults")
    table = {name: value for name, value in read_toml(run_paths.scenario).items() if name != "rotation"}
    table |= {"faults": report.injected, "duration_s": DURATION_S_MAX}
    faults = parse_scenario(table, run_paths.run, system.read_scenario, system.own_faults()).faults
    in_order = sorted((timed(each, each.at_s, each.ends_s) for each in faults), key=lambda each: each.at_s)
    # or a fault that blocks the clients would last far longer than it did
    scenario = replace(scenario, clients=replace(scenario.clients, operations_per_fault=1))
    return planned(scenario, in_order, min(report.duration_s, DURATION_S_MAX))


def _verdict(run_paths: RunPaths, system: System) -> Verdict:
    try:
        require_regular_files(run_paths.root)
        if not run_paths.verdict.exists():
            run_interruptibly(check_again(run_paths, system))
        return read_verdict(run_paths.verdict)
    except CannotCheck as error:
        raise HarnessError(str(error)) from None


class _Runs:
    """The trial runs of shrinking, below the original's directory. Only each schedule's last failing run is kept."""

    def __init__(self, original: RunPaths, new_system: Callable[[], System], backend: str, wanted: Identity) -> None:
        self.last = ""
        """The outcome of the most recent run for a message, such as "was accepted", or "" before the first run."""
        self._original = original
        self._new_system = new_system
        self._backend = backend
        self._wanted = wanted
        self._made: set[RunPaths] = set()
        self._failed: dict[str, RunPaths] = {}

    def fails(self, scenario: Scenario) -> bool:
        run_paths = new_run(self._original.root, "shrunk")
        self._made.add(run_paths)
        verdict = run_interruptibly(self._run(scenario, run_paths))
        if has_failed := verdict is not None and self._wanted in verdict.findings:
            self._failed[to_toml(scenario)] = run_paths
        self.delete_all_but(*self._failed.values())
        return has_failed

    def failing_run(self, scenario: Scenario) -> RunPaths | None:
        return self._failed.get(to_toml(scenario))

    def delete_all_but(self, *kept: RunPaths | None) -> None:
        for run_paths in self._made.difference(kept):
            shutil.rmtree(run_paths.root, ignore_errors=True)
            self._made.remove(run_paths)

    async def _run(self, scenario: Scenario, run_paths: RunPaths) -> Verdict | None:
        system = self._new_system()
        try:
            verdict = await run(system, scenario, run_paths, backend=self._backend)
        except (HarnessError, CannotCheck, OSError) as error:
            if not self.last:  # later, one start that fails must not end a long search
                raise HarnessError(redacted(str(error), system.options)) from None
            self.last = "could not be made"
            return None
        why = ", ".join([*map(str, verdict.findings)] or verdict.reasons[:1])
        self.last = f"was {verdict.status}{f': {why}' if why else ''}"
        return verdict
