"""What a node reports of itself and of the others, for operators and load balancers. Safety never depends on it."""

from collections import Counter
from collections.abc import Mapping, Sequence

from impl.base.model import DiskStatus
from impl.node.context import NodeContext
from impl.node.interface import MemberStatus
from impl.node.topology import described


def members(context: NodeContext) -> Sequence[MemberStatus]:
    """All nodes of the cluster, including this one."""
    others = context.peers.statuses()
    nodes = [described(context.settings, each) for each in context.epochs.current.members if each.state != "removed"]
    seen = [(node, others.get(node.node_id) or context.liveness.status(node.node_id)) for node in nodes]
    return [MemberStatus(node.node_id, str(node.advertise_addr), of.status, of.incarnation) for node, of in seen]


def disks(context: NodeContext) -> Mapping[int, DiskStatus]:
    """The status of each disk of this node, by number."""
    full = context.free_space.full
    return {disk: _of_disk(is_up, disk in full) for disk, is_up in context.disk_health().items()}


def catching_up(context: NodeContext) -> str | None:
    """What this node has yet to recover after the loss of a disk. Meanwhile, no other must be stopped."""
    behind = context.slots_behind()
    return f"catching up: {behind} slots are being recovered from other nodes" if behind else None


def no_quorum(context: NodeContext) -> str | None:
    """Why this node can serve no slot at all, with the error of each missing node; None if it can serve one.

    A node that serves some slots stays in service. In a large cluster, two nodes that are down cost every node the
    quorum of some slots, and a load balancer would have no node left.
    """
    if slots_without_quorum(context) < len(context.topology.groups):
        return None
    errors = "; ".join(f"{node}: {error}" for node, error in context.peers.unreachable().items())
    return f"{context.topology.node_id} reaches no quorum, so it can serve nothing: {errors}"


def slots_without_quorum(context: NodeContext) -> int:
    """The number of slots of which this node reaches no write quorum."""
    away = context.peers.unreachable()
    return sum(
        slots
        for group, slots in Counter(context.topology.groups if away else ()).items()
        if not group.is_quorum(set(group.nodes).difference(away), lambda side: side.write_quorum)
    )


def _of_disk(is_healthy: bool, is_full: bool) -> DiskStatus:
    return "failed" if not is_healthy else "full" if is_full else "healthy"
