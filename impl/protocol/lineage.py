"""The lineage of a head: a summary of the path's earlier heads, whose requests may still reach the origin.

Requests are conditional, so a delayed request can replace only what its sender expected at the origin: no object, or
the bytes of a still older head. It can therefore destroy a body only if those bytes have *returned*, meaning that they
were there before, with something else in between. For example, after writes of A, B and A, a delayed request to replace
A with B succeeds. Any body that has not returned may be evicted as soon as it is shipped. Spec: HasReturned and IsFirst
of TieringMC.tla.

The origin compares its own ETags, which heads do not have. This pure module therefore compares bodies, and treats them
as equal unless they are known to differ. It assumes that different bytes get different ETags, and that an ETag which
looks like an MD5 either is the MD5 of the bytes or never recurs.
"""

import hashlib
import re
from typing import Final
from zlib import crc32

from msgspec.structs import replace

from impl.base.model import ENVELOPE, ORIGIN_ETAG, Fingerprint, Head, Lineage, attribute

FORMER_MAX: Final = 64
"""The maximum number of earlier bodies that a lineage remembers. Beyond it, every new body counts as a repeat."""
SINGLE_BYTES_MAX: Final = 5 * 1024 * 1024
"""The size above which a body may be shipped to the origin as a multipart upload."""

PUT: Final = "PutObject"
COMPLETE: Final = "CompleteMultipartUpload"
DELETE: Final = "DeleteObject"
FIRST: Final = Lineage()
ANY_BYTES: Final = Fingerprint(None)
_MD5: Final = re.compile("[0-9a-f]{32}")
_BY_MD5: Final = -1


def lineage_of(head: Head) -> Lineage:
    """Return a head's lineage, the summary of its path's earlier shipments. Most heads store none, and get `FIRST`."""
    return head.lineage or FIRST


def is_first(head: Head) -> bool:
    """Return whether a head is its register's first shipment, so that no older request can undo it at the origin.

    A deletion after generation 1 never qualifies, because a delayed request to create the object may outlive an
    earlier, forgotten register.
    """
    return head.generation == 1 or not (lineage_of(head).earlier or head.deleted)


def only_creates(head: Head) -> bool:
    """Return whether every request that a head's register has sent to the origin required the object to be absent."""
    return head.lineage is None and not head.origin_etag


def earlier_operations(head: Head) -> set[str]:
    """Return the names of the S3 operations, such as "PutObject", that may have shipped a path's earlier heads."""
    lineage = lineage_of(head)
    used = {PUT: lineage.earlier, DELETE: lineage.has_deletion, COMPLETE: lineage.has_multipart}
    return {name for name, is_used in used.items() if is_used}


def own_operations(head: Head) -> set[str]:
    """Return the names of the S3 operations, such as "PutObject", that may be used to ship a head to its origin."""
    if head.deleted:
        return {DELETE}
    has_parts = len(head.parts) > 1 or head.stored_bytes > SINGLE_BYTES_MAX
    return {PUT, COMPLETE} if has_parts else {PUT}


def following(found: Head | None, head: Head) -> Head:
    """Return the new `head` with a lineage that accounts for `found`, the head that it replaces, if any.

    The lineage records which requests and bodies may have been sent to the origin, and whether the new body may repeat
    an earlier one.
    """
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
    """Return the head with the origin's object `head.origin_etag` added to the earlier bodies in its lineage.

    Use this function when shipments may replace an object that no head has described. Unless its ETag looks like an
    MD5, the object is assumed to match any body.
    """
    lineage, etag = lineage_of(head), head.origin_etag
    theirs = Fingerprint(None, _BY_MD5, crc32(etag.encode())) if is_md5(etag) else ANY_BYTES
    return replace(head, lineage=replace(lineage, former=_with(lineage.former, theirs)))


def may_have_undone(sent: Head, newest: Head) -> bool:
    """Return whether the request that shipped `sent` could have overwritten a newer head at the origin.

    `newest` is the path's current head. The result is true if the request's precondition could still have held after a
    newer head was shipped.
    """
    if newest.generation <= sent.generation:
        return False
    if newest.deleted or lineage_of(newest).has_returned:
        return True
    return not sent.deleted and _may_equal(_fingerprints(sent, _parts(sent))[0], _fingerprints(newest, _parts(newest)))


def is_reversible(head: Head) -> bool:
    """Return whether a delayed request for an earlier head could undo this head, although its condition is checked.

    The condition can hold only if the origin has no object, or has bytes that it has had before. For example, a change
    of tags keeps the bytes. A head that has replaced an object with different bytes is safe.
    """
    if is_first(head):
        return False
    if head.deleted or lineage_of(head).has_returned or len(head.recent) < 2:
        return True
    before, last = head.recent[-2:]
    has_other_md5 = is_md5(before.etag or "") and is_md5(last.etag or "") and before.etag != last.etag
    return not (before.is_put and last.is_put and (has_other_md5 or before.size_bytes != last.size_bytes))


def is_md5(etag: str) -> bool:
    """Return whether an unquoted ETag looks like an MD5, that is, consists of 32 lowercase hexadecimal digits."""
    return bool(_MD5.fullmatch(etag))


def is_multipart(etag: str) -> bool:
    """Return whether an ETag looks like the ETag of a multipart upload, which contains a hyphen."""
    return "-" in etag


_Parts = list[tuple[int, str]] | None
"""The size and SHA-256 of each piece of a body, or None for a deleted or imported head."""


def _parts(head: Head) -> _Parts:
    if head.deleted or head.is_imported:
        return None
    if head.body is not None:
        return [(len(head.body), hashlib.sha256(head.body).hexdigest())]
    return [(ref.size_bytes, ref.digest) for ref in head.parts]


def _fingerprints(head: Head, parts: _Parts) -> list[Fingerprint]:
    """Return the fingerprints of a body, best first: by its parts, by its MD5 or, failing both, by its size."""
    found = []
    if parts is not None:
        sizes, digests = [size for size, _ in parts], "".join(digest for _, digest in parts)
        found.append(Fingerprint(head.stored_bytes, crc32(str(sizes).encode()), crc32(digests.encode())))
    if head.etag and _has_md5_etag(head, parts):
        found.append(Fingerprint(head.stored_bytes, _BY_MD5, crc32(head.etag.encode())))
    return found or [Fingerprint(head.stored_bytes)]


def _has_md5_etag(head: Head, parts: _Parts) -> bool:
    """Return whether a head's ETag is the MD5 of its stored bytes. A `legacy_etag` only looks like one."""
    if not head.etag or not is_md5(head.etag) or attribute(head.attributes, ENVELOPE):
        return False
    if parts is None:
        return attribute(head.attributes, ORIGIN_ETAG) in ("", head.etag)
    return not any(digest.startswith(head.etag) for _, digest in parts)


def _may_equal(former: Fingerprint, ours: list[Fingerprint]) -> bool:
    return former.size_bytes in (None, ours[0].size_bytes) and all(
        each.checksum == former.checksum for each in ours if each.method == former.method
    )


def _with(former: tuple[Fingerprint, ...], new: Fingerprint) -> tuple[Fingerprint, ...]:
    if new in former or ANY_BYTES in former:
        return former
    return (*former, new) if len(former) < FORMER_MAX else (ANY_BYTES,)
