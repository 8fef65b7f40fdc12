"""The metadata of archived objects: what clients expect to read there, and what Amberio needs.

An object has the content type, headers and user metadata of its head, as every S3 client knows them, and some names of
ours: the head's generation, the trace event that shipped it (and of which node), the cluster it belongs to, its etag in
Amberio, and its ACL and tags, if it has any. Its tags are also set as real ones, where nodes have the right to. Its ACL
is not: nobody should be able to read an object directly in the archive because of its ACL here.

An encrypted object is its ciphertext followed by its envelope, so the archive and the master keys are all that a new
cluster needs. The envelope of an upload with many parts would not fit into the metadata, which says where it begins.
"""

import binascii
import re
from base64 import b64encode
from email.errors import HeaderParseError
from email.header import decode_header
from typing import Final
from urllib.parse import quote, unquote

import msgspec

from impl.archive.interface import (
    CONTENT_TYPE,
    HEADERS,
    Archive,
    ArchivedObject,
    ObjectLabel,
    check_headers,
    check_metadata,
)
from impl.errors import ArchiveRefused, InvalidArgument
from impl.model import (
    ARCHIVED_ETAG,
    ARCHIVED_SHA256,
    ENVELOPE,
    STATE_START,
    STORED_BYTES,
    Attributes,
    Head,
    attribute,
    with_attribute,
)
from impl.origin.definition import UNPACKING
from impl.protocol.tiering import Seen, write_of

ENCRYPTED: Final = "amberio-encrypted"
"""The name of the metadata with the sizes of the plaintext and the ciphertext, and the etag that clients see."""
ENVELOPE_BYTES_MAX: Final = 512 * 1024
_LABEL: Final = re.compile(r"(?P<size>[0-9]{1,18}) (?P<stored>[0-9]{1,18}) (?P<etag>[0-9a-f-]{1,64})")


class Imported(msgspec.Struct, frozen=True):
    """An archived object as clients will see it."""

    etag: str
    size_bytes: int
    attributes: Attributes = ()


def trailer(head: Head) -> bytes:
    """What follows the body in the archive; nothing if it is not encrypted."""
    return dict(head.attributes).get(ENVELOPE, "").encode()


def object_bytes(head: Head) -> int:
    """The size of a head's object in the archive."""
    return head.stored_bytes + len(trailer(head))


def encryption_metadata(head: Head) -> dict[str, str]:
    """The metadata that marks an object as encrypted, if it is."""
    return {ENCRYPTED: f"{head.size_bytes} {head.stored_bytes} {head.etag}"} if trailer(head) else {}


async def imported(archive: Archive, key: str, about: ArchivedObject) -> Imported:
    """Describe an object, encrypted or not, for its import. Raises what the archive does.

    Real tags win over those in the metadata.
    """
    described = await _described(archive, key, about)
    found = (*attributes(about), *described.attributes)
    if about.has_tags:
        try:
            found = with_attribute(with_attribute(found, TAGS_LOST, ""), TAGS, await archive.tags(key))
        except ArchiveRefused:  # reading tags needs a permission of its own
            found = found if attribute(found, TAGS) else with_attribute(found, TAGS_LOST, "true")
    return msgspec.structs.replace(described, attributes=found)


async def _described(archive: Archive, key: str, about: ArchivedObject) -> Imported:
    """One with a damaged label gets an empty envelope: reading it then fails, instead of returning ciphertext."""
    if ENCRYPTED not in about.metadata:
        return Imported(about.etag, about.size_bytes, with_attribute((), ARCHIVED_SHA256, about.sha256 or ""))
    label = _LABEL.fullmatch(about.metadata[ENCRYPTED])
    if label is None or not 0 < about.size_bytes - int(label["stored"]) <= ENVELOPE_BYTES_MAX:
        return Imported(about.etag, about.size_bytes, ((ENVELOPE, ""),))
    fetched = await archive.get(key, int(label["stored"]), about.size_bytes, if_match=about.etag)
    envelope = b"".join([chunk async for chunk in fetched.chunks]).decode(errors="replace")
    attributes = ((ENVELOPE, envelope), (STORED_BYTES, label["stored"]), (ARCHIVED_ETAG, about.etag))
    return Imported(label["etag"], int(label["size"]), attributes)


CLUSTER: Final = "amberio-cluster"
GENERATION: Final = "amberio-generation"
SHIP: Final = "amberio-ship"
ETAG: Final = "amberio-etag"
WRITE: Final = "amberio-write"
"""`write_of` the head's last write, and the object's size: some tools keep the metadata of an object that they edit."""
_ANY_SIZE: Final = "any"
KEPT: Final = {f"amberio-{name}": name for name in (*HEADERS, "x-amz-website-redirect-location")}
"""Metadata names for headers that S3's own fields do not take as they are, such as `Expires: 0`; percent-encoded."""
_TAG: Final = "(?:[A-Za-z0-9_.~-]|%[0-9A-F]{2})+=(?:[A-Za-z0-9_.~-]|%[0-9A-F]{2})*"
TAGS: Final = "x-amz-tagging"
TAGS_LOST: Final = f"{STATE_START}tags-lost"
"""The attribute of an imported object whose tags did not fit into the metadata. A policy may have depended on them."""
RIGHTS: Final = {
    "amberio-acl": ("x-amz-acl", re.compile("public-read")),
    "amberio-tags": (TAGS, re.compile(f"{_TAG}(?:&{_TAG}){{0,9}}")),
    "amberio-tags-lost": (TAGS_LOST, re.compile("true")),
}
"""Metadata names for the ACL and the tags, the attributes that hold them, and what these look like."""
CHECKSUM: Final = "amberio-checksum"
"""The algorithm and value of the checksum of the whole body. It counts only while the object has its head's etag."""
_CHECKSUM: Final = re.compile(
    r"(?=[a-z0-9]+ [A-Za-z0-9+/]+=+$)(crc32c? [^=]{6}=|crc64nvme [^=]{11}|sha1 [^=]{27}|sha256 [^=]{43})="
)
_CHECKSUM_START: Final = "x-amz-checksum-"
_OF_WHOLE_BODY: Final = ("x-amz-checksum-type", "FULL_OBJECT")
SHIP_CHARS_MAX: Final = 128
OURS: Final = frozenset((CHECKSUM, CLUSTER, GENERATION, SHIP, ETAG, WRITE, ENCRYPTED, *KEPT, *RIGHTS))
USER: Final = "x-amz-meta-"
"""The prefix of attributes that are user metadata, as in S3's headers."""
_ENCODED_WORDS: Final = re.compile(r"=\?[!-~]+\?=(?: +=\?[!-~]+\?=)*")
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")


def label(head: Head, cluster_id: str, ship: str, with_checksum: bool = False) -> ObjectLabel:
    """The label of the archived object that holds this head's body.

    Non-ASCII user metadata is encoded as S3 does it (RFC 2047). What exceeds an archive's limits is dropped: user
    metadata first, starting with the last names.
    """
    metadata = {CLUSTER: cluster_id, GENERATION: str(head.generation), SHIP: ship, ETAG: quote(head.etag or "")}
    metadata |= {WRITE: _write(head), **encryption_metadata(head)}
    return _label(metadata, head.content_type, dict(head.attributes), with_checksum and not trailer(head))


def early_label(
    content_type: str, attributes: Attributes, generation: int, write: str, cluster_id: str, stage: str
) -> ObjectLabel:
    """The label of an unencrypted body that is still arriving, and so without its etag, size and checksum."""
    metadata = {CLUSTER: cluster_id, GENERATION: str(generation), SHIP: stage, WRITE: f"{write}-{_ANY_SIZE}"}
    return _label(metadata, content_type, dict(attributes), with_checksum=False)


def _label(metadata: dict[str, str], content_type: str, attributes: dict[str, str], with_checksum: bool) -> ObjectLabel:
    headers: dict[str, str] = {}
    for kept_as, (name, form) in RIGHTS.items():
        if form.fullmatch(value := attributes.get(name, "")):
            _add(metadata, kept_as, value)
    if attributes.get(TAGS) and "amberio-tags" not in metadata:
        metadata["amberio-tags-lost"] = "true"
    for kept_as, name in KEPT.items():
        if value := attributes.get(name, ""):
            try:
                check_headers({**headers, name: value})
                headers[name] = value
            except InvalidArgument:
                _add(metadata, kept_as, quote(value, safe=" ", errors="replace").strip())
    for name, value in attributes.items():
        if name.startswith(USER) and name.removeprefix(USER) not in OURS and name != UNPACKING:
            _add(metadata, name.removeprefix(USER), _encoded(value))
    for name, value in attributes.items() if with_checksum else ():
        if _CHECKSUM.fullmatch(checksum := f"{name.removeprefix(_CHECKSUM_START)} {value}"):
            _add(metadata, CHECKSUM, checksum)
    return ObjectLabel(_content_type(content_type), metadata, headers, attributes.get(TAGS, ""))


def is_complete(head: Head, cluster_id: str, with_checksum: bool) -> bool:
    """Does a head's label carry its content type and all its attributes, so that an import brings them back?"""
    with_checksum = with_checksum and not (head.recent and head.recent[-1].staged)
    sent = label(head, cluster_id, "0" * SHIP_CHARS_MAX, with_checksum)
    about = ArchivedObject("", 0, head.etag or "", 0, sent.content_type, dict(sent.metadata), None, dict(sent.headers))
    wanted = {pair for pair in head.attributes if pair[0] != ARCHIVED_SHA256}
    return sent.content_type == head.content_type and set(attributes(about)) == wanted


def body_id_in(about: ArchivedObject) -> str:
    """As `body_id`, for an object."""
    write = about.metadata.get(WRITE, "").partition("-")[0]
    return f"{write}-{about.size_bytes} {about.metadata.get(GENERATION)}"


def body_id(head: Head) -> str:
    """Identifies the object that a shipment of this head makes, whose etag at the archive is not recorded."""
    return f"{_write(head)} {head.generation}"


def seen(about: ArchivedObject, cluster_id: str) -> Seen:
    """Convert an archived object for the protocol. Objects shipped by another cluster count as foreign."""
    metadata = about.metadata
    generation = metadata.get(GENERATION, "")
    write, _, size = metadata.get(WRITE, "").partition("-")
    is_ours = metadata.get(CLUSTER) == cluster_id and size in (str(about.size_bytes), _ANY_SIZE)
    if not is_ours or not (generation.isascii() and generation.isdigit()):
        return Seen(True, 0, about.etag, modified_at_ms=about.modified_at_ms)
    ship = metadata.get(SHIP, "")
    return Seen(True, int(generation), about.etag, ship, write, about.modified_at_ms, about.size_bytes)


def attributes(about: ArchivedObject) -> Attributes:
    """The attributes of an object that is imported from the archive."""
    headers = dict(about.headers)
    for kept_as, name in KEPT.items():
        value = unquote(about.metadata.get(kept_as, ""))
        if value and not _CONTROL.search(value):
            headers[name] = value
    if _CHECKSUM.fullmatch(checksum := about.metadata.get(CHECKSUM, "")) and about.metadata.get(ETAG) == about.etag:
        algorithm, value = checksum.split()
        headers |= ((_CHECKSUM_START + algorithm, value), _OF_WHOLE_BODY)
    user = ((USER + name, _decoded(value)) for name, value in sorted(about.metadata.items()) if name not in OURS)
    rights = ((name, form, about.metadata.get(kept_as, "")) for kept_as, (name, form) in RIGHTS.items())
    return (*sorted(headers.items()), *user, *((name, value) for name, form, value in rights if form.fullmatch(value)))


def _write(head: Head) -> str:
    return f"{write_of(head.recent[-1]) if head.recent else ''}-{object_bytes(head)}"


def _add(metadata: dict[str, str], name: str, value: str) -> None:
    """Add it if every archive accepts it and there is space."""
    try:
        check_metadata(CONTENT_TYPE, {**metadata, name: value})
    except InvalidArgument:
        return
    metadata[name] = value


def _encoded(value: str) -> str:
    """Encode a header's text (one character per byte) as ASCII. Text that already looks encoded is encoded again."""
    if value.isascii() and value.isprintable() and value == value.strip() and not _ENCODED_WORDS.fullmatch(value):
        return value
    return encoded_word(value)


def encoded_word(value: str) -> str:
    """A header's text (one character per byte) as an encoded word of RFC 2047."""
    try:
        content = value.encode("latin-1")
    except UnicodeEncodeError:
        content = value.encode(errors="replace")
    try:
        content.decode()
        charset = "UTF-8"
    except UnicodeDecodeError:
        charset = "ISO-8859-1"
    return f"=?{charset}?B?{b64encode(content).decode()}?="


def _decoded(value: str) -> str:
    """Decode what `_encoded`, or S3 itself, encoded; any other value is returned as it is."""
    if not _ENCODED_WORDS.fullmatch(value):
        return value
    try:
        pieces = [piece for piece, _ in decode_header(value)]
    except (HeaderParseError, binascii.Error, ValueError):
        return value
    text = "".join(piece if isinstance(piece, str) else piece.decode("latin-1") for piece in pieces)
    return value if _CONTROL.search(text) else text


def _content_type(content_type: str) -> str:
    try:
        check_metadata(content_type, {})
    except InvalidArgument:
        return CONTENT_TYPE
    return content_type
