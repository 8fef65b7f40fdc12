"""Computes what a head records about its copy at an exclusive origin. Tiering.tla specifies these fields.

These fields are replicated with the head, so the change function (`change.py`) must compute them. They stay empty in
a cluster without origins, and a reader of the register protocol can skip this module.
"""

import hashlib
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.model import HIDES, Head, PartRef
from impl.protocol.lineage import admitting, following
from impl.protocol.order import Queueing
from impl.protocol.versions import is_flushed


class OriginTerms(msgspec.Struct, frozen=True):
    """The fields of a write that select the new head's origin, and the object that the head may replace there."""

    origin: str = ""
    """The id of the origin to which the new head is shipped. A head that already has an origin keeps that one."""
    reassigns: int = 0
    """The generation that the write must find for `origin` to replace the head's existing origin, or 0 for never."""
    origin_etag: str = ""
    """The ETag of another writer's object, which shipments of the new head may replace (spec: Admit)."""
    is_blind: bool = False
    """Whether the write is made without any client having seen the origin's object under this key."""
    in_use: tuple[str, ...] | None = None
    """The ids, or the beginnings of the ids, of all origins that serve the path now, or None if they are unknown."""
    hides: str = ""
    """The id of the bucket's own origin at which the path is looked up now, or "" for none."""
    queueing: Queueing = Queueing()


NO_ORIGIN: Final = OriginTerms()


def without_former_origin(terms: OriginTerms, found: Head | None) -> Head | None:
    """Return the head `found` as a put must treat it: without its origin, if it is a deletion at a former origin.

    Such a deletion says nothing about the origin that the path has now. The writer cannot decide this by a read,
    because a collected tombstone can reappear between the read and the write. A head with versions that are still to
    be flushed keeps its origin, which may have the only copies of their bodies.
    """
    if found is None or not (found.deleted and found.origin) or terms.in_use is None:
        return found
    is_needed = found.origin.startswith(terms.in_use) or (found.marker and not is_flushed(found))
    return found if is_needed else replace(found, origin="", blind_since=0)


def with_hidden(terms: OriginTerms, head: Head) -> Head:
    """Return the newly written `head`, with the attribute HIDES if it is a tombstone that its origin will not get."""
    if terms.hides in ("", head.origin) or head.version_ids:
        return head
    return replace(head, attributes=((HIDES, terms.hides),))


def with_origin(terms: OriginTerms, found: Head | None, head: Head, *, is_import: bool) -> Head:
    """Return the newly written `head` with its origin set. `found` is the head that it replaces, if any.

    A path keeps the origin to which it was shipped, because that origin would otherwise go on showing a replaced
    object. A write that began before the bucket's origin changed therefore does not undo the move of its path.

    `terms.origin` is used instead if the path has no origin, if the write is an import or replaces one, or if
    `terms.reassigns` is the generation of `found`.
    """
    origin = terms.origin
    if found is not None and found.origin and found.generation != terms.reassigns and not is_import:
        origin = origin if found.is_imported and not head.is_imported else found.origin
    return replace(head, origin=origin) if origin else head


def with_admitted(terms: OriginTerms, admits: str, found: Head | None, head: Head) -> Head:
    """Return the newly written `head` with the ETag of the origin's object that its shipment may replace.

    That ETag is `admits` or, if `admits` is "", is normally inherited from the previous head `found`. The function also
    sets `blind_since`, the generation from which the path was written without reading the origin.
    """
    is_inherited = found is not None and (head.is_imported or not found.is_unread)
    etag = admits or (found.origin_etag if found and is_inherited else "")
    since = _blind_since(terms, admits, found, head)
    return replace(head, origin_etag=etag, blind_since=since) if etag or since else head


def with_lineage(terms: OriginTerms, found: Head | None, head: Head) -> Head:
    """Return the newly written `head` with its lineage, the summary of requests that may still reach the origin.

    `found` is the head that it replaces, if any.
    """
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
    """Return the head without the inline body or the deletion that the origin now provides (spec: Evict).

    A body that was written through this cluster becomes a reference to a part, so that it is verified against its
    digest when it is fetched. A tombstone stops hiding the origin's object.
    """
    if not found.version_ids:
        return dropped(found)
    if not found.body:
        return found
    parts = () if found.is_imported else (inline_part(found.body),)
    return replace(found, body=None, parts=parts)


def dropped(tombstone: Head) -> Head:
    """Return a tombstone that does not hide the origin's object (spec: Forget of Lookup.tla)."""
    return replace(tombstone, is_imported=True, origin="", lineage=None, order=None, kept=())


def inline_part(body: bytes) -> PartRef:
    """Return the part that an inline body becomes when it is evicted."""
    return PartRef(hashlib.sha256(body).hexdigest(), len(body))


def _blind_since(terms: OriginTerms, admits: str, found: Head | None, head: Head) -> int:
    if terms.reassigns:  # a key that another origin has, too, is a conflict
        return 0
    if found is None or admits or not (found.version_ids or found.origin):
        return head.generation if terms.is_blind else 0
    return found.blind_since
