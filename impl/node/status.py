"""Reports the health of a node and its peers to operators and load balancers. Safety never depends on it."""

from collections import Counter
from collections.abc import Mapping, Sequence

from impl.base.model import DiskStatus
from impl.node.context import NodeContext
from impl.node.interface import MemberStatus
from impl.node.topology import described


def members(context: NodeContext) -> Sequence[MemberStatus]:
    """Return the address and the health of each node that has not been removed, including this one."""
    others = context.peers.statuses()
    nodes = [described(context.settings, each) for each in context.epochs.current.members if each.state != "removed"]
    seen = [(node, others.get(node.node_id) or context.liveness.status(node.node_id)) for node in nodes]
    return [MemberStatus(node.node_id, str(node.advertise_addr), of.status, of.incarnation) for node, of in seen]


def disks(context: NodeContext) -> Mapping[int, DiskStatus]:
    """Return "healthy", "full" or "failed" for each disk of this node, by disk number."""
    full = context.free_space.full
    return {disk: _of_disk(is_up, disk in full) for disk, is_up in context.disk_health().items()}


def catching_up(context: NodeContext) -> str | None:
    """Return a message with the number of slots that this node must still recover after a lost disk, or None.

    No other node must be stopped while there is such a message.
    """
    behind = context.slots_behind()
    return f"catching up: {behind} slots are being recovered from other nodes" if behind else None


def no_quorum(context: NodeContext) -> str | None:
    """Return a message with each unreachable node's error if this node has a quorum for no slot, else None.

    A node that serves some slots stays in service. In a large cluster, two nodes that are down cost every node the
    quorum of some slots, and a stricter rule would leave a load balancer without any node.
    """
    if slots_without_quorum(context) < len(context.topology.groups):
        return None
    errors = "; ".join(f"{node}: {error}" for node, error in context.peers.unreachable().items())
    return f"{context.topology.node_id} reaches no quorum, so it can serve nothing: {errors}"


def slots_without_quorum(context: NodeContext) -> int:
    """Return the number of slots for which this node cannot reach a write quorum."""
    away = context.peers.unreachable()
    return sum(
        slots
        for group, slots in Counter(context.topology.groups if away else ()).items()
        if not group.is_quorum(set(group.nodes).difference(away), lambda side: side.write_quorum)
    )


def _of_disk(is_healthy: bool, is_full: bool) -> DiskStatus:
    return "failed" if not is_healthy else "full" if is_full else "healthy"
