"""What nodes ask each other about shards. Shards themselves travel as parts do (impl/cluster/wire.py)."""

import msgspec

from impl.base.model import PartRef
from impl.protocol.stripe_events import Task
from impl.protocol.striping import Copy


class StripeQuery(msgspec.Struct, frozen=True, array_like=True):
    """A stripe that a call is about. With a `task`, the sender relies on the response; `cause` is its trace event.

    `indexes` are the shards in question, if not all.
    """

    slot: int
    stripe: PartRef
    task: Task | None = None
    cause: str = ""
    indexes: tuple[int, ...] = ()


class FoundShards(msgspec.Struct, frozen=True, array_like=True):
    """The shards of a stripe that a node has, and the trace event of that report."""

    indexes: tuple[int, ...]
    event: str = ""


class ShardListing(msgspec.Struct, frozen=True, array_like=True):
    """The slot and name of each shard, and the slots whose disk is out of service."""

    names: list[tuple[int, str]]
    failed: list[int]


class RepairReport(msgspec.Struct, frozen=True):
    """A finished pass of repair over `slots`, begun in `epoch`. `left` stripes were not whole at their homes by then.

    `silent` are the nodes that did not say what they hold.
    """

    epoch: int = -1
    slots: tuple[int, ...] = ()
    left: int = 0
    silent: tuple[str, ...] = ()


class _ShardCall(msgspec.Struct, frozen=True, tag=True):
    pass


class FindShards(_ShardCall, frozen=True):
    """Answered with a `FoundShards` for each query. With `verifies`, the holder checks the shards' digests."""

    asks: list[StripeQuery]
    verifies: bool = False


class LocateShards(_ShardCall, frozen=True):
    """Answered with the number of the disk that has each shard, by index. From cluster version 2."""

    slot: int
    stripe: PartRef


class ListShards(_ShardCall, frozen=True):
    """Answered with `ShardListing`."""

    slots: tuple[int, ...]


class DenyStripes(_ShardCall, frozen=True):
    """Answered by a replica in `epoch`: per query, its trace event if it does not reference the stripe, else None."""

    asks: list[StripeQuery]
    epoch: int


class RetireShard(_ShardCall, frozen=True):
    """Answered with whether the holder has deleted its copy, having verified all of `target`."""

    slot: int
    stripe: PartRef
    index: int
    target: tuple[Copy, ...]


class GetReport(_ShardCall, frozen=True):
    """Answered with the latest `RepairReport`."""


ShardCall = FindShards | LocateShards | ListShards | DenyStripes | RetireShard | GetReport
