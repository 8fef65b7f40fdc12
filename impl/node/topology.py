"""The cluster as one node sees it: who it is, the other nodes, and which of them hold which slot."""

from collections.abc import Callable, Iterator, Sequence
from itertools import count

from impl.cluster.epochs import Epochs
from impl.cluster.handshake import NodeIdentity
from impl.model import ReplicaSet, slot_of
from impl.protocol.membership import Membership

Locate = Callable[[str], tuple[int, ReplicaSet]]
"""path -> its slot, and the slot's replica set."""


class Topology:
    """Where everything is in the node's `epoch`. The lists change in place, so copy one before awaiting in its loop.

    `nodes` may hold slots, `others` are the other nodes that may coordinate, and `groups` has the replica set of each
    slot. This node holds `slots`, and may have parts of `stored_slots`. If it `is_serving`, it may coordinate.
    """

    def __init__(self, identity: NodeIdentity, nodes: Sequence[str], groups: Sequence[ReplicaSet]) -> None:
        self.identity = identity
        self.node_id = identity.node_id
        self.epoch = 0
        self.is_serving = self.node_id in nodes
        self.nodes = list(nodes)
        self.others = [node for node in nodes if node != self.node_id]
        self.groups = list(groups)
        self.slots = self._held()
        self.stored_slots = list(range(len(groups) if self.is_serving else 0))  # any node caches what is imported

    def follow(self, membership: Membership) -> None:
        """Enter a later epoch."""
        self.epoch = membership.epoch
        self.is_serving = self.node_id in membership.serving
        self.nodes[:] = membership.present
        self.others[:] = (node for node in membership.serving if node != self.node_id)
        self.groups[:] = membership.groups
        self.slots[:] = self._held()
        self.stored_slots[:] = range(len(self.groups) if self.is_serving else 0)

    def _held(self) -> list[int]:
        return [slot for slot, group in enumerate(self.groups) if self.node_id in group.nodes]

    def is_foreign(self, path: str) -> bool:
        """Is the path in a slot that this node does not hold, though it may have once?"""
        return self.epoch > 0 and self.node_id not in self.locate(path)[1].nodes

    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        """The slot of a path, and its replica set."""
        slot = slot_of(path, len(self.groups))
        return slot, self.groups[slot]

    def read_ids(self, purpose: str) -> Iterator[str]:
        """Names for this node's reads in traces, unique in the cluster; each `purpose` is used by one reader."""
        prefix = f"{self.node_id}.{self.identity.incarnation}.{purpose}"
        return (f"{prefix}{number}" for number in count(1))


def topology_of(identity: NodeIdentity, epochs: Epochs) -> Topology:
    """The cluster as this node sees it, now and in later epochs."""
    topology = Topology(identity, epochs.current.present, epochs.current.groups)
    epochs.follow(topology.follow)
    return topology
