"""Finalizes an upgrade: raises the cluster version to the newest of this release. Spec: spec/upgrade/Upgrade.tla."""

import asyncio
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final

import msgspec
import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, UpgradeIncomplete
from impl.cluster.wire import NodeFacts
from impl.node.context import NodeContext
from impl.node.membership.register import MembershipRegister
from impl.protocol import site_events as events
from impl.protocol.upgrade import NEWEST, obstacles

RESUME_S: Final = 3.0
"""The time that a node waits after it has prepared a version, before it completes the finalization itself."""

log = structlog.get_logger(__name__)


class Finalized(msgspec.Struct, frozen=True):
    """The result of finalizing an upgrade: the cluster version `before` the request, and the `version` after it.

    For a dry run, `version` is the one that the cluster would have.
    """

    before: int
    version: int


class Upgrades(Job):
    """Finalizes an upgrade on request, by raising the cluster version to the newest that this release supports.

    In the background, the job enters a version that other nodes report, and resumes an interrupted finalization.
    """

    def __init__(self, context: NodeContext, register: MembershipRegister) -> None:
        self._context = context
        self._version = context.version
        self._register = register
        self._version.follow(lambda version: log.info("cluster version", version=version))
        self.tasks = (BackgroundTask("finalizing", self._resume, self._until_due, waits_first=True),)

    @property
    def version(self) -> int:
        """The cluster version that this node has entered, which selects the formats that it may use."""
        return self._version.current

    @property
    def is_finalizing(self) -> bool:
        """True if this node has prepared a newer cluster version, and has not entered it yet."""
        return self._version.prepared > self._version.current

    def facts_of(self, node: str) -> NodeFacts | None:
        """Return the release and the failed disks that another node's last ping reported, or None if unknown."""
        return self._context.liveness.facts.get(node)

    async def finalize(self, *, is_dry_run: bool = False) -> Finalized:
        """Raise the cluster version to the newest of this release, and return the versions before and after.

        Nothing happens if the version is already the newest. A dry run only checks that all members are able.

        Raises:
            UpgradeIncomplete: A member is down, or runs an older release.
            NoQuorum: The membership cannot be read.
            DiskFull: This node cannot record the version.
        """
        before = self._version.current
        if before < NEWEST:
            others = await self._capable_nodes()
            if not is_dry_run:
                members = tuple(sorted({self._context.topology.node_id, *others}))
                self._trace_finalize(members)
                await self._prepare(others)
                self._context.tracer.emit(events.EnterVersion(NEWEST, members))
                self._context.tracer.flush()  # or a node that is killed now restarts in a version without this event
                await self._version.enter(NEWEST)
                await self._ask_all(others)  # so that they have entered it when this returns; the rest follow later
        return Finalized(before, NEWEST)

    def collect(self) -> Iterator[Metric]:
        yield metrics.CLUSTER_VERSION.of(self._version.current)
        yield metrics.CLUSTER_VERSION_SUPPORTED.of(NEWEST)

    async def _capable_nodes(self) -> set[str]:
        """Return the other members that are not dead. Raise UpgradeIncomplete unless all are up with this release."""
        context = self._context
        self._check(context.topology.others)  # names the nodes that are down, even if there is no quorum
        others = set((await self._register.read()).serving) - {context.topology.node_id}
        self._check(others)
        return others

    def _trace_finalize(self, members: tuple[str, ...]) -> None:
        own, peers = self._context.topology.node_id, self._context.peers
        capable = tuple(node for node in members if node == own or (peers.newest_version(node) or 0) >= NEWEST)
        self._context.tracer.emit(events.FinalizeUpgrade(NEWEST, members, capable))
        self._context.tracer.flush()  # or a kill could lose the event that justifies the RaiseFormat of other nodes

    def _check(self, nodes: Collection[str]) -> None:
        if found := obstacles(NEWEST, {node: self._context.peers.newest_version(node) for node in nodes}):
            raise self._incomplete("; ".join(found))

    async def _prepare(self, others: set[str]) -> None:
        """Have all members prepare the new version, as the first phase of finalizing, or raise UpgradeIncomplete.

        A node that has returned to an older release since the check makes this fail, so that no node uses the version.
        """
        await self._version.prepare(NEWEST)
        if failures := await self._ask_all(others):
            raise self._incomplete("; ".join(failures))
        if added := sorted(await self._capable_nodes() - others):
            raise self._incomplete(f"{', '.join(added)} joined meanwhile")

    async def _ask_all(self, nodes: Collection[str]) -> list[str]:
        """Ask nodes to prepare the newest version and to enter this node's current one. Return the error messages."""

        async def ask(node: str) -> str:
            try:
                cause = await self._context.peers.prepare_version(node, NEWEST, self._context.timing.request_s)
            except AmberioError as error:
                return str(error)
            self._context.tracer.emit(events.PrepareVersion(NEWEST, node, cause=(cause,) if cause else ()))
            return ""

        return list(filter(None, await asyncio.gather(*map(ask, sorted(nodes)))))

    def _incomplete(self, reason: str) -> UpgradeIncomplete:
        remedy = "start every node with the new release, or declare it dead (`amberio members dead`)"
        if self.is_finalizing:
            return UpgradeIncomplete(
                f"finalizing has begun, so do not roll back, but {reason}; {remedy}, and it completes by itself"
            )
        return UpgradeIncomplete(f"cannot finalize: {reason}; nothing was changed; {remedy}")

    async def _until_due(self) -> None:
        version = self._version
        while max(version.prepared, version.heard) == version.current:
            version.has_news.clear()
            await version.has_news.wait()
        version.has_news.clear()
        if version.heard == version.current or self.tasks[0].is_due:
            with suppress(TimeoutError):
                await asyncio.wait_for(version.has_news.wait(), RESUME_S)

    async def _resume(self) -> None:
        await self._version.enter(self._version.heard)
        if self.is_finalizing:
            await self.finalize()
