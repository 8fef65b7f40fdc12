"""What a node says of itself and of the others: for operators and routing. Only the time matters for safety."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from impl.cluster.epochs import Epochs
from impl.cluster.liveness import Liveness
from impl.cluster.peers import Peers
from impl.config.settings import Settings
from impl.model import DiskStatus
from impl.node.membership.addresses import described
from impl.node.quorums import Quorums
from impl.protocol.retention import QuorumTime
from impl.storage.disks import DiskSet
from impl.storage.reserve import Room


class Member(msgspec.Struct, frozen=True):
    """A node of the cluster as this one sees it."""

    node_id: str
    address: str
    status: str
    incarnation: int | None


class Status:
    """The status of one node. `room` knows which disks are full."""

    def __init__(
        self,
        settings: Settings,
        disks: DiskSet,
        room: Room,
        liveness: Liveness,
        peers: Peers,
        quorums: Quorums,
        *,
        epochs: Epochs,
        slots_behind: Callable[[], int],
    ) -> None:
        self._slots_behind = slots_behind
        self._settings = settings
        self.epochs = epochs
        self._disks = disks
        self._room = room
        self._liveness = liveness
        self._peers = peers
        self._quorums = quorums

    @property
    def is_draining(self) -> bool:
        """Does an operator want this node to get no new work?"""
        return self._liveness.draining

    def members(self) -> Sequence[Member]:
        """All nodes of the cluster, including this one."""
        others = self._peers.statuses()
        nodes = [described(self._settings, each) for each in self.epochs.current.members if each.state != "removed"]
        seen = [(node, others.get(node.node_id) or self._liveness.status(node.node_id)) for node in nodes]
        return [Member(node.node_id, str(node.advertise_addr), of.status, of.incarnation) for node, of in seen]

    def disks(self) -> Mapping[int, DiskStatus]:
        """The status of each disk of this node, by number."""
        full = self._room.full
        return {disk: _of_disk(is_up, disk in full) for disk, is_up in self._disks.health.items()}

    def catching_up(self) -> str | None:
        """What this node has yet to recover after the loss of a disk. Meanwhile, no other must be stopped."""
        behind = self._slots_behind()
        return f"catching up: {behind} slots are being recovered from other nodes" if behind else None

    def no_quorum(self) -> str | None:
        """Why this node can serve nothing though it is ready: it cannot reach enough others. None if it can serve."""
        return self._quorums.fault()

    def wrong_clock(self) -> str | None:
        """Why this node accepts no signed request, if its clock is the reason."""
        return self._liveness.clocks.fault()

    def quorum_time(self) -> QuorumTime:
        """The time by the clocks of most nodes."""
        return self._liveness.clocks.quorum_time()

    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]:
        """The same nodes, live ones that are not draining first."""
        return self._liveness.by_preference(nodes)


def _of_disk(is_healthy: bool, is_full: bool) -> DiskStatus:
    return "failed" if not is_healthy else "full" if is_full else "healthy"
