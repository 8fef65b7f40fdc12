"""Workloads, which use a cluster during a run, and checkers, which examine the run's directory afterwards."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from checker.history import Fault
from checker.support.progress import Notify
from checker.verdict import Verdict
from tracegen.core.cluster import Cluster, ExistingObject, PluginCluster, all_started
from tracegen.core.errors import NotReady
from tracegen.core.history import Recorder
from tracegen.core.recovery import Recovery
from tracegen.core.run_paths import RunPaths

POLL_S: Final = 0.05
RESTARTS_PER_READY_S: Final = 4
"""The number of times within `System.ready_s` that a node is started again if it exits during its start."""


@dataclass(frozen=True)
class RunContext:
    """The objects that all workloads and faults of one run share.

    `notify` shows a line of progress. `faults` lists the faults that have been injected and healed so far.
    """

    cluster: Cluster
    recorder: Recorder
    paths: RunPaths
    notify: Notify = lambda _: None
    faults: list[Fault] = field(default_factory=list)
    recovered_us: list[int] = field(default_factory=lambda: [0])
    """The start of the run, and each time at which `await_write` has seen the system serve."""

    @property
    def owes_recovery(self) -> bool:
        """Whether the system has acknowledged a write, has had a fault, and has a majority of undamaged nodes."""
        damaged = self.cluster.damaged if isinstance(self.cluster, PluginCluster) else set()
        has_majority = len(set(self.cluster.nodes) - damaged) > len(damaged)
        return bool(self.recorder.writes_acknowledged and self.faults) and has_majority

    async def repair(self, ready_s: float) -> None:
        """Start or resume the real nodes that are not running, and wait until all are ready. No fault may be active.

        Raises:
            NotRecovered: A node does not become ready again (see `Recovery`).
            HarnessError: A node cannot be started for another reason.
        """
        cluster, recovery = self.cluster, Recovery(ready_s, is_owed=self.owes_recovery)
        if not isinstance(cluster, PluginCluster):
            return
        late = set(cluster.unready)
        while True:
            try:
                await cluster.repair()
                await all_started(map(cluster.until_ready, sorted(cluster.unready)))
                break
            except NotReady as error:
                late |= cluster.unready
                recovery.check("a node did not start", str(error), self.recovered_us[-1])
                await asyncio.sleep(ready_s / RESTARTS_PER_READY_S)
        for node in sorted(late):
            cluster.notes[f"{node} recovered late: a start failed, or took longer than ready_s"] = None

    async def await_write(self, ready_s: float) -> None:
        """Wait until one more write is acknowledged, and `repair` the nodes meanwhile. No fault may be active.

        Raises:
            NotRecovered: The system does not serve again (see `Recovery`).
            HarnessError: The system has never served, or a node cannot be started.
        """
        await self.repair(ready_s)
        before, recovery = self.recorder.writes_acknowledged, Recovery(ready_s, is_owed=self.owes_recovery)
        while self.recorder.writes_acknowledged == before:
            last = f"the last was {self.faults[-1].name}" if self.faults else ""
            recovery.check("no write was acknowledged", last, self.recovered_us[-1])
            await self.repair(ready_s)
            await asyncio.sleep(POLL_S)
        self.recovered_us.append(self.recorder.clock.now_us())
        if isinstance(self.cluster, PluginCluster):
            self.cluster.notes |= recovery.notes("writes")


class LoadPhase(Protocol):
    """The part of a run in which faults are injected. On real nodes it may fall behind its plan."""

    def is_load_extended(self) -> bool:
        """Return whether the load must continue, even if the scenario's duration has passed."""

    async def until(self, planned_s: float) -> None:
        """Wait until the run has reached this time of its plan, in seconds since the load began."""


class Workload:
    """The base class of an activity that uses the cluster during a run. Override the methods that you need.

    The runner calls `existing`, `set_up`, `run`, `stop`, `final`, `tear_down` and `post_mortem`, in this order. Each is
    called for all workloads in turn, except that `run` is concurrent, and that `stop` and `tear_down` go in reverse
    order.

    `stop`, `final` and `post_mortem` return a message for each problem that they find, and any problem refuses the run.
    Raising `HarnessError` ends the run early, and such a run is never accepted.
    """

    def existing(self) -> Sequence[ExistingObject]:
        """Return the objects that the origin (the S3 store behind the cluster) must hold before the nodes start."""
        return ()

    async def set_up(self) -> None:
        """Prepare the workload. This is called once the nodes are ready, and before any fault."""

    async def run(self, phase: LoadPhase) -> None:
        """Apply load while faults are injected, and return when the load is over.

        The load should last for the scenario's duration, and then for as long as `phase.is_load_extended()` is true.
        """

    async def until_recovered(self) -> None:
        """Wait until the cluster is ready for the next fault.

        This is called only on real nodes, concurrently with `run`, and while no fault is active.
        """

    async def after_last_fault(self) -> None:
        """Wait for whatever must follow the last of a scenario's `[[faults]]` before the load may end."""

    def has_enough_load(self) -> bool:
        """Return whether the workload has done enough. On real nodes, the load is extended while this is false."""
        return True

    async def stop(self) -> list[str]:
        """End the background work that `set_up` started, and return a message for each problem that it found.

        All faults have been healed when this is called.
        """
        return []

    async def final(self) -> list[str]:
        """Examine the healed, idle cluster, as by reading everything back, and return a message for each problem."""
        return []

    async def tear_down(self) -> None:
        """Clean up before the nodes stop. Once `set_up` has begun, this runs even after a failure or interruption."""

    def post_mortem(self) -> list[str]:
        """Examine the files that the stopped nodes have left, and return a message for each problem."""
        return []

    def inadequacies(self) -> list[str]:
        """Return the reasons why the run tested too little, for example because no read succeeded.

        Any reason prevents the run from being accepted, but does not refuse it.
        """
        return []

    def left_unchecked(self) -> Sequence[str]:
        """Return notes on what the workload's checks had to skip. The verdict shows them, but is not changed."""
        return ()

    def report_fields(self) -> Mapping[str, object]:
        """Return the values that this workload contributes to run.json, by the name of a `RunReport` field."""
        return {}


Checker = Callable[[RunPaths], Awaitable[Verdict]]
"""An async function that checks a finished run's directory. The verdicts of all checkers are combined."""


@dataclass(frozen=True)
class Suite:
    """The workloads that exercise a system, and the checkers that examine the finished run.

    `workloads` creates the workloads for one run, before the cluster starts. There must be at least one checker.
    """

    workloads: Callable[[RunContext], Sequence[Workload]]
    checkers: Sequence[Checker]
