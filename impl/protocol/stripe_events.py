"""The trace events of stripes, named after the actions of spec/striping/Striping.tla. For the format see events.py."""

from typing import Annotated, ClassVar

import msgspec
from msgspec import Meta

Index = Annotated[int, Meta(ge=0, description="of a shard: the data first, then local parities, then global ones")]
Task = Annotated[tuple[str, int, int], Meta(description="one attempt of a node: its id, incarnation, and a number")]
Copies = Annotated[tuple[tuple[str, Index], ...], Meta(description="shards, each with the node that has it")]


class Shape(msgspec.Struct, frozen=True):
    """A code: `k` data shards, `local` parities of equal groups of them, and `m` global parities."""

    k: int
    local: int
    m: int


class _Event(msgspec.Struct, frozen=True, tag=True, tag_field="event", kw_only=True):
    is_durable: ClassVar[bool] = False
    stripe: Annotated[str, Meta(description="slot/digest.size.code")]
    task: Task
    cause: tuple[str, ...] = ()


class StoreShard(_Event, frozen=True, kw_only=True):
    """A holder has fsynced a shard, or has found it intact."""

    index: Index


class FindShards(_Event, frozen=True, kw_only=True):
    """A holder tells a replica which shards of a stripe it has."""

    indexes: tuple[Index, ...]


class VerifyShards(_Event, frozen=True, kw_only=True):
    """A holder has read shards and compared their digests, for another that wants to delete its copy."""

    indexes: tuple[Index, ...]


class StoreStripe(_Event, frozen=True, kw_only=True):
    """A coordinator has enough shards stored to propose a head that names the stripe."""

    code: Shape
    counted: Copies


class StoreOnDisks(_Event, frozen=True, kw_only=True):
    """The same for the only node of a cluster. `on_disks` has each shard with its disk in place of the node."""

    code: Shape
    counted: Copies
    on_disks: Copies


class PinStripe(_Event, frozen=True, kw_only=True):
    """A replica is about to accept a head that names a stripe."""


class AdmitStripe(_Event, frozen=True, kw_only=True):
    """A replica has found enough shards to accept such a head."""

    code: Shape
    counted: Copies


class NameStripe(_Event, frozen=True, kw_only=True):
    """A replica proceeds to accept the head, whose predecessor there did not name the stripe."""


class UnpinStripe(_Event, frozen=True, kw_only=True):
    """That head is durable at the replica, or has failed."""


class RebuildShards(_Event, frozen=True, kw_only=True):
    """A repair has computed shards from others, or fetched them to store them elsewhere."""

    code: Shape
    sources: Copies
    indexes: tuple[Index, ...]


class MarkShard(_Event, frozen=True, kw_only=True):
    """A holder begins to find out whether it may delete a shard."""

    index: Index


class DenyStripe(_Event, frozen=True, kw_only=True):
    """A replica tells a holder that none of its heads names a stripe, or is about to."""


class CollectShard(_Event, frozen=True, kw_only=True):
    """A holder deletes a shard of a stripe that all `replicas` of its slot have denied."""

    index: Index
    replicas: tuple[str, ...]


class RetireShard(_Event, frozen=True, kw_only=True):
    """A holder deletes its copy of a shard, having verified the whole stripe on others of the cluster's `nodes`."""

    index: Index
    code: Shape
    target: Copies
    nodes: int


StripeEvent = (
    StoreShard
    | FindShards
    | VerifyShards
    | StoreStripe
    | StoreOnDisks
    | PinStripe
    | AdmitStripe
    | NameStripe
    | UnpinStripe
    | RebuildShards
    | MarkShard
    | DenyStripe
    | CollectShard
    | RetireShard
)
