"""Operations on one node: its report, drain, healing, reload, restart and diagnostics."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode
from impl.api.admin.reports import DiskReport, Figures, Healing, NodeReport, ShippingLag, Verified
from impl.api.internal.membership import Drainable
from impl.base import metrics
from impl.base.background import Job
from impl.base.environment import Clock
from impl.base.errors import AmberioError, InvalidArgument
from impl.config.settings import Settings
from impl.host.release import release
from impl.node.disks.rebalancer import Rebalancer
from impl.node.interface import HealerOperations
from impl.origin.definition.interface import TieredNode
from impl.protocol.upgrade import NEWEST


class Reloaded(msgspec.Struct, frozen=True):
    """The outcome of reloading a node's configuration.

    `refused` has the reasons why parts of the configuration were not applied. `restart_needed` names the changed
    settings that take effect only after a restart. `missing_keys` has the ids of master keys that the cluster needs and
    that the node now lacks.
    """

    refused: list[str]
    restart_needed: list[str]
    missing_keys: list[str] = []


class Diagnostics(msgspec.Struct, frozen=True):
    """A node's versions, configuration, metrics and last log lines, for diagnosing a problem.

    Secrets are left out, but the log may name buckets and objects.
    """

    versions: dict[str, str]
    configuration: Any
    metrics: str
    log: list[str]


class Drain(OfNode, frozen=True):
    """A request to divert new work from a node or, if `draining` is false, to return the node to service."""

    draining: bool


class Restart(OfNode, frozen=True):
    """A request to restart a node.

    `incarnation` is the run of the node's process to end, as given in the node's report. Any other run ignores the
    request, so a repeated request restarts the node only once.
    """

    incarnation: int


class Process(Protocol):
    """The process that runs a node, as the admin API inspects and controls it (`impl/server/process.py`)."""

    def figures(self) -> Figures:
        """Return a snapshot of the node's metrics."""

    def other_requests(self) -> int:
        """Return the number of requests in progress, not counting the current one."""

    def problems(self) -> Sequence[str]:
        """Return further messages for the problems in the node's report."""

    def diagnostics(self) -> Diagnostics: ...
    async def reload(self) -> Reloaded:
        """Reload the configuration as SIGHUP does, and return what could not be applied."""

    def restart(self) -> None:
        """Begin to stop as after SIGTERM, in order to start again. Return without waiting."""


class NodesAdmin(Job):
    """The section of the admin API that reports on this node, and drains, heals, reloads or restarts it."""

    def __init__(
        self,
        node: TieredNode,
        healer: HealerOperations,
        drainable: Drainable,
        rebalancer: Rebalancer,
        process: Process,
        settings: Settings,
        clock: Clock,
        *,
        free_bytes: Callable[[], int],
    ) -> None:
        self._node = node
        self._healer = healer
        self._drainable = drainable
        self._rebalancer = rebalancer
        self._process = process
        self._settings = settings
        self._clock = clock
        self._free_bytes = free_bytes
        self._started_s = clock.monotonic_s()
        self._healing = Healing()
        self._task: asyncio.Task[None] | None = None

    @endpoint("GET", "/nodes/{node}", "GetNode")
    async def report(self, params: OfNode) -> NodeReport:
        """Return a node's report: its disks, its traffic, its backlog for origins, and its problems."""
        figures = self._process.figures()
        disks = self._disks(figures)
        lag = msgspec.convert(self._node.lag(), ShippingLag | None, from_attributes=True)
        problems = (
            self._node.not_ready(),
            self._node.no_quorum(),
            *figures.problems(disks, self._node.origin_trouble()),
        )
        return NodeReport(
            incarnation=self._node.incarnation,
            uptime_s=self._clock.monotonic_s() - self._started_s,
            is_draining=self._drainable.draining,
            is_tracing=self._settings.trace.enabled,
            requests=self._process.other_requests(),
            memory_bytes=figures.total(metrics.RESIDENT_BYTES),
            disks=disks,
            free_bytes=self._free_bytes(),
            traffic=figures.traffic(),
            origin=lag,
            healing=self._healing,
            rebalancing=self._rebalancer.progress(),
            slots_out=self._rebalancer.slots_out(),
            slots_behind=figures.total(metrics.REJOIN_SLOTS_BEHIND),
            stripes_damaged=figures.total(metrics.STRIPES_DAMAGED),
            are_stripes_unchecked=figures.total(metrics.STRIPES_UNCHECKED) > 0,
            problems=[*filter(None, problems), *self._process.problems()],
            release=release(),
            supported_version=NEWEST,
            http_workers=figures.total(metrics.HTTP_WORKERS),
            verification=self._verified(figures),
        )

    @endpoint("PUT", "/nodes/{node}/drain", "DrainNode")
    async def drain(self, params: Drain) -> NodeReport:
        """Divert new work from a node, or return it to service. No data is moved."""
        self._drainable.draining = params.draining
        return await self.report(params)

    @endpoint("POST", "/nodes/{node}/heal", "HealNode")
    async def heal(self, params: OfNode) -> Healing:
        """Have a node start copying the writes that it missed from other replicas. Its report shows the progress."""
        if not self._healing.is_running:
            self._healing = Healing(is_running=True)
            self._task = asyncio.create_task(self._heal(self._healing))
        return self._healing

    @endpoint("POST", "/nodes/{node}/reload", "ReloadNode")
    async def reload(self, params: OfNode) -> Reloaded:
        """Have a node read its configuration, keys and certificate again, as SIGHUP does."""
        return await self._process.reload()

    @endpoint("POST", "/nodes/{node}/restart", "RestartNode")
    async def restart(self, params: Restart) -> NodeReport:
        """Have a node stop as after SIGTERM, and start again. The node refuses if its configuration is invalid."""
        if params.incarnation == self._node.incarnation:
            if refused := (await self._process.reload()).refused:
                raise InvalidArgument(f"{params.node} would not start again: {'; '.join(refused)}")
            self._process.restart()
        return await self.report(params)

    @endpoint("GET", "/nodes/{node}/diagnostics", "ReadDiagnostics")
    async def diagnostics(self, params: OfNode) -> Diagnostics:
        """Return a node's versions, metrics, last log lines, and configuration without secrets."""
        return self._process.diagnostics()

    async def close(self) -> None:
        """Cancel the healing pass that an operator started, if it is still running."""
        if self._task is not None:
            self._task.cancel()

    def _disks(self, figures: Figures) -> list[DiskReport]:
        statuses = self._node.disks()
        return [
            DiskReport(
                disk.number,
                disk.path,
                statuses[disk.number],
                size_bytes=figures.total(metrics.DISK_SIZE_BYTES, disk=str(disk.number)),
                free_bytes=figures.total(metrics.DISK_FREE_BYTES, disk=str(disk.number)),
                weight=disk.weight,
                slots=figures.total(metrics.DISK_SLOTS, disk=str(disk.number)),
                is_draining=disk.is_draining,
                reason=reason,
            )
            for disk, reason in self._rebalancer.disks()
            if disk.number in statuses
        ]

    def _verified(self, figures: Figures) -> Verified | None:
        is_first = self._node.node_id == min(member.node_id for member in self._node.members())
        if not (is_first and self._settings.trace.is_continuous):
            return None
        checked = figures.total(metrics.VERIFICATION_EVENTS, outcome="checked")
        return Verified(checked, figures.total(metrics.UNVERIFIED_SECONDS))

    async def _heal(self, healing: Healing) -> None:
        others = [member.node_id for member in self._node.members() if member.node_id != self._node.node_id]
        try:
            for other in others:
                try:
                    found = await self._healer.compare(other)
                except AmberioError as error:
                    healing.failures.append(f"not compared with {other}: {error}")
                    continue
                healing.behind += found.behind
                healing.healed += found.healed
                healing.errors += found.errors
        finally:
            healing.is_running = False
