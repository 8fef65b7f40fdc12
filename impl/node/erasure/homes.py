"""Decides which erasure code the bodies of a path get, and on which nodes their shards belong."""

from collections.abc import Callable
from typing import NamedTuple

from impl.base.model import Code
from impl.cluster.endpoint import Epochs
from impl.config.storage import BodySettings
from impl.protocol.placement import Site, homes
from impl.protocol.striping import is_durable


class StripeLayout(NamedTuple):
    """The intended placement of the shards of a slot's stripes.

    Attributes:
        nodes: The home of each shard, by index: the node on which the shard belongs.
        domain: A function that returns the failure domain of a node. That is its rack if the stripe can survive the
            loss of a rack, and otherwise the node itself.
        is_durable: True if a complete stripe survives the loss of any one failure domain.
        is_by_disk: True if all shards are on this node, whose disks are then the failure domains.
    """

    nodes: tuple[str, ...]
    domain: Callable[[str], str]
    is_durable: bool
    is_by_disk: bool = False


class Homes:
    """Computes the erasure code of a path, and the nodes on which shards belong, for the current membership.

    Only active nodes are assigned shards, and not those that are leaving or dead. `disks` must return the number of
    disks over which this node spreads shards if it is the only active node, and otherwise 1.
    """

    def __init__(self, epochs: Epochs, settings: BodySettings, disks: Callable[[], int] = lambda: 1) -> None:
        self._disks = disks
        self._epochs = epochs
        self._settings = settings
        self._basis = epochs.current.members, 1
        self._layouts: dict[tuple[int, Code], StripeLayout] = {}

    @property
    def active(self) -> int:
        """The number of active nodes, which are those that can be assigned shards."""
        return len(self._epochs.current.nodes("active"))

    def code_of(self, path: str, slot: int) -> Code | None:
        """Return the erasure code for the bodies of a path, or None if they are to be replicated.

        The result is also None if the cluster has become too small for the configured code.
        """
        code = self._settings.code_of(path)
        if code is None or (code.k == 1 and code.width == self._epochs.current.factor):
            return None
        return code if self.of(slot, code).is_durable else None

    def of(self, slot: int, code: Code) -> StripeLayout:
        """Return the layout that says on which nodes the shards of a slot's stripes with this code belong."""
        members, disks = self._epochs.current.members, self._disks()
        if members is not self._basis[0] or disks != self._basis[1]:
            self._basis, self._layouts = (members, disks), {}
        if (slot, code) not in self._layouts:
            sites = [Site(each.node, each.rack, each.weight) for each in members if each.state == "active"]
            nodes, racks = homes(slot, sites, code.width), {each.node: each.rack for each in members}
            whole = [(node, index) for index, node in enumerate(nodes)]
            domain = racks.__getitem__ if is_durable(code, whole, racks.__getitem__) else str
            if disks > 1:
                whole = [(str(index % disks), index) for index in range(code.width)]
            self._layouts[slot, code] = StripeLayout(nodes, domain, is_durable(code, whole), disks > 1)
        return self._layouts[slot, code]
