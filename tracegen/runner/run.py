"""Carries out one run: starts a cluster, loads it while faults are injected, heals it, checks it, and stops it.

The result is a run directory (`tracegen/core/run_paths.py`). Its run.json states whether the run is adequate as
evidence (`report.py`); the verdict is the checker's.
"""

import asyncio
import dataclasses
import random
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Final, Protocol

import msgspec

from checker.history.amberio import archive
from checker.history.amberio.archive import ArchiveKeys
from checker.progress import Notify
from tracegen.backends.archive.shape import KEY_PREFIX
from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError, importing
from tracegen.core.history import Recorder, RunClock
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.schedule import PlannedFault, plan
from tracegen.core.timetable import FIXED, ElasticTimetable
from tracegen.core.writing import to_toml
from tracegen.faults.inject import Injection, inject
from tracegen.runner.report import OPERATIONS_MIN, OVERLAPPING_MIN, Evidence, RunReport, reasons_against
from tracegen.systems.amberio import MANIFEST_NAME, MEMBERSHIP_MANIFEST_NAME
from tracegen.systems.amberio.archive.audit import audit
from tracegen.systems.amberio.archive.judge import finalized_early
from tracegen.systems.amberio.convergence import Held, await_convergence
from tracegen.systems.amberio.discarded import discarded
from tracegen.systems.amberio.features.workload import FeatureWorkload
from tracegen.systems.amberio.forgetting import forgotten_early, recorded_in_vain
from tracegen.systems.amberio.operations import LISTS, Listed
from tracegen.systems.amberio.operators import Operators, RemoteOperators
from tracegen.systems.amberio.probes import RESPONSE_S, coordinator_of, until_connected
from tracegen.systems.amberio.unnoticed import noticed
from tracegen.systems.amberio.workload.alive import await_responses, write_everywhere
from tracegen.systems.amberio.workload.api import api_of
from tracegen.systems.amberio.workload.client import Client, Shared
from tracegen.systems.amberio.workload.conversation import talk
from tracegen.systems.amberio.workload.existing import await_import, existing
from tracegen.systems.amberio.workload.final import final_reader, read_everything
from tracegen.systems.amberio.workload.first import write_first
from tracegen.systems.amberio.workload.mix import Script
from tracegen.systems.amberio.workload.pace import Appointments, Arrivals, Pace, think
from tracegen.systems.amberio.workload.revocations import Revocations
from tracegen.systems.amberio.workload.settings_race import SettingsRace

ACCUSATIONS_MAX: Final = 20
TICK_S: Final = 0.5
_DISK_FAILED: Final = ("the disk failed", "<Code>InternalError</Code>")
LOAD_GRACE_S: Final = 60.0  # for operations in progress when the load ends; clients have time-outs
FOREVER_US: Final = 1 << 62


class Inspected(Protocol):
    """A cluster whose nodes the harness can look into."""

    def under_way(self) -> list[str]:
        """The requests that nodes are working on."""

    async def end_drill(self) -> list[str]:
        """Stop the drill that has run beside the load, if there is one. Returns one line for each finding."""

    async def unrepaired(self) -> list[str]:
        """Wait until the nodes have repaired all damage. Returns one line for each piece that stays."""


async def execute(
    scenario: Scenario,
    seed: int,
    cluster: Cluster,
    run_paths: RunPaths,
    *,
    backend: str = "process",
    mutants: Sequence[str] = (),
    notify: Notify = lambda _: None,
    clock: RunClock | None = None,
    inspected: Inspected | None = None,
    operators: Operators | None = None,
    flush_traces: Callable[[], None] = lambda: None,
) -> RunReport:
    """Carry out the run and write its directory. Raises HarnessError if that fails; the cluster is stopped in any case.

    An `inspected` cluster must answer its requests, repair itself and accept new writes in time once all faults are
    healed. `flush_traces` writes the nodes' buffered trace events to their files. `operators` follow the scenario's
    changes of membership, by default through the admin API.
    """
    run_paths.make()
    # the history gets its name last: the checker judges no run without one
    unfinished = run_paths.history.with_suffix(".part")
    recorder = Recorder(unfinished, clock or RunClock())
    run = _Run(scenario, seed, cluster, recorder, notify, backend)
    try:
        try:
            await run.start(operators or RemoteOperators(cluster, scenario.cluster, str(seed)))
            await run.load_and_break()
            held = Held(run_paths.traces)
            if inspected is not None:
                await run.await_repairs(inspected, held, flush_traces)
            await run.look_at_everything(must_live=inspected is not None)
            await run.await_convergence(run_paths, held, flush_traces)
        finally:
            await run.stop()
    finally:
        recorder.close()
    run.look_for_discarded_disks(run_paths)
    if inspected is not None:
        run.check_forgetting(run_paths)
    if run_paths.archive_changes.is_file():
        run.check_archive_writes(run_paths)
    report = run.report(run_paths, mutants)
    encode = msgspec.json.encode
    run_paths.scenario.write_text(to_toml(dataclasses.replace(scenario, seed=seed)), encoding="utf-8")
    run_paths.faults.write_bytes(b"".join(encode(injection) + b"\n" for injection in run.injections))
    run_paths.run.write_bytes(msgspec.json.format(encode(report), indent=2) + b"\n")
    unfinished.rename(run_paths.history)
    return report


def _unchecked(scenario: Scenario, backend: str) -> tuple[str, ...]:
    """What `await_convergence` cannot check in this run."""
    if not scenario.cluster.heal_every_s:
        return ("healing is off in this scenario, so replicas were not required to converge",)
    if scenario.archive.evict_above_bytes and backend != "sim":
        return ("parts may be evicted in this scenario, so they were not looked for on the disks",)
    return ()


class _Run:
    """The stages of a run, and its results so far."""

    def __init__(
        self, scenario: Scenario, seed: int, cluster: Cluster, recorder: Recorder, notify: Notify, backend: str
    ) -> None:
        self._backend = backend
        self._scenario = scenario
        self._seed = seed
        self._cluster = cluster
        self._recorder = recorder
        self._notify = notify
        self._shared = Shared(
            seed, scenario.key_prefix, scenario.keys, scenario.workload, cluster, recorder, api_of(scenario)
        )
        self._revocations = Revocations(self._shared)
        self._drill: FeatureWorkload | None = None
        self._operators: Operators | None = None
        self._problems: list[str] = []
        self._seconds: dict[str, float] = {}
        self._striking: dict[str, str] = {}
        self._load_from_us = 0
        self._elastic: ElasticTimetable | None = None
        self._stopped: tuple[str, ...] = ()
        self._archive_keys: ArchiveKeys | None = None
        self.injections: list[Injection] = []

    async def start(self, operators: Operators) -> None:
        with self._stage("start"):
            self._notify(f"starting {len(self._cluster.nodes)} nodes")
            await self._cluster.start(existing(self._shared, self._scenario.archive.holds))
            if self._backend != "sim":
                await until_connected(self._cluster)
            await self._shared.api.begin(self._cluster)
            if self._scenario.workload.versioning != "off":
                await write_first(self._shared, self._scenario.archive)
            await self._shared.api.begin_load(self._cluster)
            if self._scenario.cluster.drill == "catalog":
                with importing("iceberg", self._scenario.name):
                    from tracegen.systems.amberio.features.catalog import CatalogWorkload

                self._drill = CatalogWorkload(
                    self._cluster, str(self._seed), lambda: self._recorder.clock.now_us() // 1000
                )
                await self._drill.begin()
            if self._scenario.cluster.changes != "none":
                self._operators = operators
                await operators.begin()

    async def load_and_break(self) -> None:
        """Load the cluster while faults are injected. Returns when both are over and every fault is healed."""
        with self._stage("load"):
            self._load_from_us = self._recorder.clock.now_us()
            faults = plan(self._scenario, self._seed)
            if elastic := self._elastic_timetable(faults):
                self._elastic = elastic
                self._shared.is_load_extended = lambda: not elastic.is_load_over
            ticking = asyncio.create_task(self._report_progress())
            try:
                async with asyncio.TaskGroup() as tasks:
                    strikes = [tasks.create_task(self._strike(fault)) for fault in faults]
                    tasks.create_task(self._load())
            except* HarnessError as group:
                raise group.exceptions[0] from None
            finally:
                ticking.cancel()
        if self._operators is not None:
            self._notify("adding all nodes, and waiting until the slots have moved")
            self._problems += await self._operators.end()
        if self._drill is not None:
            self._problems += await self._drill.end()
        # only now are all operations recorded that were in progress during a fault
        self.injections = [self._with_overlap(strike.result()) for strike in strikes]
        if wait_max_s := self._scenario.workload.wait_max_s:
            self._problems += noticed(self._recorder.recorded(), self.injections, wait_max_s)

    async def await_repairs(self, inspected: Inspected, held: Held, flush_traces: Callable[[], None]) -> None:
        """Leave the cluster to itself. The final reads would repair what they find, and hide broken maintenance."""
        with self._stage("repairs"):
            self._problems += await inspected.end_drill()
            self._problems += await await_responses(inspected.under_way)
            self._problems += await inspected.unrepaired()
            if self._scenario.cluster.heal_every_s:
                self._problems += await await_convergence(held, flush_traces)

    async def look_at_everything(self, *, must_live: bool) -> None:
        with self._stage("final reads"):
            self._notify("reading everything from every node")
            if self._scenario.archive.holds:
                self._problems += await await_import(self._shared)
            self._problems += await read_everything(self._shared)
            if self._scenario.cluster.apis == "iam":
                self._problems += await self._revocations.judge()
            if must_live:
                self._problems += await write_everywhere(self._shared, self._scenario)
            if self._cluster.archive is not None:
                self._notify("comparing the archive with what clients may read")
                self._problems += await audit(self._shared, self._scenario, self._recorder.recorded())
            if must_live:
                self._problems += await talk(self._shared)

    async def await_convergence(self, run_paths: RunPaths, held: Held, flush_traces: Callable[[], None]) -> None:
        if self._scenario.cluster.heal_every_s:
            with self._stage("convergence"):
                self._notify("waiting until all replicas hold the same")
                self._problems += await await_convergence(held, flush_traces)
                is_plain = self._scenario.workload.encryption == "off"  # or the digests of parts are unknown
                has_files = self._scenario.cluster.engine != "memory"
                if is_plain and has_files and not self._scenario.archive.evict_above_bytes:
                    self._problems += held.lacking(self._recorder.recorded(), run_paths.disks)[:ACCUSATIONS_MAX]
        self._problems[:0] = self._cluster.unexpected_deaths()  # the cause comes before its effects

    async def stop(self) -> None:
        with self._stage("stop"):
            self._notify("stopping the nodes")
            running = tuple(node for node in self._cluster.nodes if self._cluster.state(node) != "gone")
            problems = await self._cluster.stop()
            self._stopped = () if problems else running
            self._problems += problems

    def look_for_discarded_disks(self, run_paths: RunPaths) -> None:
        self._problems += discarded(run_paths.traces, self.injections, self._scenario.cluster.engine)

    def check_forgetting(self, run_paths: RunPaths) -> None:
        if self._scenario.archive.is_there and self._scenario.cluster.tombstone_grace_s:
            self._problems += islice(recorded_in_vain(run_paths.traces), ACCUSATIONS_MAX)
        if self._clocks_are_right:
            self._problems += forgotten_early(run_paths.traces, self._scenario.cluster.tombstone_grace_s)[
                :ACCUSATIONS_MAX
            ]

    def check_archive_writes(self, run_paths: RunPaths) -> None:
        """Compare the writes that reached the archive with the nodes' traces, which must be complete."""
        modes = {"": self._scenario.archive.mode} | {rule.prefix: rule.mode for rule in self._scenario.archive.rules}
        self._archive_keys = ArchiveKeys(KEY_PREFIX, self._scenario.key_prefix, modes)
        self._problems += archive.check(run_paths.root, self._archive_keys)
        if self._clocks_are_right:
            events = archive.archive_events(run_paths.traces)
            self._problems += finalized_early(events, self._scenario.archive.request_lifetime_s)[:ACCUSATIONS_MAX]

    def report(self, run_paths: RunPaths, mutants: Sequence[str]) -> RunReport:
        recorder, scenario, nodes = self._recorder, self._scenario, self._cluster.nodes
        outcomes = {name: recorder.outcomes[name] for name in ("ok", "failed", "unknown")}
        evidence = Evidence(
            injections=tuple(self.injections),
            outcomes=outcomes,
            writes_acknowledged=recorder.writes_acknowledged,
            traced_nodes=frozenset(file.name.split(".")[0] for file in run_paths.traces.glob("*.ndjson")),
            nodes=nodes,
            operations_min=1 if scenario.operations else OPERATIONS_MIN,
            overlapping_min=1 if scenario.operations or self._backend == "sim" else OVERLAPPING_MIN,
        )
        inadequate = reasons_against(evidence)
        strange = [
            f"an answer that the API does not know, {times} times: {line}"
            for line, times in self._shared.unexpected.items()
            if not any(message in line for message in self._expected_messages())
        ]
        return RunReport(
            id=run_paths.root.name,
            scenario=scenario.name,
            says=scenario.says,
            seed=self._seed,
            backend=self._backend,
            manifest=MANIFEST_NAME if scenario.cluster.changes == "none" else MEMBERSHIP_MANIFEST_NAME,
            started_ms=recorder.clock.epoch_ms_at_zero_us,
            epoch_ms_at_zero_us=recorder.clock.epoch_ms_at_zero_us,
            duration_s=self._duration_s,
            nodes=nodes,
            replication={
                "factor": scenario.cluster.factor,
                "min_write_replicas": scenario.cluster.min_write_replicas,
            },
            mutants=tuple(mutants),
            adequate=not inadequate,
            inadequate=inadequate,
            problems=self._problems + strange,
            unchecked=(*_unchecked(scenario, self._backend), *(self._operators.late if self._operators else ())),
            operations={"total": recorder.operations, **outcomes},
            kinds=dict(recorder.kinds),
            stages=self._seconds,
            load_from_us=self._load_from_us,
            stopped=self._stopped,
            clients=recorder.last_op,
            final_readers=tuple(map(final_reader, nodes)),
            archive=self._archive_keys,
            versions=self._cluster.versions(),
        )

    @property
    def _clocks_are_right(self) -> bool:
        return not any(fault.nemesis.startswith("clock_") for fault in self._scenario.faults)

    def _expected_messages(self) -> list[str]:
        """Messages outside the API that nodes may answer because of the injected faults."""
        nemeses = {fault.nemesis for fault in self._scenario.faults}
        is_import_refused = "archive_refuse" in nemeses and self._scenario.archive.holds
        return [*(_DISK_FAILED if "disk_error" in nemeses else ()), *(["ArchiveRefused"] if is_import_refused else ())]

    @property
    def _duration_s(self) -> float:
        """How long the load lasts, with the delays so far."""
        planned_s = self._scenario.duration_s
        return round(planned_s + self._elastic.delay_s, 1) if self._elastic else planned_s

    def _elastic_timetable(self, faults: Sequence[PlannedFault]) -> ElasticTimetable | None:
        """None if the planned times hold: in virtual time, or if a listed write and a fault would await each other."""
        is_listed = bool(self._scenario.operations)
        if self._backend == "sim" or (is_listed and any(fault.spec.when == "mid_write" for fault in faults)):
            return None
        return ElasticTimetable(
            faults,
            operations=lambda: self._recorder.operations,
            overlapping_min=0 if is_listed else OVERLAPPING_MIN,
            until_connected=lambda: until_connected(self._cluster),
            has_enough_load=lambda: is_listed or self._has_enough_load(),
        )

    def _has_enough_load(self) -> bool:
        mix = self._scenario.workload.mix
        only_reads = all(kind.startswith("get") or kind in LISTS for kind in mix if mix[kind])
        return (
            self._recorder.outcomes["ok"] >= OPERATIONS_MIN
            and (only_reads or self._recorder.writes_acknowledged > 0)
            and (self._scenario.cluster.apis != "iam" or self._revocations.has_revoked)
        )

    async def _load(self) -> None:
        duration_s = self._scenario.duration_s
        try:
            async with asyncio.timeout(duration_s + LOAD_GRACE_S) as timeout, asyncio.TaskGroup() as tasks:
                if self._scenario.workload.settings_every_s:
                    tasks.create_task(self._change_settings())
                if self._scenario.cluster.apis == "iam":
                    tasks.create_task(self._revocations.run(duration_s))
                if self._scenario.operations:
                    self._follow_the_list(tasks)
                else:
                    self._draw_the_load(tasks)
                if self._elastic:
                    timeout.reschedule(None)
                    await self._elastic.end_load(duration_s)
                    timeout.reschedule(asyncio.get_running_loop().time() + LOAD_GRACE_S)
        except TimeoutError:
            raise HarnessError(
                f"clients still wait {LOAD_GRACE_S:g} s after the load's end; use a shorter deadline_s"
            ) from None

    async def _change_settings(self) -> None:
        self._problems.extend(await SettingsRace(self._shared).run(self._scenario.duration_s))

    def _draw_the_load(self, tasks: asyncio.TaskGroup) -> None:
        load, duration_s = self._scenario.workload, self._scenario.duration_s
        homes = [(f"{node}-{at}", node) for node in self._cluster.nodes for at in range(load.clients_per_node)]
        until_us = self._recorder.clock.now_us() + int(duration_s * 1e6)
        pace: Pace = think
        if load.loop == "open":
            arrivals = Arrivals(load.rate_per_s, random.Random(f"{self._seed}/arrivals"))
            pace = arrivals.pace
            tasks.create_task(arrivals.run(duration_s, len(homes), self._shared.is_load_extended))
        for name, home in homes:
            tasks.create_task(Client(name, home, self._shared).run(until_us, pace))

    def _follow_the_list(self, tasks: asyncio.TaskGroup) -> None:
        listed: defaultdict[str, list[Listed]] = defaultdict(list)
        for operation in self._scenario.operations:
            listed[operation.client].append(operation)
        pace = Appointments(self._elastic.until if self._elastic else None).pace
        for name, own in listed.items():
            script = Script(own, self._shared.prefix)
            tasks.create_task(Client(name, own[0].node, self._shared, script).run(FOREVER_US, pace))

    async def _strike(self, fault: PlannedFault) -> Injection:
        hottest, timetable = self._shared.keys[0], self._elastic or FIXED
        injection, problem = await inject(
            fault,
            self._cluster,
            self._recorder,
            lambda: coordinator_of(hottest, self._cluster, timetable.timeout_s(RESPONSE_S)),
            lambda text: self._striking.update({fault.name: text}),
            timetable,
        )
        self._striking.pop(fault.name, None)
        if problem is not None:
            self._problems.append(problem)
        return injection

    async def _report_progress(self) -> None:
        clock = asyncio.get_running_loop().time
        start_s = clock()
        while True:
            duration_s = self._duration_s
            passed_s = min(clock() - start_s, duration_s)
            faults = f"; {', '.join(self._striking.values())}" if self._striking else ""
            self._notify(f"load {passed_s:.0f} of {duration_s:g} s, {self._recorder.operations} operations{faults}")
            await asyncio.sleep(TICK_S)

    def _with_overlap(self, injection: Injection) -> Injection:
        overlapping = self._recorder.overlapping(injection.start_us, injection.end_us) if injection.bit else 0
        return msgspec.structs.replace(injection, overlapping=overlapping)

    @contextmanager
    def _stage(self, name: str) -> Iterator[None]:
        start_s = time.monotonic()
        try:
            yield
        finally:
            self._seconds[name] = round(time.monotonic() - start_s, 3)
