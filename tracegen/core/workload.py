"""Workloads, which use a cluster during a run, and checkers, which examine the run's directory afterwards."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from checker.history import Fault
from checker.progress import Notify
from checker.verdict import Verdict
from tracegen.core.cluster import Cluster, ExistingObject, PluginCluster
from tracegen.core.errors import HarnessError
from tracegen.core.history import Recorder
from tracegen.core.run_paths import RunPaths

POLL_S: Final = 0.05


@dataclass(frozen=True)
class RunContext:
    """What the workloads and faults of one run share. `faults` are those that have been injected and healed."""

    cluster: Cluster
    recorder: Recorder
    paths: RunPaths
    notify: Notify = lambda _: None
    faults: list[Fault] = field(default_factory=list)

    async def await_write(self, timeout_s: float) -> None:
        """Wait until one more write is acknowledged, and restart nodes that crash meanwhile. Raises HarnessError."""
        clock = asyncio.get_running_loop().time
        before, end_s = self.recorder.writes_acknowledged, clock() + timeout_s
        while self.recorder.writes_acknowledged == before:
            if clock() > end_s:
                since = self.faults[-1].name if self.faults else "the start"
                raise HarnessError(f"no write was acknowledged within {timeout_s:g} s after {since}")
            await asyncio.sleep(POLL_S)
            if isinstance(self.cluster, PluginCluster):
                await self.cluster.repair()


class LoadPhase(Protocol):
    """The part of a run in which faults are injected. On real nodes it may fall behind its plan."""

    def is_load_extended(self) -> bool:
        """Must the load continue, whether or not the scenario's duration has passed?"""

    async def until(self, planned_s: float) -> None:
        """Wait until the run has reached this time of its plan, in seconds since the load began."""


class Workload:
    """One activity of a run. The runner calls these methods in this order; override those that you need.

    Each is called for all workloads in turn, except that they `run` concurrently, and `stop` in reverse order. Methods
    that return lines report problems, for which the run is refused. Raising HarnessError ends the run early.
    """

    def existing(self) -> Sequence[ExistingObject]:
        """The objects that the origin must hold before the cluster starts."""
        return ()

    async def set_up(self) -> None:
        """Prepare, once the nodes are ready and before any fault."""

    async def run(self, phase: LoadPhase) -> None:
        """Apply load while faults are injected."""

    async def until_recovered(self) -> None:
        """On real nodes, when no fault is active: wait until the cluster is ready for the next one."""

    def has_enough_load(self) -> bool:
        """On real nodes, the load is extended until this is true."""
        return True

    async def stop(self) -> list[str]:
        """All faults are healed: end whatever `set_up` has started in the background."""
        return []

    async def final(self) -> list[str]:
        """Examine the idle cluster, as by reading everything back."""
        return []

    async def tear_down(self) -> None:
        """Clean up before the nodes stop. It is called even if the run fails or is interrupted."""

    def post_mortem(self) -> list[str]:
        """Examine the files that the stopped nodes have left."""
        return []

    def inadequacies(self) -> list[str]:
        """Why the run is inadequate, although nothing may be wrong."""
        return []

    def left_unchecked(self) -> Sequence[str]:
        """What its checks had to leave out. The verdict notes it."""
        return ()

    def report_fields(self) -> Mapping[str, object]:
        """Its fields of run.json."""
        return {}


Checker = Callable[[RunPaths], Awaitable[Verdict]]
"""Checks a finished run. The run's verdict has the checks of all its checkers."""


@dataclass(frozen=True)
class Suite:
    """What is done to a system, and how the result is checked."""

    workloads: Callable[[RunContext], Sequence[Workload]]
    checkers: Sequence[Checker]
