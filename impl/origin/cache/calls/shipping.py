"""The calls with which flushes and barriers find out what other nodes have yet to ship."""

import math

import msgspec

from impl.base.model import Rank
from impl.origin.cache.calls.common import BaseCall


class BarrierState(msgspec.Struct, frozen=True):
    """A node's response to a `Barrier`.

    Attributes:
        stamp: A stamp above those of all writes that the node has accepted.
        oldest: A stamp below which none of the writes in question is queued, or None if there are none.
        path: The object that has that stamp, or "". In a drain, a quarantined object that it needs takes precedence.
        is_quarantined: Whether that object is quarantined.
        unknown_slots: The node's slots about which the response says nothing.
        shipped: The number of the node's shipments since its start.
    """

    stamp: int
    oldest: int | None = None
    path: str = ""
    is_quarantined: bool = False
    unknown_slots: list[int] = []
    shipped: int = 0

    @property
    def bound(self) -> float:
        """The highest barrier that the node has passed."""
        return math.inf if self.oldest is None else self.oldest


class NodeBacklog(msgspec.Struct, frozen=True):
    """The first of a node's paths that are queued for origins, and of those that are quarantined.

    Each mapping gives the time of a path's oldest unshipped write in milliseconds since 1970, or 0 if it is unknown.
    `more_waiting` and `more_quarantined` count the paths that are not listed.
    """

    waiting: dict[str, int]
    quarantined: dict[str, int]
    more_waiting: int
    more_quarantined: int


class Barrier(BaseCall, frozen=True):
    """A call for a node's stamp, and for its oldest queued write. The response is `BarrierState`.

    Attributes:
        bucket: The bucket of the writes, or None for all.
        rank: The lowest rank of the writes, or None if only the stamp is wanted.
        stamp: The caller's highest barrier. The node gives later writes no lower stamp.
        needed: None if quarantined writes count as queued. Otherwise see `Backlogs.drain`.
    """

    bucket: str | None
    rank: Rank | None
    stamp: int
    needed: tuple[str, ...] | None = None


class ListBacklog(BaseCall, frozen=True):
    """A call for a node's unshipped and quarantined paths. The response is `NodeBacklog`."""


class ListShipments(BaseCall, frozen=True):
    """A call for a node's running and abandoned shipments. The response is `Shipments`."""

    with_unfinalized: bool = False


class Shipments(msgspec.Struct, frozen=True):
    """The requests of a node that may still reach an origin.

    Attributes:
        generations: The generation of each path that the node is shipping.
        moving: The ids of the origins to which the node makes progress.
        abandoned: The oldest generation of each path for which a request got no response, and may still arrive.
        has_unknown: Whether requests may arrive that `abandoned` lacks, as after a crash.
        peers: The nodes that may have read a head from this node recently enough for its request to arrive.
        has_reversible: Whether a late request could undo one of the node's shipped heads. This is determined only if
            the call has `with_unfinalized`.
    """

    generations: dict[str, int]
    moving: tuple[str, ...]
    abandoned: dict[str, int]
    has_unknown: bool
    peers: list[str]
    has_reversible: bool
