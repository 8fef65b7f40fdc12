"""Signs the ACLs that a site keeps at its origins, so that nobody who can write there can grant access here. Pure.

An object's ACL includes its owner. The signature is an HMAC under the site's label key (exclusive/site.py). It also
covers the object's path, ETag and size, so a label that is copied to another key grants nothing.
"""

import hmac
from typing import Final, Protocol

import msgspec

from impl.base.model import Attributes, attribute, object_of

ACL: Final = "x-amz-acl"
SIGNATURE_CHARS: Final = 32


class Signable(Protocol):
    """A head, a record, or the description of an imported object."""

    @property
    def etag(self) -> str | None: ...
    @property
    def size_bytes(self) -> int: ...
    @property
    def attributes(self) -> Attributes: ...


def has_acl(version: Signable) -> bool:
    """Return whether a version needs a signature. One that is private to the bucket's owner does not."""
    return any(name == ACL for name, _ in version.attributes)


def signature_of(key: bytes, path: str, version: Signable) -> str:
    """Return the signature of a version's ACL."""
    signed = object_of(path), version.etag or "", str(version.size_bytes), attribute(version.attributes, ACL)
    return hmac.digest(key, msgspec.json.encode(signed), "sha256").hex()[:SIGNATURE_CHARS]


def is_signed(key: bytes, path: str, version: Signable, signature: str) -> bool:
    """Return whether this is the signature of a version's ACL. Nothing is signed by the empty key."""
    return bool(key) and signature.isascii() and hmac.compare_digest(signature_of(key, path, version), signature)
