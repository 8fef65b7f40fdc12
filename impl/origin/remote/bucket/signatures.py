"""Signs the rights that a site keeps at its origins, so that nobody who can write there can invent any. Pure.

The *rights* of a version are its ACL, which includes its owner, and its lock. They are imported only with a signature,
which is an HMAC under the site's label key (exclusive/site.py). The signature of a record covers the whole record. That
of a label covers the path, ETag, size and rights, since the rest of an ordinary object may be imported inexactly.

An *unbound* envelope, which only releases before 1.1 have made, can be decrypted under any name. It needs a signature
too, because a writer at the origin could otherwise copy the object to a name that they may read.
"""

import hmac
from typing import Final, Protocol

import msgspec

from impl.base.formats import UNNUMBERED
from impl.base.model import ENVELOPE, STATE_START, Attributes, attribute, object_of
from impl.origin.remote.bucket.records import Record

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


class _Binding(msgspec.Struct):
    """The fields of an envelope (impl/services/encryption/envelope.py) that say whether it is bound to a name."""

    format: int = UNNUMBERED
    binding: bytes = b""


def needs_signature(version: Signable) -> bool:
    """Return whether a version has an ACL, a lock or an unbound envelope, and so needs a signature at the origin.

    A version that is private to the bucket's owner has no ACL.
    """
    return any(name in _RIGHTS or _is_unbound(name, value) for name, value in version.attributes)


def has_rights(version: Signable) -> bool:
    """Return whether a version has an ACL or a lock."""
    return any(name in _RIGHTS for name, _ in version.attributes)


def without_rights(attributes: Attributes) -> Attributes:
    """Return the attributes other than the ACL and the lock. Only these may be imported without a signature."""
    return tuple(pair for pair in attributes if pair[0] not in _RIGHTS)


def with_doubt(attributes: Attributes, written_ms: int) -> Attributes:
    """Return the attributes with any unbound envelope marked as doubted, so that it does not open by default.

    The mark is the origin's Last-Modified, `written_ms`, and replaces any that the envelope had. Nothing else changes,
    so the object opens once the operator vouches for that time, even if the cluster has shipped it again.
    """

    def marked(envelope: str) -> str:
        fields = msgspec.json.decode(envelope, type=dict[str, msgspec.Raw])
        return msgspec.json.encode({**fields, "doubted_ms": max(written_ms, 1)}).decode()

    return tuple((name, marked(value) if _is_unbound(name, value) else value) for name, value in attributes)


def signature_of(key: bytes, path: str, version: Signable, *, covers_envelope: bool = True) -> str:
    """Return the HMAC, in hex, that authenticates a version's ACL, lock and unbound envelope at an origin.

    `key` is the site's label key. The signature of a `Record` covers all of it except its link. Any other signature
    covers the path, ETag, size, ACL and lock. It also covers an unbound envelope if `covers_envelope` is true, which
    it is not for labels of format 1.
    """
    signed: object
    if isinstance(version, Record):  # The link is chosen later, and the digests identify the body.
        signed = msgspec.structs.replace(version, link="", signature="")
    else:
        rights = (attribute(version.attributes, name) for name in _RIGHTS)
        unbound = (value for name, value in version.attributes if covers_envelope and _is_unbound(name, value))
        signed = object_of(path), version.etag or "", str(version.size_bytes), *rights, *unbound
    return hmac.digest(key, msgspec.json.encode(signed), "sha256").hex()[:SIGNATURE_CHARS]


def is_signed(key: bytes, path: str, version: Signable, signature: str, *, covers_envelope: bool = True) -> bool:
    """Return whether `signature` is the valid `signature_of` a version. No signature is valid if `key` is empty."""
    if not key or not signature.isascii():
        return False
    return hmac.compare_digest(signature_of(key, path, version, covers_envelope=covers_envelope), signature)


def _is_unbound(name: str, value: str) -> bool:
    if name != ENVELOPE:
        return False
    try:
        return msgspec.json.decode(value, type=_Binding) == _Binding()
    except (msgspec.DecodeError, RecursionError):  # Such an envelope cannot be opened at all.
        return False
