"""Computes what a head records about its copy at an exclusive origin. Tiering.tla specifies these fields.

These fields are replicated with the head, so the change function (`change.py`) must compute them. They stay empty in
a cluster without origins, and a reader of the register protocol can skip this module.
"""

import hashlib
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.model import Head, PartRef
from impl.protocol.lineage import admitting, following


class OriginTerms(msgspec.Struct, frozen=True):
    """What a write says about the origin of its path."""

    origin: str = ""
    """The id of the origin to which the new head is shipped. A head that already has an origin keeps that one."""
    reassigns: int = 0
    """If the write finds this generation, `origin` replaces the head's origin after all."""
    origin_etag: str = ""
    """The ETag of another writer's object, which shipments of the new head may replace (spec: Admit)."""
    is_blind: bool = False
    """True if no client has seen what the origin holds under this key."""


NO_ORIGIN: Final = OriginTerms()


def with_origin(terms: OriginTerms, found: Head | None, head: Head, *, is_import: bool) -> Head:
    """Return the newly written `head` with its origin. `found` is the head that it replaces.

    A path keeps the origin that it was shipped to, which would otherwise go on showing a replaced object. So a write
    that began before its bucket's origin was changed does not undo the move of its path.
    """
    origin = terms.origin
    if found is not None and found.origin and found.generation != terms.reassigns and not is_import:
        origin = origin if found.is_imported and not head.is_imported else found.origin
    return replace(head, origin=origin) if origin else head


def with_admitted(terms: OriginTerms, admits: str, found: Head | None, head: Head) -> Head:
    """Return the newly written `head` with the ETag that it may replace at the origin: `admits`, or the old one."""
    is_inherited = found is not None and (head.is_imported or not found.is_unread)
    etag = admits or (found.origin_etag if found and is_inherited else "")
    since = _blind_since(terms, admits, found, head)
    return replace(head, origin_etag=etag, blind_since=since) if etag or since else head


def with_lineage(terms: OriginTerms, found: Head | None, head: Head) -> Head:
    """Return the newly written `head` with its memory of the requests that may still reach the origin."""
    return admitting(following(found, head)) if terms.origin_etag else following(found, head)


def admitted(found: Head, etag: str) -> Head:
    """Return a head whose shipments may replace the origin's object with this ETag (spec: Admit)."""
    head = replace(found, origin_etag=etag, blind_since=0)
    return head if found.is_unread else admitting(head)


def assigned(found: Head, origin: str) -> Head:
    """Return the head with this origin, in the same generation.

    An object that already has an origin keeps it, because the record of its shipment there would still count.
    """
    return found if found.origin and not found.deleted else replace(found, origin=origin)


def evicted(found: Head) -> Head:
    """Return a head that leaves its inline body, or its deletion, to the origin (spec: Evict).

    A body that was written here becomes a part, so that it is verified against its digest when it is fetched.
    """
    if not found.version_ids:
        return dropped(found)
    if not found.body:
        return found
    parts = () if found.is_imported else (inline_part(found.body),)
    return replace(found, body=None, parts=parts)


def dropped(tombstone: Head) -> Head:
    """Return a tombstone that does not hide the origin's object (spec: Forget of Lookup.tla)."""
    return replace(tombstone, is_imported=True, origin="", lineage=None)


def inline_part(body: bytes) -> PartRef:
    """Return the part that an inline body becomes when it is evicted."""
    return PartRef(hashlib.sha256(body).hexdigest(), len(body))


def _blind_since(terms: OriginTerms, admits: str, found: Head | None, head: Head) -> int:
    if terms.reassigns:  # a key that another origin has, too, is a conflict
        return 0
    if found is None or admits or not (found.version_ids or found.origin):
        return head.generation if terms.is_blind else 0
    return found.blind_since
