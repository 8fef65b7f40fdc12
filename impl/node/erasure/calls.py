"""What nodes ask each other about shards. Shards themselves travel as parts do (impl/cluster/wire.py)."""

import msgspec

from impl.model import PartRef
from impl.protocol.stripe_events import Task
from impl.protocol.striping import Copy


class Ask(msgspec.Struct, frozen=True, array_like=True):
    """A stripe that a call is about. With a `task`, the asker relies on the answer; `cause` is its trace event.

    `indexes` are the shards in question, if not all.
    """

    slot: int
    stripe: PartRef
    task: Task | None = None
    cause: str = ""
    indexes: tuple[int, ...] = ()


class Found(msgspec.Struct, frozen=True, array_like=True):
    """The shards of a stripe that a node has, and its trace event for saying so."""

    indexes: tuple[int, ...]
    event: str = ""


class Listed(msgspec.Struct, frozen=True, array_like=True):
    """The slot and name of each shard, and the slots whose disk is out of service."""

    names: list[tuple[int, str]]
    failed: list[int]


class Report(msgspec.Struct, frozen=True):
    """A finished pass of repair over `slots`, begun in `epoch`. `left` stripes were not whole at their homes by then.

    `silent` are the nodes that did not say what they hold.
    """

    epoch: int = -1
    slots: tuple[int, ...] = ()
    left: int = 0
    silent: tuple[str, ...] = ()


class _Call(msgspec.Struct, frozen=True, tag=True):
    pass


class FindShards(_Call, frozen=True):
    """Answered with a `Found` for each ask. With `verifies`, the holder reads the shards, and compares digests."""

    asks: list[Ask]
    verifies: bool = False


class ListShards(_Call, frozen=True):
    """Answered with `Listed`."""

    slots: tuple[int, ...]


class DenyStripes(_Call, frozen=True):
    """Answered by a replica in `epoch`: for each ask, its trace event if it has no use for the stripe, else None."""

    asks: list[Ask]
    epoch: int


class RetireShard(_Call, frozen=True):
    """Answered with whether the holder has deleted its copy, having verified all of `target`."""

    slot: int
    stripe: PartRef
    index: int
    target: tuple[Copy, ...]


class GetReport(_Call, frozen=True):
    """Answered with the latest `Report`."""


Call = FindShards | ListShards | DenyStripes | RetireShard | GetReport
