"""How versions are kept at an origin. Pure; spec/tiering/Records.tla.

Below the reserved prefix, with KEY a hash of the object's path, and ID such that the null version and the newest are
listed first:

    versions/ATTACHMENT/KEY/ID        a version's record
    bodies/ATTACHMENT/KEY/ID/NAME     its body as stored, unless that is in the record or linked; it never changes
    displaced/ATTACHMENT/KEY/ID/...   what another cluster had left in the place of a record
    deleted/ATTACHMENT/KEY/ID         a deletion note: the origin that the bucket moves from has a stale record
    deleted/ATTACHMENT/KEY/object     the same for the ordinary object
    labels/KEY/WRITE                  the record of an ordinary object whose metadata cannot describe it
    linked                            exists once a record relies on a native version for its body

A record is the body if that is small, a newline, a `Record` as JSON, a newline, and the SHA-256 of all that in hex.
"""

import hashlib
from typing import Final, Literal
from zlib import crc32

import msgspec

from impl.base.errors import OriginCorrupted
from impl.base.model import (
    FOREIGN,
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    ORIGIN_ETAG,
    ORIGIN_PARTS,
    ORIGIN_SHA256,
    VERSION_ID_MAX,
    Attributes,
    Head,
    PartRef,
    object_of,
    version_id_of,
)
from impl.origin.definition import RESERVED
from impl.protocol import versions

Folder = Literal["versions", "bodies", "displaced", "deleted"]
DEFAULT_ATTACHMENT: Final = "default"
LABELS: Final = RESERVED + "labels/"
RECORD_BYTES_MAX: Final = 4 * 1024 * 1024
LOCAL: Final = frozenset((ORIGIN_ETAG, ORIGIN_PARTS, ORIGIN_SHA256, FOREIGN, versions.ENTRY))
"""The attributes that mean nothing to another site."""
_NULL: Final = "-null"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """All of a version but its body. `position` and `stamp` are those of impl/protocol/versions.py, or 0."""

    format: Literal[1] = 1
    path: str
    id: int
    position: int
    stamp: int
    marker: bool
    etag: str
    size_bytes: int
    content_type: str
    updated_at_ms: int
    attributes: Attributes
    digests: tuple[tuple[int, str], ...]
    """The size and SHA-256 of each piece of the body as stored."""
    link: str = ""
    """The id of a native version of the ordinary object that begins with this body. There is no other copy of a
    large body then."""
    signature: str = ""
    """The signature of this record, if the version has an ACL or a lock (signatures.py)."""

    @property
    def parts(self) -> tuple[PartRef, ...]:
        """The pieces of its body."""
        return tuple(PartRef(digest, size_bytes) for size_bytes, digest in self.digests)

    @property
    def name(self) -> str:
        """As `name_of` its head."""
        return _name(self.position, self.etag, self.updated_at_ms)


def record_of(path: str, head: Head) -> Record:
    """The record of the version in a version's register, or of an object's current one."""
    is_register = versions.is_register(head)
    inline = ((len(head.body), hashlib.sha256(head.body).hexdigest()),) if head.body else ()
    return Record(
        path=object_of(path),
        id=version_id_of(path) if is_register else head.version,
        position=_position(head),
        stamp=versions.stamp_in(head) if is_register else 0,
        marker=is_register and versions.version_in(head, NULL_VERSION).marker,
        etag=head.etag or "",
        size_bytes=head.size_bytes,
        content_type=head.content_type,
        updated_at_ms=head.updated_at_ms,
        attributes=tuple(pair for pair in head.attributes if pair[0] not in LOCAL),
        digests=inline or tuple((ref.size_bytes, ref.digest) for ref in head.parts),
    )


def name_of(head: Head) -> str:
    """Identifies the body of such a version among all that its key ever has. An amend does not change it."""
    return _name(_position(head), head.etag or "", head.updated_at_ms)


def is_separate(stored_bytes: int) -> bool:
    """Is a body of this size an object of its own? A change of its version's attributes then does not send it again."""
    return stored_bytes > INLINE_BODY_BYTES_MAX


def encode(record: Record, body: bytes = b"") -> bytes:
    """The content of a record's object."""
    content = b"%b\n%b\n" % (body, msgspec.json.encode(record))
    return content + hashlib.sha256(content).hexdigest().encode()


def decode(key: str, content: bytes) -> tuple[Record, bytes]:
    """The record in the object with this key, and the body in it. Raises OriginCorrupted."""
    checked, newline, digest = content.rpartition(b"\n")
    if hashlib.sha256(checked + newline).hexdigest().encode() != digest:
        raise OriginCorrupted(f"the record {key} is damaged; restore it at the origin, or delete it to give it up")
    body, _, text = checked.rpartition(b"\n")
    try:
        record = msgspec.json.decode(text, type=Record)
    except msgspec.DecodeError as error:
        raise OriginCorrupted(f"the record {key} has an unknown format ({error}); use a newer release") from None
    if record.signature and body and not _has_digests(body, record.parts):
        raise OriginCorrupted(f"the record {key} has another body than was signed; restore it, or delete it")
    return record, body


def folder(name: Folder, attachment: str) -> str:
    """What such keys begin with, after an origin's prefix. `attachment` is the id of a bucket's own origin."""
    return f"{RESERVED}{name}/{attachment}/"


def folder_of(path: str) -> str:
    """KEY and a slash, for an object or one of its versions."""
    return hashlib.sha256(object_of(path).encode()).hexdigest()[:32] + "/"


def suffix_of(version_id: int) -> str:
    """The ID of a version."""
    return _NULL if version_id == NULL_VERSION else f"{VERSION_ID_MAX - version_id:018}"


def id_in(key: str) -> int | None:
    """The id of the version whose record has this key; None if no record has such a key."""
    suffix = key.rpartition("/")[2]
    if suffix == _NULL:
        return NULL_VERSION
    return VERSION_ID_MAX - int(suffix) if len(suffix) == 18 and suffix.isascii() and suffix.isdigit() else None


def _has_digests(body: bytes, parts: tuple[PartRef, ...]) -> bool:
    for part in parts:
        piece, body = body[: part.size_bytes], body[part.size_bytes :]
        if hashlib.sha256(piece).hexdigest() != part.digest:
            return False
    return not body


def _position(head: Head) -> int:
    if versions.is_register(head):
        return versions.position_in(head)
    return versions.position_of(head, head.version) if versions.has_history(head) else 0


def _name(position: int, etag: str, updated_at_ms: int) -> str:
    """A cluster that is restored from a backup uses positions again."""
    return f"{position}-{crc32(f'{etag} {updated_at_ms}'.encode()):08x}"
