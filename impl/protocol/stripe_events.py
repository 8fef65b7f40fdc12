"""The trace events of stripes, named after the actions of spec/striping/Striping.tla. For the format see events.py."""

from typing import Annotated, ClassVar

import msgspec
from msgspec import Meta

Index = Annotated[int, Meta(ge=0, description="of a shard: the data first, then local parities, then global ones")]
Task = Annotated[tuple[str, int, int], Meta(description="one attempt of a node: its id, incarnation, and a number")]
Copies = Annotated[tuple[tuple[str, Index], ...], Meta(description="shards, each with the node that has it")]


class Shape(msgspec.Struct, frozen=True):
    """The parameters of an erasure code: `k` data shards, `local` local parities and `m` global parities.

    Each local parity covers one of `local` equal groups of the data shards.
    """

    k: int
    local: int
    m: int


class _Event(msgspec.Struct, frozen=True, tag=True, tag_field="event", kw_only=True):
    is_durable: ClassVar[bool] = False
    stripe: Annotated[str, Meta(description="slot/digest.size.code")]
    task: Task
    cause: tuple[str, ...] = ()


class LocateStripe(_Event, frozen=True, kw_only=True):
    """A node states the replicas of a stripe's slot in its membership epoch, on which all nodes must agree.

    `active` is the number of nodes that take shards in that epoch.
    """

    epoch: int
    replicas: tuple[str, ...]
    active: int


class StoreShard(_Event, frozen=True, kw_only=True):
    """A node has durably stored a shard of a stripe, or has found that it already has an intact copy."""

    index: Index


class FindShards(_Event, frozen=True, kw_only=True):
    """A node reports to a replica which shards of a stripe it holds."""

    indexes: tuple[Index, ...]


class VerifyShards(_Event, frozen=True, kw_only=True):
    """A node has verified the digests of its shards, for another node that wants to delete a surplus copy."""

    indexes: tuple[Index, ...]


class StoreStripe(_Event, frozen=True, kw_only=True):
    """A coordinator has stored enough shards (`counted`) to propose a head that refers to the stripe."""

    code: Shape
    counted: Copies


class StoreOnDisks(_Event, frozen=True, kw_only=True):
    """The only node of a cluster has stored enough shards on its disks to propose a head that refers to the stripe.

    `on_disks` lists each shard with its disk in place of the node.
    """

    code: Shape
    counted: Copies
    on_disks: Copies


class PinStripe(_Event, frozen=True, kw_only=True):
    """A replica protects a stripe from collection, because it is about to accept a head that refers to the stripe."""


class AdmitStripe(_Event, frozen=True, kw_only=True):
    """A replica has found enough shards (`counted`) to accept a head that refers to the stripe."""

    code: Shape
    counted: Copies


class NameStripe(_Event, frozen=True, kw_only=True):
    """A replica proceeds to accept a head that refers to a stripe which its previous head did not refer to."""


class UnpinStripe(_Event, frozen=True, kw_only=True):
    """A replica ends the protection of `PinStripe`, because the write of the head is durable or has failed."""


class ReferenceStripe(_Event, frozen=True, kw_only=True):
    """A replica has committed a head that refers to a stripe. `task` identifies this reference."""


class ReleaseStripe(_Event, frozen=True, kw_only=True):
    """The reference of a `ReferenceStripe` ends, because its head was replaced, or may be gone."""


class RebuildShards(_Event, frozen=True, kw_only=True):
    """A repair has computed the shards in `indexes` from `sources`, or has fetched them to store them elsewhere."""

    code: Shape
    sources: Copies
    indexes: tuple[Index, ...]


class MarkShard(_Event, frozen=True, kw_only=True):
    """A node marks one of its shards as a candidate for deletion, before it checks whether the shard is needed."""

    index: Index


class DenyStripe(_Event, frozen=True, kw_only=True):
    """A replica reports to a shard's holder that none of its heads refers to the stripe, or is about to."""


class CollectShard(_Event, frozen=True, kw_only=True):
    """A node deletes a shard, because all `replicas` of the slot have reported that no head refers to the stripe."""

    index: Index
    replicas: tuple[str, ...]


class RetireShard(_Event, frozen=True, kw_only=True):
    """A node deletes its surplus copy of a shard, after verifying a complete set of shards (`target`).

    `nodes` is the number of nodes in the cluster.
    """

    index: Index
    code: Shape
    target: Copies
    nodes: int


StripeEvent = (
    LocateStripe
    | StoreShard
    | FindShards
    | VerifyShards
    | StoreStripe
    | StoreOnDisks
    | PinStripe
    | AdmitStripe
    | NameStripe
    | UnpinStripe
    | ReferenceStripe
    | ReleaseStripe
    | RebuildShards
    | MarkShard
    | DenyStripe
    | CollectShard
    | RetireShard
)
