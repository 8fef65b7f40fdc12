"""The status of the whole cluster, once or as a stream. It needs no quorum: it is most wanted when there is none."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from math import inf
from typing import Final

import msgspec

from impl.api.admin.endpoints import NO_STORE, endpoint
from impl.api.admin.nodes import NodesAdmin
from impl.api.admin.relay import OfNode, Relay
from impl.api.admin.reports import ClusterStatus, NodeReport, NodeStatus, count_slots, status_of
from impl.api.http.exchange import UNKNOWN_LENGTH, Answer
from impl.api.node_face import Node
from impl.config.settings import NodeSettings, Settings
from impl.doors import Clock
from impl.model import ReplicaSet

EVERY_S: Final = 2.0
EVENTS_MAX: Final = 15
"""A stream then ends, so that its client must prove its permission again."""


class ClusterAdmin:
    """Asks all nodes for their reports. `table` has the nodes of each slot."""

    def __init__(
        self,
        node: Node,
        nodes: NodesAdmin,
        relay: Relay,
        settings: Settings,
        table: Sequence[Sequence[str]],
        clock: Clock,
    ) -> None:
        self._node = node
        self._nodes = nodes
        self._relay = relay
        self._settings = settings
        self._groups = Counter(map(frozenset, table))
        self._clock = clock
        group = ReplicaSet(tuple(table[0]), settings.replication.min_write_replicas)
        self._quorum = max(group.write_quorum, group.read_quorum)
        self._asking = asyncio.Lock()
        self._event, self._event_s = b"", -inf

    @endpoint("GET", "/cluster", "GetCluster")
    async def status(self) -> ClusterStatus:
        """The health of the cluster, its slots, and the report of each node."""
        reports, failures = await self._relay.call_all(self._nodes.report, OfNode)
        slots = count_slots(self._groups, reports, self._quorum)
        problems = [*failures.items(), *((node, text) for node, own in reports.items() for text in own.problems)]
        return ClusterStatus(
            cluster_id=self._node.cluster_id,
            seen_from=self._node.node_id,
            time_ms=self._clock.now_ms(),
            health="unavailable" if slots.unavailable else "degraded" if problems else "healthy",
            problems=[text if text.startswith(f"{node} ") else f"{node}: {text}" for node, text in sorted(problems)],
            replicas=self._settings.replication.factor,
            write_quorum=self._settings.replication.min_write_replicas,
            can_spare_a_node=self._quorum < self._settings.replication.factor,
            slots=slots,
            nodes=[self._of_node(node, reports.get(node.node_id)) for node in self._settings.nodes],
        )

    @endpoint("GET", "/cluster/events", "WatchCluster", needs=("admin:GetCluster",))
    async def watch(self) -> Answer:
        """The status of the cluster every two seconds, for half a minute, as server-sent events."""
        headers = (("Content-Type", "text/event-stream"), NO_STORE, ("x-accel-buffering", "no"))
        return Answer(200, headers, self._events(), UNKNOWN_LENGTH)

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

    def _of_node(self, node: NodeSettings, report: NodeReport | None) -> NodeStatus:
        slots = sum(count for nodes, count in self._groups.items() if node.node_id in nodes)
        return NodeStatus(node.node_id, node.rack, str(node.advertise_addr), slots, status_of(report), report)
