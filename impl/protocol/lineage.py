"""What a head remembers of the heads before it, whose requests may still reach the origin. Pure.

A late request replaces only what its sender expected there: nothing, or the bytes of a still older head. So it can
destroy a body only if these bytes have *returned*: they were there before, and something else came in between. Any
other body may be evicted as soon as it is shipped. Spec: HasReturned and IsFirst of TieringMC.tla.

The origin compares its own ETags, which the heads do not have. So bodies are compared instead, and count as equal
unless they are known to differ. This assumes that different bytes get different ETags, and that an ETag which looks
like an MD5 either is that of the bytes, or never comes again.
"""

import hashlib
import re
from typing import Final
from zlib import crc32

from msgspec.structs import replace

from impl.base.model import ENVELOPE, Fingerprint, Head, Lineage, attribute

FORMER_MAX: Final = 64
"""After this many different bodies, any bytes may have been there."""
SINGLE_BYTES_MAX: Final = 5 * 1024 * 1024
"""A larger body may be sent as a multipart upload."""

PUT: Final = "PutObject"
COMPLETE: Final = "CompleteMultipartUpload"
DELETE: Final = "DeleteObject"
FIRST: Final = Lineage()
ANY_BYTES: Final = Fingerprint(None)
_MD5: Final = re.compile("[0-9a-f]{32}")
_BY_MD5: Final = -1


def lineage_of(head: Head) -> Lineage:
    """A head's lineage. Most heads have the same one, and do not store it."""
    return head.lineage or FIRST


def is_first(head: Head) -> bool:
    """Is no older request alive that could undo this head? One for an absent object may outlive its register."""
    return head.generation == 1 or not (lineage_of(head).earlier or head.deleted)


def only_creates(head: Head) -> bool:
    """Has every request of this register had the condition that the object is absent?"""
    return head.lineage is None and not head.origin_etag


def earlier_operations(head: Head) -> set[str]:
    """The S3 operations that may have shipped the heads before this one."""
    lineage = lineage_of(head)
    used = {PUT: lineage.earlier, DELETE: lineage.has_deletion, COMPLETE: lineage.has_multipart}
    return {name for name, is_used in used.items() if is_used}


def own_operations(head: Head) -> set[str]:
    """The S3 operations that may ship this head."""
    if head.deleted:
        return {DELETE}
    has_parts = len(head.parts) > 1 or head.stored_bytes > SINGLE_BYTES_MAX
    return {PUT, COMPLETE} if has_parts else {PUT}


def following(found: Head | None, head: Head) -> Head:
    """`head`, the next generation after `found`, with its lineage."""
    if found is None or not (found.origin or found.lineage):
        return admitting(head) if head.origin_etag and not head.is_imported else head
    if found.is_imported and head.is_imported and found.origin_etag == head.origin_etag:
        return replace(head, lineage=found.lineage)
    lineage = lineage_of(found)
    if lineage.earlier or not found.is_imported:
        lineage = replace(
            lineage,
            earlier=lineage.earlier + 1,
            has_deletion=lineage.has_deletion or found.deleted,
            has_multipart=lineage.has_multipart or COMPLETE in own_operations(found),
        )
    before, now = _parts(found), _parts(head)
    if before is None or before != now:
        ours = _fingerprints(head, now)
        has_returned = not head.deleted and any(_may_equal(each, ours) for each in lineage.former)
        former = lineage.former if found.deleted else _with(lineage.former, _fingerprints(found, before)[0])
        lineage = replace(lineage, former=former, has_returned=has_returned)
    return replace(head, lineage=lineage)


def admitting(head: Head) -> Head:
    """The head, if its requests may replace the object with its `origin_etag`, which no head has described."""
    lineage, etag = lineage_of(head), head.origin_etag
    theirs = Fingerprint(None, _BY_MD5, crc32(etag.encode())) if is_md5(etag) else ANY_BYTES
    return replace(head, lineage=replace(lineage, former=_with(lineage.former, theirs)))


def may_have_undone(sent: Head, newest: Head) -> bool:
    """Could the condition of the request that shipped `sent` have held after the shipment of a newer head?"""
    if newest.generation <= sent.generation:
        return False
    if newest.deleted or lineage_of(newest).has_returned:
        return True
    return not sent.deleted and _may_equal(_fingerprints(sent, _parts(sent))[0], _fingerprints(newest, _parts(newest)))


def is_md5(etag: str) -> bool:
    """Does this ETag look like an MD5?"""
    return bool(_MD5.fullmatch(etag))


def is_multipart(etag: str) -> bool:
    """Does this ETag look like that of a multipart upload?"""
    return "-" in etag


_Parts = list[tuple[int, str]] | None
"""The sizes and digests of a body's pieces; None if it has none here."""


def _parts(head: Head) -> _Parts:
    if head.deleted or head.is_imported:
        return None
    if head.body is not None:
        return [(len(head.body), hashlib.sha256(head.body).hexdigest())]
    return [(ref.size_bytes, ref.digest) for ref in head.parts]


def _fingerprints(head: Head, parts: _Parts) -> list[Fingerprint]:
    """By each method that applies, the best first."""
    found = []
    if parts is not None:
        sizes, digests = [size for size, _ in parts], "".join(digest for _, digest in parts)
        found.append(Fingerprint(head.stored_bytes, crc32(str(sizes).encode()), crc32(digests.encode())))
    if head.etag and is_md5(head.etag) and not attribute(head.attributes, ENVELOPE):
        found.append(Fingerprint(head.stored_bytes, _BY_MD5, crc32(head.etag.encode())))
    return found or [Fingerprint(head.stored_bytes)]


def _may_equal(former: Fingerprint, ours: list[Fingerprint]) -> bool:
    return former.size_bytes in (None, ours[0].size_bytes) and all(
        each.checksum == former.checksum for each in ours if each.method == former.method
    )


def _with(former: tuple[Fingerprint, ...], new: Fingerprint) -> tuple[Fingerprint, ...]:
    if new in former or ANY_BYTES in former:
        return former
    return (*former, new) if len(former) < FORMER_MAX else (ANY_BYTES,)
