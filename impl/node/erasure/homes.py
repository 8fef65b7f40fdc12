"""How the bodies of a path should be coded, and where their shards belong, in the current epoch."""

from collections.abc import Callable
from typing import NamedTuple

from impl.base.model import Code
from impl.cluster.endpoint import Epochs
from impl.config.storage import BodySettings
from impl.protocol.placement import Site, homes
from impl.protocol.striping import is_durable


class StripeLayout(NamedTuple):
    """The node of each shard, and the failure domain of each node: its rack, if the code tolerates losing one.

    `is_by_disk`: all shards are on this node, whose disks are the failure domains.
    """

    nodes: tuple[str, ...]
    domain: Callable[[str], str]
    is_durable: bool
    is_by_disk: bool = False


class Homes:
    """Shards belong on active nodes; those that are leaving or dead get none.

    `disks` returns over how many disks this node spreads shards, if it is the only active one; else 1.
    """

    def __init__(self, epochs: Epochs, settings: BodySettings, disks: Callable[[], int] = lambda: 1) -> None:
        self._disks = disks
        self._epochs = epochs
        self._settings = settings
        self._basis = epochs.current.members, 1
        self._layouts: dict[tuple[int, Code], StripeLayout] = {}

    @property
    def active(self) -> int:
        """How many nodes can be homes."""
        return len(self._epochs.current.nodes("active"))

    def code_of(self, path: str, slot: int) -> Code | None:
        """The code for a path's bodies. None, for replication, also if the cluster has become too small for it."""
        code = self._settings.code_of(path)
        if code is None or (code.k == 1 and code.width == self._epochs.current.factor):
            return None
        return code if self.of(slot, code).is_durable else None

    def of(self, slot: int, code: Code) -> StripeLayout:
        """Where the shards of a slot's stripes belong."""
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
