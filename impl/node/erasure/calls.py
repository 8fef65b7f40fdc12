"""The requests and responses that nodes exchange about shards.

The contents of shards travel separately, in the same way as parts (impl/cluster/wire.py).
"""

import msgspec

from impl.base.model import PartRef
from impl.protocol.stripe_events import Task
from impl.protocol.striping import Copy


class StripeQuery(msgspec.Struct, frozen=True, array_like=True):
    """The identification of one stripe in a request to another node.

    Attributes:
        task: The sender's attempt that will rely on the response, or None if the sender only wants information. A
            holder cancels any planned deletion of the shards that it reports to a task.
        cause: The id of the sender's trace event, or "".
        indexes: The indexes of the shards in question, or () for all shards.
    """

    slot: int
    stripe: PartRef
    task: Task | None = None
    cause: str = ""
    indexes: tuple[int, ...] = ()


class FoundShards(msgspec.Struct, frozen=True, array_like=True):
    """The indexes of the shards of a stripe that a node has, and the id of that report's trace event, or ""."""

    indexes: tuple[int, ...]
    event: str = ""


class ShardListing(msgspec.Struct, frozen=True, array_like=True):
    """A node's list of its shards in some slots.

    `names` has the slot and the file name of each shard. `failed` has the slots for which a disk is out of service.
    """

    names: list[tuple[int, str]]
    failed: list[int]


class RepairReport(msgspec.Struct, frozen=True):
    """The result of a node's latest finished pass of stripe repair.

    Attributes:
        epoch: The membership epoch in which the pass began, or -1 if no pass has finished.
        slots: The slots that the pass covered.
        left: The number of stripes whose shards still have to be rebuilt, or moved to their assigned nodes.
        silent: The nodes that did not list their shards, or reported a failed disk.
    """

    epoch: int = -1
    slots: tuple[int, ...] = ()
    left: int = 0
    silent: tuple[str, ...] = ()


class _ShardCall(msgspec.Struct, frozen=True, tag=True):
    pass


class FindShards(_ShardCall, frozen=True):
    """A request to report which shards of some stripes a node has.

    The response has one `FoundShards` for each query. If `verifies` is true, the node reads the shards, and reports
    only those that match their digests.
    """

    asks: list[StripeQuery]
    verifies: bool = False


class LocateShards(_ShardCall, frozen=True):
    """A request to report on which of its disks a node has the shards of a stripe.

    The response maps shard indexes to disk numbers.
    """

    slot: int
    stripe: PartRef


class ListShards(_ShardCall, frozen=True):
    """A request to list a node's shards in some slots. The response is a `ShardListing`."""

    slots: tuple[int, ...]


class DenyStripes(_ShardCall, frozen=True):
    """A request that a replica confirm that none of its heads refers to some stripes.

    The response has one item for each query: the id of a trace event ("" without tracing) if the stripe is
    unreferenced, and None if it may be needed. The replica refuses unless it is in the membership epoch `epoch`.
    """

    asks: list[StripeQuery]
    epoch: int


class RetireShard(_ShardCall, frozen=True):
    """A request that a node delete its surplus copy of the shard `index` of a stripe.

    The node first verifies all copies in `target`, the (node, index) pairs that are to remain. The response is True if
    the node has deleted its copy.
    """

    slot: int
    stripe: PartRef
    index: int
    target: tuple[Copy, ...]


class GetReport(_ShardCall, frozen=True):
    """A request for the `RepairReport` of a node's latest pass of stripe repair."""


ShardCall = FindShards | LocateShards | ListShards | DenyStripes | RetireShard | GetReport
