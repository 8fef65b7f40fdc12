"""The search for bugs: it runs a strategy's jobs until a limit is reached, and groups the runs by their findings.

Each finding is on disk with its run as soon as it is found, so an interruption loses none. Its test is written next.
"""

import os
import pkgutil
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from itertools import chain, islice
from math import inf
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from checker.support.progress import Notify
from checker.support.signals import stop_signals
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.search.drawing import DrawnScenarios
from tracegen.search.report import SearchReport
from tracegen.search.strategy import Outcome, SearchSpace, ShrunkTest, Strategy
from tracegen.search.workers import Job, Workers
from tracegen.systems.loading import load

INTERRUPTED: Final = "the search was interrupted"
UNCHECKED_LEAD_MAX: Final = 3
"""A search gives up once the runs that could not be checked outnumber all others by this many."""


class Limits(NamedTuple):
    """The limits of a search, which begins no new run once it has reached any of them.

    Attributes:
        seconds: The elapsed time.
        cpu_s: The processor time of the runs that have ended.
        runs: The number of drawn runs, or None for any number. Saved scenarios do not count.
        findings: The number of different new findings.
    """

    seconds: float = inf
    cpu_s: float = inf
    runs: int | None = None
    findings: float = inf


class Search:
    """A search of one system. The constructor creates its directory, and `run` executes it.

    Args:
        strategy: The part that chooses the runs.
        space: What the user has asked for. The search itself reads only what it reports and keeps.
        directory: The directory for the runs and the reports.
        tests: The directory for the regression tests, or None for `directory`.
        jobs: The number of runs at a time, or None for the strategy's choice.
        cluster: The address of a Dask scheduler, each of whose workers' threads makes one run at a time.

    Raises:
        HarnessError: A saved scenario or the space is invalid, or a directory cannot be created.
    """

    def __init__(
        self,
        strategy: Strategy,
        space: SearchSpace,
        directory: Path,
        tests: Path | None = None,
        jobs: int | None = None,
        cluster: str | None = None,
    ) -> None:
        if space.since and (cluster or not strategy.aims):
            raise HarnessError("--since works only with Amberio's simulator, and without --cluster; leave it out")
        if space.keep and not strategy.keeps:
            raise HarnessError(f"the search of {space.system} cannot keep its passing runs; leave out --keep")
        self.strategy = strategy
        self._keeps = space.keep
        self._saved = strategy.saved_jobs()
        self._directory, self._tests = directory, tests or directory
        try:
            self._directory.mkdir(parents=True, exist_ok=True)
            self._tests.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise HarnessError(
                f"{error.filename} cannot be created: {error.strerror}; name another directory"
            ) from None
        jobs = jobs or strategy.runs_per_core * len(os.sched_getaffinity(0))
        self._workers = Workers(self._directory, jobs, cluster, strategy.first)
        self._begun_s: dict[str, float] = {}
        self.report = SearchReport(
            system=space.system,
            first_seed=space.seed,
            directory=str(self._directory),
            faults=dict.fromkeys(self.strategy.faults, 0),
            saved=len(self._saved),
            saved_left=[job.name for job in self._saved],
            unmatched=list(dict.fromkeys(entry.identity for entry in space.known)),
            required_actions=list(space.required_actions),
        )

    @classmethod
    def of_system(
        cls,
        space: SearchSpace,
        runs: Path,
        tests: Path | None = None,
        jobs: int | None = None,
        cluster: str | None = None,
    ) -> Self:
        """Return a search with the strategy of the plug-in `space.system`, in a new directory below `runs`.

        A system that is already running gets only one run at a time.

        Raises:
            HarnessError: The plug-in is invalid, or the constructor has raised it.
        """
        system = load(space.system, space.options)
        if system.running_at and cluster:
            raise HarnessError(f"{system.name} is already running, so its runs must not overlap; leave out --cluster")
        new_strategy = pkgutil.resolve_name(system.search_strategy) if system.search_strategy else DrawnScenarios
        strategy, directory = new_strategy(system, space), new_run(runs, f"search-{system.name}-{space.seed}").root
        jobs = 1 if system.running_at else jobs
        return cls(strategy, replace(space, system=system.name), directory, tests, jobs, cluster)

    def run(
        self,
        limits: Limits,
        shrinks: bool | None = None,
        notify: Notify = lambda _: None,
        observe: Callable[[Outcome, float], None] = lambda *_: None,
    ) -> SearchReport:
        """Search until a limit is reached, write the reports into the search's directory, and return the report.

        Runs that have begun are finished. A signal such as Ctrl-C stops and discards them instead. The report then says
        that the search was interrupted, as it says any other reason for which the search has ended early.

        Args:
            shrinks: Whether to shrink the first run of each new finding afterwards. None lets the strategy decide.
            notify: Receives a line for each new finding, and for each test that is shrunk.
            observe: Receives the outcome and the duration in seconds of each run.
        """
        report, began_s = self.report, time.monotonic()
        try:
            with _interruptible(), closing(self._workers.results(self._jobs(limits, began_s))) as results:
                for name, result in results:
                    outcome, now_s = self.strategy.outcome(name, result), time.monotonic()
                    report.seconds, took_s = round(now_s - began_s, 1), now_s - self._begun_s.pop(name)
                    self._count(outcome, notify)
                    observe(outcome, took_s)
                report.unfinished = ""
                if self.strategy.shrinks if shrinks is None else shrinks:
                    self._shrink(notify)
        except KeyboardInterrupt:
            report.unfinished = report.unfinished and INTERRUPTED  # an interrupted shrinking leaves the whole tests
        except (HarnessError, OSError) as error:
            report.unfinished = f"the search ended early: {error}"
        for run in filter(self.strategy.has_left, map(self._directory.joinpath, self._begun_s)):
            shutil.rmtree(run, ignore_errors=True)
        summary = self.strategy.finish()
        report.details, report.gaps, report.change = summary.details, summary.gaps, summary.change
        report.write()
        return report

    def _jobs(self, limits: Limits, began_s: float) -> Iterator[Job[Any]]:
        report, jobs = self.report, chain(self._saved, islice(self.strategy.drawn_jobs(), limits.runs))
        while (
            time.monotonic() - began_s < limits.seconds
            and report.cpu_s < limits.cpu_s
            and len(report.new_findings) < limits.findings
            and 2 * report.results.get("unchecked", 0) - report.runs < UNCHECKED_LEAD_MAX
            and (job := next(jobs, None))
        ):
            self._begun_s[job.name] = time.monotonic()
            yield job

    def _count(self, outcome: Outcome, notify: Notify) -> None:
        run = self._directory / outcome.name
        is_example, is_there = self.report.add(outcome), self.strategy.has_left(run)
        if is_there and self._keeps and outcome.result in ("accepted", "known"):
            self.report.kept.append(outcome.name)
            if not is_example:
                RunPaths(run).delete_data()
        elif is_there and not is_example:
            shutil.rmtree(run, ignore_errors=True)
        untested = [each for each in self.report.new_findings if not each.test and not each.no_test]
        for finding in untested:
            finding.no_test = "the search ended before it had written one"
            finding.shrink_command = self.strategy.shrink_command(run, finding.identity)
            self.report.write()
        for finding in untested:
            try:
                finding.test, finding.no_test = str(self.strategy.write_test(run, finding.identity, self._tests)), ""
            except HarnessError as error:
                finding.no_test = str(error)
            self.report.write()
            notify(f"found in {run}: {finding.identity}")

    def _shrink(self, notify: Notify) -> None:
        """Shrink the findings on this machine, one at a time, because several may share a run or a test."""
        for finding in (each for each in self.report.new_findings if each.test):
            job = self.strategy.shrinking(self._directory / finding.kept[0], finding.identity, Path(finding.test))
            if not job:
                continue
            notify(f"shrinking {finding.test}; Ctrl-C keeps the test as it is")
            for _, result in replace(self._workers, cluster=None).results([job]):
                if isinstance(result, HarnessError):
                    finding.shrunk = f"not shrunk: {result}"
                else:
                    self._replace_test(finding.test, result)

    def _replace_test(self, old: str, shrunk: ShrunkTest) -> None:
        """Give a shrunk test to the findings of the test `old` that it shows. Delete `old` unless others need it."""
        sharing = [each for each in self.report.new_findings if each.test == old]
        for finding in (each for each in sharing if each.identity in shrunk.findings):
            finding.test, finding.shrunk = str(shrunk.file), shrunk.summary
        self.report.write()
        if all(each.test != old for each in sharing):
            Path(old).unlink()


@contextmanager
def _interruptible() -> Iterator[None]:
    """Turn the first signal that should end the command into `KeyboardInterrupt`. Ignore others during the cleanup."""

    def interrupt(*_: object) -> None:
        for number in before:
            signal.signal(number, signal.SIG_IGN)
        raise KeyboardInterrupt

    before = {number: signal.signal(number, interrupt) for number in stop_signals()}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
