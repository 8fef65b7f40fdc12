"""Which slots this node can serve now: those of which it reaches a write quorum.

For operators and load balancers; safety never depends on it.
"""

from collections import Counter
from collections.abc import Iterator

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.cluster.peers import Peers
from impl.node.topology import Topology


class Quorums(Collector):
    """Counts the slots without a quorum."""

    def __init__(self, topology: Topology, peers: Peers) -> None:
        self._node_id = topology.node_id
        self._groups = topology.groups
        self._peers = peers

    def fault(self) -> str | None:
        """Why this node can serve no slot at all, with the fault of each missing node; None if it can serve one.

        A node that serves some slots stays in service. In a large cluster, two nodes that are down cost every node the
        quorum of some slots, and a load balancer would have no node left.
        """
        if self._slots_without() < len(self._groups):
            return None
        faults = "; ".join(f"{node}: {fault}" for node, fault in self._peers.faults().items())
        return f"{self._node_id} reaches no quorum, so it can serve nothing: {faults}"

    def collect(self) -> Iterator[Metric]:
        """The metric of this class, for Prometheus."""
        yield metrics.SLOTS_WITHOUT_QUORUM.of(self._slots_without())

    def _slots_without(self) -> int:
        away = self._peers.faults()
        return sum(
            slots
            for group, slots in Counter(self._groups if away else ()).items()
            if not group.is_quorum(set(group.nodes).difference(away), lambda side: side.write_quorum)
        )
