"""The runner: a scenario goes in, and a run directory comes out (`tracegen/core/run_paths.py`).

It starts the system's cluster on a backend, sets the workloads up, runs them while faults are injected and healed,
gives each its final phase, stops the cluster, and runs the checkers. It knows no particular system.
"""

import asyncio
import pkgutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from checker.replay.session import Session
from checker.run.provenance.copies import write_run_file
from checker.support.progress import Notify
from checker.verdict import Verdict
from checker.verdict.identity import NOT_RECOVERED
from checker.verdict.known import KnownFinding
from checker.verdict.scope import counted
from tracegen.clients.generators import chosen_generator
from tracegen.clients.load import ClientWorkload
from tracegen.core.calling import call, together
from tracegen.core.cluster import Cluster, PluginCluster
from tracegen.core.errors import HarnessError, NotRecovered, RunAborted
from tracegen.core.history import Recorder, RunClock
from tracegen.core.redaction import erasing_secrets, redacted
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import System
from tracegen.core.workload import RunContext, Suite, Workload
from tracegen.faults.registry import fault_table
from tracegen.runner.backends import check_backend, cluster_on, default_backend
from tracegen.runner.checking import check, plugin_checkers
from tracegen.runner.conversion import keep_own_traces, recorded_nodes
from tracegen.runner.logs import LogSampler
from tracegen.runner.report import RunReport, command_line
from tracegen.runner.scenario_file import to_toml
from tracegen.runner.schedules import Schedule, schedule_of

PROGRESS_EVERY_S: Final = 0.5
VERSION_CHARACTERS: Final = 200
ENDED_EARLY: Final = "the run ended when the system did not recover, so its final reads are incomplete"
LOAD_GRACE_S: Final = 60.0
"""The time that operations in progress get to finish after the load ends, before the run is aborted."""


async def run(
    system: System,
    scenario: Scenario,
    run_paths: RunPaths,
    *,
    suite: Suite | None = None,
    backend: str | None = None,
    keep: bool = False,
    notify: Notify = lambda _: None,
    known: Sequence[KnownFinding] = (),
    secrets: Mapping[str, str] | None = None,
) -> Verdict:
    """Execute a scenario, check the run, write its reports into `run_paths`, and return the verdict.

    A run that ends early is never accepted, but what it has recorded may be refused.

    Args:
        suite: The workloads and checkers. By default they are the result of `suite_of`.
        backend: "process", "docker" or "sim". By default the plug-in decides.
        keep: Whether to keep the nodes' data directories after the run.
        notify: A function that receives lines of progress.
        known: The findings that do not refuse the run.
        secrets: Further options, besides the system's, whose secrets are erased from the directory and the verdict.

    Raises:
        HarnessError: The run cannot begin, or a checker left no verdict.
    """
    suite, options = suite or suite_of(system, scenario), {**system.options, **(secrets or {})}
    with erasing_secrets(run_paths, options):
        with suppress(RunAborted):
            await record(system, scenario, run_paths, suite=suite, backend=backend, keep=keep, notify=notify)
        notify("checking")
        return await check(suite.checkers, run_paths, options, known)


def suite_of(system: System, scenario: Scenario, session: Session | None = None) -> Suite:
    """Return a scenario's workloads and checkers: `System.own_suite`, or else the plug-in's clients and a model.

    `session` is passed to `plugin_checkers`.

    Raises:
        HarnessError: The workload or the model does not exist.
    """
    if own := system.own_suite(scenario):
        return own
    generator = chosen_generator(system, scenario.clients.workload)
    return Suite(
        lambda context: [ClientWorkload(system, generator, scenario, context)],
        plugin_checkers(system, generator, scenario, session),
    )


async def record(
    system: System,
    scenario: Scenario,
    run_paths: RunPaths,
    *,
    suite: Suite | None = None,
    backend: str | None = None,
    keep: bool = False,
    notify: Notify = lambda _: None,
    is_of_search: bool = False,
) -> RunReport:
    """Execute a scenario on a backend without checking it, write the run's directory, and return its run.json.

    The arguments are those of `run`. If `keep` is true, the nodes' data directories are kept. The caller must
    use `erasing_secrets`, because the nodes' files may have secrets. `is_of_search` is recorded in run.json.

    Raises:
        HarnessError: The run cannot begin.
        RunAborted: The run ended early. Its directory has been written.
    """
    backend = backend or default_backend(system)
    if backend != "sim":
        workloads = (suite or suite_of(system, scenario)).workloads
        cluster = await cluster_on(backend, system, scenario, run_paths, keep=keep, notify=notify)
        return await execute(
            system, scenario, cluster, workloads, run_paths, backend=backend, notify=notify, is_of_search=is_of_search
        )
    check_backend(backend, scenario)
    if system.simulator is None:
        raise HarnessError(f"{system.name} has no simulator; use another --backend")
    simulate: Callable[..., RunReport] = pkgutil.resolve_name(system.simulator)
    simulation = asyncio.create_task(asyncio.to_thread(simulate, system, scenario, run_paths, notify))
    try:
        return await asyncio.shield(simulation)
    except asyncio.CancelledError:
        await asyncio.wait([simulation])  # threads cannot be interrupted, and this one writes to the directory
        raise


async def execute(
    system: System,
    scenario: Scenario,
    cluster: Cluster,
    workloads: Callable[[RunContext], Sequence[Workload]],
    run_paths: RunPaths,
    *,
    backend: str = "process",
    notify: Notify = lambda _: None,
    clock: RunClock | None = None,
    is_of_search: bool = False,
) -> RunReport:
    """Start a cluster, run a scenario on it, write the run's directory, and return its run.json.

    The cluster is always stopped, and the run is not checked. `backend` is only a name for the report.

    Raises:
        HarnessError: The run cannot begin.
        RunAborted: The run ended early. Its directory has been written.
    """
    run_paths.make()
    # The history gets its name last: the checker accepts no run without one.
    unfinished = run_paths.history.with_suffix(".part")
    with closing(Recorder(unfinished, clock or RunClock())) as recorder:
        context = RunContext(cluster, recorder, run_paths, notify)
        execution = _Execution(system, scenario, context, workloads(context), backend)
        await execution.all_stages()
    report = replace(execution.report(), is_of_search=is_of_search)
    keep_own_traces(report, run_paths)
    run_paths.scenario.write_text(to_toml(scenario), encoding="utf-8")
    own = system.folder / system.manifest if system.manifest and not report.manifest else None
    write_run_file(run_paths.root, report, own)
    unfinished.rename(run_paths.history)
    if execution.aborted_by:
        raise RunAborted(execution.aborted_by)
    return report


class _Execution:
    """The stages of a run, and its results so far."""

    _schedule: Schedule

    def __init__(
        self, system: System, scenario: Scenario, context: RunContext, workloads: Sequence[Workload], backend: str
    ) -> None:
        self._system = system
        self._scenario = scenario
        self._context = context
        self._cluster = context.cluster
        self._recorder = context.recorder
        self._workloads = workloads
        self._backend = backend
        self._problems: list[str] = []
        self._crashes: list[str] = []
        self._stopped: tuple[str, ...] = ()
        self._seconds: dict[str, float] = {}
        self._versions: dict[str, str] = {}
        self._load_from_us = 0
        self._served_until_us: int | None = None
        self.aborted_by = ""

    async def all_stages(self) -> None:
        async with AsyncExitStack() as cleanup:
            if isinstance(self._cluster, PluginCluster):
                names = (*self._cluster.members, *self._system.spare_nodes)
                logs = LogSampler(self._context.paths, names, self._recorder.clock)
                cleanup.callback(logs.write)
                cleanup.callback(asyncio.create_task(logs.run()).cancel)
            cleanup.push_async_callback(self._stop)
            with self._stage("start", f"starting {counted(len(self._cluster.nodes), 'node')}"):
                await self._cluster.start([each for workload in self._workloads for each in workload.existing()])
                if isinstance(self._cluster, PluginCluster):
                    await self._ask_version()
                for workload in self._workloads:
                    cleanup.push_async_callback(workload.tear_down)
                    await workload.set_up()
            try:
                with self._stage("load", "load"):
                    await self._load()
                with self._stage("final", "the final checks"):
                    await self._finish()
            except NotRecovered as error:
                self._problems.append(f"{NOT_RECOVERED}: {error}")
                self._served_until_us = error.since_us
            except HarnessError as error:
                self.aborted_by = str(error)
        for fault in self._context.faults:
            self._recorder.record_fault(fault)

    async def _ask_version(self) -> None:
        try:
            version = await call(self._system.version)
        except HarnessError as error:  # the run is worth making without it
            version = f"unknown: {error}"
        if version is not None:
            self._versions[self._system.name] = redacted(str(version), self._system.options).strip()[
                :VERSION_CHARACTERS
            ]

    async def _load(self) -> None:
        """Run the workloads and inject the faults concurrently, until the load is over and every fault is healed."""
        self._load_from_us = self._recorder.clock.now_us()
        kind = schedule_of(self._scenario)
        schedule = self._schedule = kind(self._system, self._scenario, self._context, self._workloads)
        progress = asyncio.create_task(self._report_progress())
        try:
            async with asyncio.timeout(None) as grace:
                loads = [workload.run(schedule.timetable) for workload in self._workloads]
                await together([*schedule.injections(), *loads, self._end_load(grace)])
        except TimeoutError:
            raise HarnessError(
                f"clients still wait {LOAD_GRACE_S:g} s after the load; shorten their time-out"
            ) from None
        finally:
            progress.cancel()
            schedule.count_overlaps()
            self._problems += schedule.problems

    async def _end_load(self, grace: asyncio.Timeout) -> None:
        left_s = await self._schedule.end_load()
        grace.reschedule(asyncio.get_running_loop().time() + left_s + LOAD_GRACE_S)

    async def _finish(self) -> None:
        for workload in reversed(self._workloads):
            self._problems += await workload.stop()
        for workload in self._workloads:
            self._problems += await workload.final()

    async def _stop(self) -> None:
        with self._stage("stop", "stopping the nodes"):
            try:
                running = tuple(node for node in self._cluster.nodes if self._cluster.state(node) != "gone")
                self._crashes = self._cluster.unexpected_deaths()
            finally:
                problems = await self._cluster.stop()
        if isinstance(self._cluster, PluginCluster):  # stopping may have revealed another crash
            self._crashes = self._cluster.unexpected_deaths()
        if self._system.exits_cleanly and not problems and not self._crashes:
            self._stopped = running
        self._problems = [*self._crashes, *self._problems, *problems]  # the cause comes before its effects

    def report(self) -> RunReport:
        recorder, scenario, options = self._recorder, self._scenario, self._system.options
        problems = self._problems + [line for workload in self._workloads for line in workload.post_mortem()]
        inadequate = [self.aborted_by] if self.aborted_by else self._schedule.inadequacies()
        inadequate += [line for workload in self._workloads for line in workload.inadequacies()]
        unchecked = [line for workload in self._workloads for line in workload.left_unchecked()]
        unchecked += self._schedule.left_unchecked()
        unchecked += self._cluster.notes if isinstance(self._cluster, PluginCluster) else ()
        if self._served_until_us is not None:  # the finding explains whatever else the run has not done
            inadequate, unchecked = [], [ENDED_EARLY, *inadequate, *unchecked]
        report = RunReport(
            id=self._context.paths.root.name,
            system=self._system.name,
            options={name: redacted(str(value), options) for name, value in options.items()},
            scenario=scenario.name,
            description=scenario.description,
            seed=scenario.seed,
            backend=self._backend,
            started_ms=recorder.clock.epoch_ms_at_zero_us,
            epoch_ms_at_zero_us=recorder.clock.epoch_ms_at_zero_us,
            duration_s=self._schedule.duration_s,
            nodes=self._cluster.nodes,
            adequate=not inadequate,
            inadequate=[redacted(line, options) for line in inadequate],
            problems=[redacted(line, options) for line in problems],
            unchecked=tuple(redacted(line, options) for line in unchecked),
            crashes=[redacted(line, options) for line in self._crashes],
            operations={"total": recorder.operations, **recorder.outcomes},
            kinds=dict(recorder.functions),
            stages=self._seconds,
            load_from_us=self._load_from_us,
            stopped=self._stopped,
            served_until_us=self._served_until_us,
            versions=self._versions | self._cluster.versions(),
            command=command_line(sys.argv, options),
            injected=list(map(fault_table, self._schedule.injected)),
            cluster=recorded_nodes(self._system),
        )
        for workload in self._workloads:
            report = replace(report, **workload.report_fields())
        return replace(report, stopped=tuple(node for node in report.stopped if node in report.nodes))

    async def _report_progress(self) -> None:
        while True:
            passed_s = (self._recorder.clock.now_us() - self._load_from_us) / 1e6
            planned = (
                f" of {self._schedule.duration_s:g}" if passed_s + PROGRESS_EVERY_S < self._schedule.duration_s else ""
            )
            load = f"load {passed_s:.0f}{planned} s, {counted(self._recorder.operations, 'operation')}"
            self._context.notify("; ".join([load, *self._schedule.active.values()]))
            await asyncio.sleep(PROGRESS_EVERY_S)

    @contextmanager
    def _stage(self, name: str, progress: str) -> Iterator[None]:
        self._context.notify(progress)
        start_s = time.monotonic()
        try:
            yield
        finally:
            self._seconds[name] = round(time.monotonic() - start_s, 3)
