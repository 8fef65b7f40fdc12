"""The trace events of lookups and cached pages, named after the actions of Lookup.tla and Pages.tla.

They are written only if all paths are traced. See events.py for the format.
"""

from typing import Annotated, ClassVar, Literal

import msgspec
from msgspec import Meta

Place = Annotated[str, Meta(description="the offset of a page and a digest of its bytes, as offset:digest")]
Source = Literal["origin", "peer", "list", "index"]
Published = Literal["object", "missing", "unknown", "no_index"]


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


OriginEvent = Ask | Import | Answer | Forget | Fetch | Send
