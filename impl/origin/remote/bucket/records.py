"""How versions are kept at an origin. Pure; spec/tiering/Records.tla.

Below the reserved prefix, with KEY a hash of the object's path, and ID such that the null version and the newest are
listed first:

    versions/ATTACHMENT/KEY/ID        a version's record
    bodies/ATTACHMENT/KEY/ID/NAME     its body as stored, unless that is in the record; it never changes
    displaced/ATTACHMENT/KEY/ID/...   what another cluster had left in the place of a record
    deleted/ATTACHMENT/KEY/ID         a deletion note: the origin that the bucket moves from has a stale record
    deleted/ATTACHMENT/KEY/object     the same for the ordinary object
    labels/KEY/WRITE                  the record of an ordinary object whose metadata cannot describe it
    linked                            exists while a record of a release before 1.5 may rely on a native version

A record is the body if that is small, a newline, a `Record` as JSON, a newline, and the SHA-256 of all that in hex.
"""

import hashlib
from typing import Final, Literal
from zlib import crc32

import msgspec

from impl.base.errors import OriginCorrupted
from impl.base.formats import format_in, require_known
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
from impl.origin.definition.origin import RESERVED
from impl.protocol import versions

Folder = Literal["versions", "bodies", "displaced", "deleted"]
FORMAT: Final = 2
DEFAULT_ATTACHMENT: Final = "default"
LABELS: Final = RESERVED + "labels/"
LINKED: Final = RESERVED + "linked"
RECORD_BYTES_MAX: Final = 4 * 1024 * 1024
LOCAL: Final = frozenset((ORIGIN_ETAG, ORIGIN_PARTS, ORIGIN_SHA256, FOREIGN, versions.ENTRY, ":copied-from"))
"""The attributes that mean nothing to another site. The last occurs only in heads of releases before 1.1."""
_NULL: Final = "-null"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The description of one version, without its body, as it is stored in JSON at an origin.

    `position` orders the version among those of its key, and `stamp` orders the changes to the version
    (impl/protocol/versions.py). Each is 0 where it does not apply. `marker` is true for a delete marker.
    """

    format: int = FORMAT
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
    """The origin's own version id of the ordinary object that begins with this version's body, or "".

    Only releases before 1.5 made links. The linked version is read if a large body has no separate object.
    """
    signature: str = ""
    """The signature of this record, if the version needs one (signatures.py)."""

    @property
    def parts(self) -> tuple[PartRef, ...]:
        """The digest and size of each piece of the version's body."""
        return tuple(PartRef(digest, size_bytes) for size_bytes, digest in self.digests)

    @property
    def name(self) -> str:
        """The name that identifies the version's body among all bodies of its key; see `name_of`."""
        return _name(self.position, self.etag, self.updated_at_ms)


def record_of(path: str, head: Head) -> Record:
    """Return the unsigned record that describes the current version of a head, for storing at an origin.

    `path` and `head` are those of either an object or a version's register.
    """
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
    """Return a name that identifies the body of a head's current version among all bodies that its key ever has.

    A change of the version's attributes does not change the name.
    """
    return _name(_position(head), head.etag or "", head.updated_at_ms)


def is_separate(stored_bytes: int) -> bool:
    """Return whether a version's body of this size is stored outside its record at the origin.

    A change of the version's attributes then does not send the body again.
    """
    return stored_bytes > INLINE_BODY_BYTES_MAX


def encode(record: Record, body: bytes = b"") -> bytes:
    """Return the content of a record's object: any small body, a line of JSON, and a line with their SHA-256."""
    content = b"%b\n%b\n" % (body, msgspec.json.encode(record))
    return content + hashlib.sha256(content).hexdigest().encode()


def decode(key: str, content: bytes) -> tuple[Record, bytes]:
    """Parse the content of a record's object, and return the record and its inline body, which may be empty.

    `key` is used only in messages. Raises OriginCorrupted if the content is damaged, and NewerFormat if a later
    release has written it.
    """
    checked, newline, digest = content.rpartition(b"\n")
    if hashlib.sha256(checked + newline).hexdigest().encode() != digest:
        raise OriginCorrupted(f"the record {key} is damaged; restore it at the origin, or delete it to give it up")
    body, _, text = checked.rpartition(b"\n")
    require_known(f"the record {key}", format_in(text), FORMAT)
    try:
        record = msgspec.json.decode(text, type=Record)
    except msgspec.DecodeError as error:
        raise OriginCorrupted(f"the record {key} is malformed ({error}); delete it to give it up") from None
    if record.signature and body and not _has_digests(body, record.parts):
        raise OriginCorrupted(f"the record {key} has another body than was signed; restore it, or delete it")
    return record, body


def folder(name: Folder, attachment: str) -> str:
    """Return the key prefix of a reserved folder, such as `.amberio/versions/ID/`, relative to the origin's prefix.

    `attachment` is the id of a bucket's own origin, or DEFAULT_ATTACHMENT for the default origin.
    """
    return f"{RESERVED}{name}/{attachment}/"


def folder_of(path: str) -> str:
    """Return the subfolder for an object's records, which is a hash of its path followed by a slash.

    The path of a version gives the same result as that of its object.
    """
    return hashlib.sha256(object_of(path).encode()).hexdigest()[:32] + "/"


def suffix_of(version_id: int) -> str:
    """Return the last segment of the key of a version's record. The null version sorts first, and then the newest."""
    return _NULL if version_id == NULL_VERSION else f"{VERSION_ID_MAX - version_id:018}"


def id_in(key: str) -> int | None:
    """Return the version id that the key of a record encodes, or None if no record can have this key."""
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
    """Return the name of a version's body: its position, and a checksum of its ETag and time.

    The position alone is not unique, because a cluster that is restored from a backup uses positions again.
    """
    return f"{position}-{crc32(f'{etag} {updated_at_ms}'.encode()):08x}"
