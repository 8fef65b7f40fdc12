"""The admin operations on the whole cluster: reporting its status, and raising its version.

The status needs no quorum, because operators need it most when there is none.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from math import inf
from typing import Final

import msgspec

from impl.api.admin.endpoints import NO_STORE, endpoint
from impl.api.admin.nodes import NodesAdmin
from impl.api.admin.relay import OfNode, Relay
from impl.api.admin.reports import ClusterStatus, Moving, NodeReport, NodeStatus, count_slots, status_of
from impl.api.http.exchange import UNKNOWN_LENGTH, Response
from impl.base.environment import Clock
from impl.base.model import ReplicaSet
from impl.node.interface import Node
from impl.node.membership.calls import MoveProgress
from impl.node.upgrades import Finalized, Upgrades

EVERY_S: Final = 2.0
EVENTS_MAX: Final = 15
"""The number of events after which a status stream ends, so that its client must be authorized again."""


class Finalization(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to finalize an upgrade. If `dry_run` is true, it only checks that all nodes are ready."""

    dry_run: bool = False


class ClusterAdmin:
    """The section of the admin API that reports the cluster's status and finalizes upgrades.

    The status combines the reports of all nodes. `ask_progress` returns the progress of a membership change, by node
    id.
    """

    def __init__(
        self,
        node: Node,
        nodes: NodesAdmin,
        relay: Relay,
        clock: Clock,
        ask_progress: Callable[[], Awaitable[Mapping[str, MoveProgress]]],
        upgrades: Upgrades,
    ) -> None:
        self._upgrades = upgrades
        self._ask_progress = ask_progress
        self._node = node
        self._nodes = nodes
        self._relay = relay
        self._clock = clock
        self._asking = asyncio.Lock()
        self._event, self._event_s = b"", -inf

    @endpoint("GET", "/cluster", "GetCluster")
    async def status(self) -> ClusterStatus:
        """Return the health of the cluster, the availability of its slots, and the report of each node."""
        reports, failures = await self._relay.call_all(self._nodes.report, OfNode)
        moving = await self._moving()
        membership = self._node.membership()
        groups = Counter(membership.groups)
        slots = count_slots(membership.groups, reports)
        problems = [*failures.items(), *((node, text) for node, own in reports.items() for text in own.problems)]
        return ClusterStatus(
            cluster_id=self._node.cluster_id,
            seen_from=self._node.node_id,
            time_ms=self._clock.now_ms(),
            health="unavailable" if slots.unavailable else "degraded" if problems else "healthy",
            problems=[text if text.startswith(f"{node} ") else f"{node}: {text}" for node, text in sorted(problems)],
            version=self._upgrades.version,
            is_finalizing=self._upgrades.is_finalizing,
            epoch=membership.epoch,
            slots_moving=membership.slots_moving,
            are_moves_paused=membership.pace.is_paused,
            replicas=membership.placement.factor,
            write_quorum=membership.placement.write_quorum,
            can_spare_a_node=all(group.both_quorums() < len(group.nodes) for group in groups),
            slots=slots,
            nodes=self._of_nodes(groups, reports, moving),
        )

    @endpoint("GET", "/cluster/events", "WatchCluster", needs=("admin:GetCluster",))
    async def watch(self) -> Response:
        """Stream the status of the cluster as server-sent events, every two seconds for half a minute."""
        headers = (("Content-Type", "text/event-stream"), NO_STORE, ("x-accel-buffering", "no"))
        return Response(200, headers, self._events(), UNKNOWN_LENGTH)

    @endpoint("POST", "/cluster/finalize", "FinalizeUpgrade")
    async def finalize(self, params: Finalization) -> Finalized:
        """Raise the cluster version to that of this release. Afterwards, no node can be downgraded."""
        return await self._upgrades.finalize(is_dry_run=params.dry_run)

    async def _events(self) -> AsyncIterator[bytes]:
        for _ in range(EVENTS_MAX):
            yield await self._shared_event()
            if self._node.not_ready():  # an open stream would hold up a drain
                return
            await self._clock.sleep(EVERY_S)

    async def _shared_event(self) -> bytes:
        async with self._asking:
            if self._clock.monotonic_s() - self._event_s > EVERY_S / 2:
                self._event = b"data: %s\n\n" % msgspec.json.encode(await self.status())
                self._event_s = self._clock.monotonic_s()
            return self._event

    async def _moving(self) -> dict[str, Moving]:
        if self._node.membership().is_stable:
            return {}
        progress, now = await self._ask_progress(), self._node.membership()
        found = {}
        for member in now.members:
            own, slots = progress.get(member.node, MoveProgress()), now.receiving[member.node]
            copied = (own.paths, own.size_bytes) if slots else (0, 0)
            found[member.node] = Moving(member.state, slots, *copied, own.notes)
        return found

    def _of_nodes(
        self, groups: Mapping[ReplicaSet, int], reports: Mapping[str, NodeReport], moving: Mapping[str, Moving]
    ) -> list[NodeStatus]:
        racks = {member.node: member.rack for member in self._node.membership().members}
        found = []
        for member in self._node.members():
            node, report = member.node_id, reports.get(member.node_id)
            slots = sum(count for group, count in groups.items() if node in group.nodes)
            status = status_of(report)
            last = self._last_reported(node, report)
            found.append(NodeStatus(node, racks[node], member.address, slots, status, report, moving.get(node), *last))
        return found

    def _last_reported(self, node: str, report: NodeReport | None) -> tuple[str | None, int | None]:
        """Return a node's release and its number of failed disks.

        If `report` is None, return the values that the node last announced, or (None, None) if they are unknown.
        """
        if report is not None:
            return report.release, sum(disk.status == "failed" for disk in report.disks)
        facts = self._upgrades.facts_of(node)
        return (facts.release, facts.failed_disks) if facts else (None, None)
