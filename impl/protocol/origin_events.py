"""The trace events of lookups, cached pages and the order of shipping.

They are named after the actions of Lookup.tla, Pages.tla and Order.tla, and are written only if all paths are traced.
See events.py for the format.
"""

from typing import Annotated, ClassVar, Literal

import msgspec
from msgspec import Meta

Place = Annotated[str, Meta(description="the offset of a page and a digest of its bytes, as offset:digest")]
Awaited = Annotated[int, Meta(description="the lowest rank to wait for: 2 for overwrites, 3 for new keys")]
Source = Literal["origin", "peer", "list", "index"]
Published = Literal["object", "missing", "unknown", "no_index"]
"""The states that an eviction can publish. Only releases before 1.6 have `no_index`, for the default origin."""


class _Event(msgspec.Struct, frozen=True, tag=True, tag_field="event", kw_only=True):
    is_durable: ClassVar[bool] = False
    cause: tuple[str, ...] = ()


class _OfLookup(_Event, frozen=True, kw_only=True):
    lookup: Annotated[str, Meta(description="identifies one response of an origin, or one eviction of a register")]
    subject: Annotated[str, Meta(description="the path, or the prefix of a list")]


class _Timed(_OfLookup, frozen=True, kw_only=True):
    age_ms: Annotated[int, Meta(description="since the request; for Forget, since the shipment was finalized")]
    lifetime_ms: int


class Ask(_OfLookup, frozen=True, kw_only=True):
    """A node has learned what the origin holds: from the origin itself, a peer that has asked, a list or the index.

    `etag` is null for a missing object, and for a list. If `is_hidden` is true, the object counts as missing, for
    example because it is a stale copy that a transfer has left behind.
    """

    source: Source
    etag: str | None
    is_hidden: bool


class Import(_Timed, frozen=True, kw_only=True):
    """A node has written the head of the origin's object into the register.

    `found_register` is true if that has replaced a write which the lookup had not seen. `was_forgotten` is true if the
    replicas may have forgotten an earlier register of the path.
    """

    etag: str
    found_register: bool
    was_forgotten: bool


class Answer(_Timed, frozen=True, kw_only=True):
    """A node relies on the origin's response that an object is missing, or on the entries of the origin's list."""

    found_register: bool


class Forget(_Timed, frozen=True, kw_only=True):
    """A node proposes to evict the register of an object or a deletion that was shipped.

    `published` is the state of the key that the node has published in the origin's index before (IndexedLookup.tla).
    """

    is_deleted: bool
    published: Published


class _OfPages(_Event, frozen=True, kw_only=True):
    region: Annotated[str, Meta(description="a part of one key of one origin, in the cache of one node")]
    version: Annotated[str, Meta(description="the origin's ETag, or the label or digest of a shipped object")]
    places: tuple[Place, ...]


class Fetch(_OfPages, frozen=True, kw_only=True):
    """A node caches pages of one version of an object.

    `exchange` identifies the requests that fetched the pages for `origin_key`. It is empty if another request already
    had the bytes, and for the record of a version. If `is_labelled` is true, the origin's object was recognised by its
    label, which ends with a generation. That is `label` if the event has this field, and otherwise `version`.
    """

    exchange: str
    origin_key: str
    is_labelled: bool
    label: str | msgspec.UnsetType = msgspec.UNSET


class Send(_OfPages, frozen=True, kw_only=True):
    """A node gives cached pages to a reader that has asked for this version."""


class _OfOrder(_Event, frozen=True, kw_only=True):
    queue: Annotated[str, Meta(description="identifies one bucket in one incarnation of a node")]


class Enqueue(_OfOrder, frozen=True, kw_only=True):
    """A replica has accepted a head with this `stamp`, or has recorded a shipment.

    `new_key` is the lowest stamp of the path's unshipped new keys, or null. `overwrite` counts its overwrites, too.
    """

    subject: str
    overwrite: int | None
    new_key: int | None
    stamp: int


class _Report(_OfOrder, frozen=True, kw_only=True):
    rank: Awaited
    stamp: Annotated[int, Meta(description="above the stamps of all writes that the reporting node has accepted")]
    oldest: Annotated[int | None, Meta(description="no write of the rank is queued below it; null if none is queued")]


class ReportOldest(_Report, frozen=True, kw_only=True):
    """A node responds to a poll for its oldest unshipped write."""


class _OfChange(_OfOrder, frozen=True, kw_only=True):
    subject: str
    generation: int
    awaits: Awaited


class AwaitBarrier(_OfChange, frozen=True, kw_only=True):
    """A node makes a change wait for earlier writes. `stamp` is null unless the change has an exact stamp."""

    ticket: str
    stamp: int | None


class BeginPoll(_OfOrder, frozen=True, kw_only=True):
    """A node is about to ask all nodes for their oldest unshipped writes."""

    rank: Awaited


class Replicas(msgspec.Struct, frozen=True):
    """A set of replicas, and the size of its write quorums."""

    nodes: tuple[str, ...]
    quorum: int


class LearnReplicas(_OfOrder, frozen=True, kw_only=True):
    """A node's polls must overlap the write quorums of these sets. There are none without a prefix in write-back."""

    sets: tuple[Replicas, ...]


class ReceiveReport(_Report, frozen=True, kw_only=True):
    """A node has the response of `peer` to its poll."""

    peer: str


class _OfTicket(_OfOrder, frozen=True, kw_only=True):
    ticket: str
    stamp: int


class TakeStamp(_OfTicket, frozen=True, kw_only=True):
    """A node gives a waiting change an exact stamp, from the responses to its poll."""


class Pass(_OfTicket, frozen=True, kw_only=True):
    """A node finds that a change need wait no longer, because no write that it needs is queued below its stamp."""


class ShipChange(_OfChange, frozen=True, kw_only=True):
    """A node sends a change to the origin that has had to wait for earlier writes."""


OrderEvent = (
    Enqueue | ReportOldest | AwaitBarrier | BeginPoll | LearnReplicas | ReceiveReport | TakeStamp | Pass | ShipChange
)
OriginEvent = Ask | Import | Answer | Forget | Fetch | Send | OrderEvent
