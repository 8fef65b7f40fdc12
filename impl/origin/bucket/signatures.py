"""Signs the rights that a site keeps at its origins, so that nobody who can write there can invent any. Pure.

The *rights* of a version are its ACL, which includes its owner, and its lock. They are imported only with a signature,
which is an HMAC under the site's label key (exclusive/site.py). The signature of a record covers the whole record. That
of a label covers the path, ETag, size and rights, since the rest of an ordinary object may be imported inexactly.
"""

import hmac
from typing import Final, Protocol

import msgspec

from impl.base.model import STATE_START, Attributes, attribute, object_of
from impl.origin.bucket.records import Record

ACL: Final = "x-amz-acl"
_RIGHTS: Final = (ACL, STATE_START + "lock")
SIGNATURE_CHARS: Final = 32


class Signable(Protocol):
    """The properties that a signature needs of a head, a record, or the description of an imported object."""

    @property
    def etag(self) -> str | None: ...
    @property
    def size_bytes(self) -> int: ...
    @property
    def attributes(self) -> Attributes: ...


def has_rights(version: Signable) -> bool:
    """Return whether a version has an ACL or a lock, and so needs a signature at the origin.

    A version that is private to the bucket's owner has no ACL.
    """
    return any(name in _RIGHTS for name, _ in version.attributes)


def without_rights(attributes: Attributes) -> Attributes:
    """Return the attributes other than the ACL and the lock. Only these may be imported without a signature."""
    return tuple(pair for pair in attributes if pair[0] not in _RIGHTS)


def signature_of(key: bytes, path: str, version: Signable) -> str:
    """Return the HMAC, in hex, that authenticates a version's ACL and lock at an origin.

    `key` is the site's label key. The signature of a `Record` covers all of it except its link. Any other signature
    covers the path, ETag, size, ACL and lock.
    """
    signed: object
    if isinstance(version, Record):  # The link is chosen later, and the digests identify the body.
        signed = msgspec.structs.replace(version, link="", signature="")
    else:
        rights = (attribute(version.attributes, name) for name in _RIGHTS)
        signed = object_of(path), version.etag or "", str(version.size_bytes), *rights
    return hmac.digest(key, msgspec.json.encode(signed), "sha256").hex()[:SIGNATURE_CHARS]


def is_signed(key: bytes, path: str, version: Signable, signature: str) -> bool:
    """Return whether `signature` is the valid `signature_of` a version. No signature is valid if `key` is empty."""
    return bool(key) and signature.isascii() and hmac.compare_digest(signature_of(key, path, version), signature)
