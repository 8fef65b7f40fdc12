"""Converts between a head and its *label*, which is the metadata of the object that is shipped to an origin.

A label has the content type, headers and user metadata of its head, where every S3 client expects them. Further
metadata named `amberio-*` holds the head's generation, the trace event that shipped it (and so the node), the cluster,
the ETag in Amberio, and any ACL and tags. The tags are also set as real S3 tags if the cluster has the permission. The
ACL is not set as a real ACL, because a right in the cluster must not let anyone read the object directly at the origin.

An encrypted object is its ciphertext followed by its envelope, so the origin and the master keys are all that a new
cluster needs. The metadata says only where the envelope begins, because the envelope of an upload with many parts would
not fit there.

A recovered site needs every object exactly as it was, and so does a site that has evicted the object's register. A
label therefore also holds all remaining attributes, or refers to a record (`records.py`) if there is no space for them.

A label without `amberio-format` has format 1, of which there are three earlier kinds. The earliest name no write that
can be checked (`UNNAMED`), and get a record after the upgrade. Those of bodies that were sent while they arrived
(`Applied.staged`) name no size, and their objects end with a line that has the sizes of an encrypted body.
And ACLs, locks and envelopes may be unsigned.
"""

import binascii
import re
from base64 import b64decode, b64encode
from email.errors import HeaderParseError
from email.header import decode_header
from typing import Final
from urllib.parse import quote, unquote
from zlib import crc32

import msgspec

from impl.base.errors import InvalidArgument, OriginRefused, OriginUnusable
from impl.base.formats import UNNUMBERED, require_known
from impl.base.model import (
    ENVELOPE,
    FOREIGN,
    NULL_VERSION,
    ORIGIN_ENCRYPTION,
    ORIGIN_ETAG,
    ORIGIN_SHA256,
    PART_CHECKSUMS,
    STATE_START,
    STORED_BYTES,
    Attributes,
    Head,
    attribute,
    with_attribute,
)
from impl.base.summary import STORAGE_CLASS
from impl.origin.definition.origin import UNPACKING
from impl.origin.remote.bucket import records
from impl.origin.remote.bucket.interface import (
    CONTENT_TYPE,
    HEADERS,
    ObjectLabel,
    OriginBucket,
    OriginObject,
    check_headers,
    check_metadata,
)
from impl.origin.remote.bucket.signatures import SIGNATURE_CHARS, needs_signature
from impl.origin.remote.validation import TAGS_LOST, USER
from impl.protocol.tiering import EVICT_AFTER, UNNAMED, Seen, names_write, write_of
from impl.protocol.versions import ENTRY, has_history, is_register

FORMAT: Final = 2
ENCRYPTED: Final = "amberio-encrypted"
"""The name of the metadata with the sizes of the plaintext and the ciphertext, and the etag that clients see."""
_IN_LAST_LINE: Final = "last-line"
_LAST_LINE_BYTES_MAX: Final = 128
ENVELOPE_BYTES_MAX: Final = 512 * 1024
_NUMBER: Final = re.compile("[0-9]{1,18}")
_LABEL: Final = re.compile(r"(?P<size>[0-9]{1,18}) (?P<stored>[0-9]{1,18}) (?P<etag>[0-9a-f-]{1,64})")


class Imported(msgspec.Struct, frozen=True):
    """The properties that clients will see of an object that is imported from an origin.

    If the object is known to be a version, `name` identifies its body (`records.name_of`), and `version` is its id.
    `recorded_at_ms` is the origin's Last-Modified of the record that has the rest of the label, or 0 if there is none.
    `signature` is that record's, which stands in for the signature of an UNNAMED label.
    """

    etag: str
    size_bytes: int
    attributes: Attributes = ()
    content_type: str = ""
    updated_at_ms: int = 0
    name: str = ""
    version: int = NULL_VERSION
    recorded_at_ms: int = 0
    signature: str = ""

    @property
    def stored_bytes(self) -> int:
        """The size of the body as it is stored, which for an encrypted object is that of the ciphertext."""
        return int(attribute(self.attributes, STORED_BYTES) or self.size_bytes)


def trailer(head: Head) -> bytes:
    """Return the encryption envelope that follows a head's body in its object at the origin.

    The result is empty if the body is not encrypted, or if the head is that of a version's register, whose record holds
    the envelope.
    """
    envelope = "" if is_register(head) else attribute(head.attributes, ENVELOPE)
    has_last_line = envelope and head.recent and head.recent[-1].staged
    return (f"{envelope}\n{_sizes_and_etag(head)}" if has_last_line else envelope).encode()


def object_bytes(head: Head) -> int:
    """Return the size of a head's object at the origin: the stored body, plus any encryption envelope."""
    return head.stored_bytes + len(trailer(head))


def is_marked_as(head: Head, about: OriginObject) -> bool:
    """Return whether an origin's object has the metadata that an import needs to decrypt this head's body.

    The result is always true for a head that is shipped without an encryption envelope.
    """
    return not trailer(head) or about.metadata.get(ENCRYPTED) in (_sizes_and_etag(head), _IN_LAST_LINE)


async def imported(origin_bucket: OriginBucket, key: str, about: OriginObject) -> Imported:
    """Return the properties with which an origin's object is imported into the cluster.

    This fetches the object's tags, and its envelope if it is encrypted. Real S3 tags take precedence over the tags in
    the metadata. Raises NewerFormat if a later release has written the label, and OriginError if a request fails.
    """
    _format_of(about)
    described = await _described(origin_bucket, key, about)
    found = (*attributes(about), *described.attributes)
    if about.has_tags:
        try:
            found = with_attribute(with_attribute(found, TAGS_LOST, ""), TAGS, await origin_bucket.tags(key))
        except OriginUnusable:
            raise
        except OriginRefused:  # reading tags needs a permission of its own
            found = found if attribute(found, TAGS) else with_attribute(found, TAGS_LOST, "true")
    return Imported(described.etag, described.size_bytes, found, about.content_type, about.modified_at_ms)


def as_foreign(found: Imported, about: OriginObject) -> Imported:
    """Return `found` with the storage class and encryption that the origin reports for another writer's object."""
    attributes = with_attribute(found.attributes, STORAGE_CLASS, about.storage_class)
    encryption = "" if ENCRYPTED in about.metadata else about.encryption
    return msgspec.structs.replace(found, attributes=with_attribute(attributes, ORIGIN_ENCRYPTION, encryption))


def as_shipped(found: Imported, about: OriginObject, record: records.Record | None) -> Imported:
    """Return an object's properties exactly as they were in the cluster that shipped it, according to its label.

    Args:
        found: The result of `imported` for the object.
        record: The record to which the label refers for lack of space, or None.
    """
    local = tuple(pair for pair in with_attribute(found.attributes, ORIGIN_ETAG, about.etag) if pair[0] in _IMPLIED)
    if record is not None:
        kept = tuple(pair for pair in record.attributes if pair[0] not in _IMPLIED) + local
        name = record.name if record.position else ""
        return Imported(record.etag, found.size_bytes, kept, record.content_type, record.updated_at_ms, name, record.id)
    time_ms, _, encoded = about.metadata.get(EXACT, "").partition(" ")
    etag = about.metadata.get(ETAG, "")
    try:
        updated_at_ms, rest = int(time_ms), msgspec.json.decode(b64decode(encoded) or b"{}", type=dict[str, str | None])
    except (ValueError, msgspec.DecodeError):
        kept = tuple(pair for pair in found.attributes if pair[0] not in _IMPLIED) + local
        name = _version_in(about)[0]
        return msgspec.structs.replace(found, etag=unquote(etag) or found.etag, attributes=kept, name=name)
    content_type = rest.pop(_CONTENT_TYPE, about.content_type) or ""
    merged = dict(attributes(msgspec.structs.replace(about, etag=etag))) | rest
    kept = tuple((name, value) for name, value in merged.items() if value is not None and name not in _IMPLIED)
    return Imported(unquote(etag), found.size_bytes, kept + local, content_type, updated_at_ms, *_version_in(about))


async def _described(origin_bucket: OriginBucket, key: str, about: OriginObject) -> Imported:
    """Return the ETag and size that clients see of an object, with its digest or its encryption attributes.

    An encrypted object with a damaged label gets an empty envelope, so that reads fail instead of returning ciphertext.
    """
    if ENCRYPTED not in about.metadata:
        return Imported(about.etag, about.size_bytes, with_attribute((), ORIGIN_SHA256, about.sha256 or ""))
    if (sizes := about.metadata[ENCRYPTED]) == _IN_LAST_LINE and about.size_bytes > _LAST_LINE_BYTES_MAX:
        end = await _text_from(origin_bucket, key, about, about.size_bytes - _LAST_LINE_BYTES_MAX)
        sizes = end.rpartition("\n")[2]
    label = _LABEL.fullmatch(sizes)
    if label is None or not 0 < about.size_bytes - int(label["stored"]) <= ENVELOPE_BYTES_MAX:
        return Imported(about.etag, about.size_bytes, ((ENVELOPE, ""),))
    envelope = (await _text_from(origin_bucket, key, about, int(label["stored"]))).partition("\n")[0]
    attributes = ((ENVELOPE, envelope), (STORED_BYTES, label["stored"]), (ORIGIN_ETAG, about.etag))
    return Imported(label["etag"], int(label["size"]), attributes)


async def _text_from(origin_bucket: OriginBucket, key: str, about: OriginObject, start: int) -> str:
    fetched = await origin_bucket.get(key, start, about.size_bytes, if_match=about.etag)
    return b"".join([chunk async for chunk in fetched.chunks]).decode(errors="backslashreplace")


def _sizes_and_etag(head: Head) -> str:
    return f"{head.size_bytes} {head.stored_bytes} {head.etag}"


NUMBER: Final = "amberio-format"
"""The metadata name for the number of the label's format."""
CLUSTER: Final = "amberio-cluster"
"""The metadata name for the site that shipped an object, in the format of `site_name`."""
GENERATION: Final = "amberio-generation"
SHIP: Final = "amberio-ship"
ETAG: Final = "amberio-etag"
WRITE: Final = "amberio-write"
"""The metadata name for the checksum (`write_of`) of the head's last write, a hyphen, and the object's size.

The size reveals edits by tools that keep the metadata of an object.
"""
KEY: Final = "amberio-key"
"""The metadata name for a checksum of the object's key. It reveals a copy, which has the metadata of its source."""
_ANY_SIZE: Final = "any"
VERSION: Final = "amberio-version"
"""The metadata name that says which version (`records.name_of`) a record, body or ordinary object holds.

On the ordinary object of a null version, the value ends with _NULL.
"""
_NULL: Final = " null"
LINK: Final = "amberio-link"
"""The metadata name under which the object of a record repeats `Record.link`."""
EXACT: Final = "amberio-exact"
"""The metadata name for the properties of a head that the rest of an ordinary object's label does not preserve.

The value is the head's time in milliseconds, followed by any differing attributes as JSON in base64. If that does not
fit, the value is _IN_RECORD.
"""
_IN_RECORD: Final = "record"
_CONTENT_TYPE: Final = "content type"
_IMPLIED: Final = records.LOCAL | {ENVELOPE, STORED_BYTES}
KEPT: Final = {f"amberio-{name}": name for name in (*HEADERS, "x-amz-website-redirect-location")}
"""The headers that are kept percent-encoded in metadata if S3's own fields reject them, by their metadata names.

An example is `Expires: 0`.
"""
_TAG: Final = "(?:[A-Za-z0-9_.~-]|%[0-9A-F]{2})+=(?:[A-Za-z0-9_.~-]|%[0-9A-F]{2})*"
TAGS: Final = "x-amz-tagging"
_DESCRIPTIVE: Final = (_IMPLIED - {FOREIGN, ENTRY}) | {PART_CHECKSUMS, TAGS_LOST, EVICT_AFTER}
RIGHTS: Final = {
    "amberio-acl": ("x-amz-acl", re.compile("public-read")),
    "amberio-tags": (TAGS, re.compile(f"{_TAG}(?:&{_TAG}){{0,9}}")),
    "amberio-tags-lost": (TAGS_LOST, re.compile("true")),
}
"""The metadata names for the ACL and the tags, each with the head's attribute and the pattern of valid values."""
CHECKSUM: Final = "amberio-checksum"
"""The metadata name for the algorithm and value of the whole body's checksum.

The checksum is imported only while the object at the origin has the ETag of its head.
"""
_CHECKSUM: Final = re.compile(
    r"(?=[a-z0-9]+ [A-Za-z0-9+/]+=+$)(crc32c? [^=]{6}=|crc64nvme [^=]{11}|sha1 [^=]{27}|sha256 [^=]{43})="
)
_CHECKSUM_START: Final = "x-amz-checksum-"
_OF_WHOLE_BODY: Final = ("x-amz-checksum-type", "FULL_OBJECT")
SIGNATURE: Final = "amberio-signature"
"""The metadata name for the label's signature, if the object needs one (signatures.py)."""
SHIP_CHARS_MAX: Final = 128
OURS: Final = frozenset(
    (NUMBER, CLUSTER, GENERATION, SHIP, ETAG, WRITE, KEY, VERSION, LINK, EXACT, ENCRYPTED, SIGNATURE, CHECKSUM)
).union(KEPT, RIGHTS)
_ENCODED_WORDS: Final = re.compile(r"=\?[!-~]+\?=(?: +=\?[!-~]+\?=)*")
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")


def label(
    head: Head, site: str, ship: str, with_checksum: bool = False, *, key: str = "", signature: str = ""
) -> ObjectLabel:
    """Return the content type, metadata, headers and tags with which a head's object is written to its origin.

    Non-ASCII user metadata is encoded as S3 encodes it (RFC 2047). Metadata that exceeds an origin's limits is dropped,
    beginning with the last names of the user metadata.

    Args:
        site: This site's name (`site_name`).
        ship: The id of the trace event that ships or stages the object.
        with_checksum: Whether to include the client's checksum of an unencrypted body.
        key: The object's key at the origin.
        signature: The signature of the object's ACL and lock, or "".
    """
    metadata = _common(head, site, ship, key) | {ETAG: quote(head.etag or ""), WRITE: _write(head)}
    if signature:
        metadata[SIGNATURE] = signature
    if trailer(head):
        metadata[ENCRYPTED] = _sizes_and_etag(head)
    if has_history(head):
        metadata[VERSION] = records.name_of(head) + (_NULL if head.version == NULL_VERSION else "")
    metadata[EXACT] = _IN_RECORD
    made = _label(metadata, head.content_type, dict(head.attributes), with_checksum and not trailer(head))
    _add(metadata, EXACT, _exact(head, made))
    return msgspec.structs.replace(made, metadata=metadata)


def needs_record(head: Head, site: str, with_checksum: bool) -> bool:
    """Return whether a head's properties may not fit into its object's metadata, and so need a separate record.

    The record must then be written before the object. The arguments are as in `label`.
    """
    if head.deleted or is_register(head):
        return False
    if head.recent[-1].staged:  # An upload that was begun with such a write refers to a record.
        return True
    signature = "0" * SIGNATURE_CHARS if needs_signature(head) else ""
    return label(head, site, "0" * SHIP_CHARS_MAX, with_checksum, signature=signature).metadata.get(EXACT) == _IN_RECORD


def record_name(head: Head) -> str:
    """Return the name of the record for the properties that do not fit into a head's label (`Seen.record`)."""
    return f"{head.generation}-{write_of(head.recent[-1])}"


def record_label(head: Head, site: str, ship: str, link: str, *, key: str) -> ObjectLabel:
    """Return the metadata of the record that is shipped for a version's register.

    `link` is the record's `Record.link`, or "". The other arguments are as in `label`.
    """
    metadata = _common(head, site, ship, key)
    metadata |= {WRITE: f"{write_of(head.recent[-1])}-{_ANY_SIZE}", VERSION: records.name_of(head)}
    return ObjectLabel(CONTENT_TYPE, metadata | ({LINK: link} if link else {}))


def body_label(head: Head) -> ObjectLabel:
    """Return the metadata of the separate object that holds the large body of a version."""
    return ObjectLabel(CONTENT_TYPE, {VERSION: records.name_of(head)})


def _common(head: Head, site: str, ship: str, key: str) -> dict[str, str]:
    return {NUMBER: str(FORMAT), CLUSTER: site, GENERATION: str(head.generation), SHIP: ship, KEY: _checksum(key)}


def _format_of(about: OriginObject) -> int:
    """Return the format of an object's label, or raise NewerFormat if a later release has written it."""
    text = about.metadata.get(NUMBER, "")
    found = int(text) if CLUSTER in about.metadata and _NUMBER.fullmatch(text) else UNNUMBERED
    require_known(f"the label of {about.key}", found, FORMAT)
    return found


def _write_in(about: OriginObject) -> tuple[str, str]:
    """Return the name of the write that has made an object, and the object's size, as its label states them."""
    write, hyphen, size = about.metadata.get(WRITE, "").partition("-")
    is_earliest = _format_of(about) == UNNUMBERED and not hyphen and KEY not in about.metadata
    return (UNNAMED, _ANY_SIZE) if is_earliest else (write, size)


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
                _add(metadata, kept_as, quote(value, safe=" ", errors="backslashreplace").strip())
    for name, value in attributes.items():
        if name.startswith(USER) and name.removeprefix(USER) not in OURS and name != UNPACKING:
            _add(metadata, name.removeprefix(USER), _encoded(value))
    for name, value in attributes.items() if with_checksum else ():
        if _CHECKSUM.fullmatch(checksum := f"{name.removeprefix(_CHECKSUM_START)} {value}"):
            _add(metadata, CHECKSUM, checksum)
    return ObjectLabel(_content_type(content_type), metadata, headers, attributes.get(TAGS, ""))


def has_state(attributes: Attributes) -> bool:
    """Return whether the attributes include state that only a register may decide, such as a lock.

    A replication in progress is another example.
    """
    return any(name.startswith(STATE_START) and name not in _DESCRIPTIVE for name, _ in attributes)


def _attributes_in(sent: ObjectLabel) -> Attributes:
    etag, headers = sent.metadata[ETAG], dict(sent.headers)
    return attributes(OriginObject("", 0, etag, 0, sent.content_type, dict(sent.metadata), None, headers))


def _exact(head: Head, sent: ObjectLabel) -> str:
    wanted = {name: value for name, value in head.attributes if name not in _IMPLIED}
    wanted[_CONTENT_TYPE] = head.content_type
    found = dict(_attributes_in(sent)) | {_CONTENT_TYPE: sent.content_type}
    rest = {name: wanted.get(name) for name in wanted | found if wanted.get(name) != found.get(name)}
    return f"{head.updated_at_ms} {b64encode(msgspec.json.encode(rest)).decode() if rest else ''}".strip()


def _version_in(about: OriginObject) -> tuple[str, int]:
    """Return the body name (`records.name_of`) and the id of the version that an ordinary object holds."""
    text = about.metadata.get(VERSION, "")
    position = text.partition("-")[0]
    has_id = _NUMBER.fullmatch(position) and not text.endswith(_NULL)
    return text.removesuffix(_NULL), int(position) if has_id else NULL_VERSION


def _epoch(site: str) -> int:
    text = site.partition("@")[2]
    return int(text) if _NUMBER.fullmatch(text) else 0


def has_first_format(about: OriginObject) -> bool:
    """Return whether an origin's object has a label of format 1. Raises NewerFormat like `seen`."""
    return CLUSTER in about.metadata and _format_of(about) == UNNUMBERED


def has_body(about: OriginObject, wanted: str) -> bool:
    """Return whether an origin's object was shipped from the head with the `body_id` `wanted`, by its metadata."""
    write, _, rest = wanted.partition("-")
    return write in (_write_in(about)[0], UNNAMED) and rest == f"{about.size_bytes} {about.metadata.get(GENERATION)}"


def body_id(head: Head) -> str:
    """Return an identifier for the object that shipping this head creates at the origin.

    It takes the place of the origin's ETag, which is not recorded. `has_body` compares it with an object's metadata.
    """
    is_named = not (head.recent and names_write(UNNAMED, head.recent[-1]))
    return f"{_write(head) if is_named else f'{UNNAMED}-{object_bytes(head)}'} {head.generation}"


def seen(about: OriginObject, site: str) -> Seen:
    """Parse the metadata of an origin's object into a `Seen`, which says which site and write have shipped it.

    `site` is this site's name. An object that anyone else has written, even another cluster, gets the generation 0.
    Raises NewerFormat if a later release has written the label.
    """
    metadata = about.metadata
    generation = metadata.get(GENERATION, "")
    write, size = _write_in(about)
    is_intact = CLUSTER in metadata and size in (str(about.size_bytes), _ANY_SIZE)
    if not is_intact or not _NUMBER.fullmatch(generation):
        return Seen(True, 0, about.etag, modified_at_ms=about.modified_at_ms)
    is_in_place = metadata.get(KEY) in (None, _checksum(about.key))  # earlier releases wrote none
    has_record = write == UNNAMED or metadata.get(EXACT) == _IN_RECORD
    record = f"{generation}-{write}" if is_in_place and write.isalnum() and has_record else ""
    name, version = _version_in(about)
    is_ours = metadata[CLUSTER] == site
    return Seen(
        is_present=True,
        generation=int(generation) if is_ours else 0,
        etag=about.etag,
        ship=metadata.get(SHIP, "") if is_ours else "",
        write=write,
        modified_at_ms=about.modified_at_ms,
        labelled=int(generation) if is_ours and is_in_place else 0,
        is_inherited=is_in_place and _epoch(metadata[CLUSTER]) < _epoch(site),
        record=record,
        name=name,
        link=metadata.get(LINK, ""),
        version=version,
        native=about.version,
    )


def attributes(about: OriginObject) -> Attributes:
    """Return the head attributes that an origin's object carries: headers, checksum, user metadata, ACL and tags."""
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


def _checksum(key: str) -> str:
    return f"{crc32(key.encode()):08x}"


def _write(head: Head) -> str:
    return f"{write_of(head.recent[-1]) if head.recent else ''}-{object_bytes(head)}"


def _add(metadata: dict[str, str], name: str, value: str) -> None:
    """Add an entry to `metadata` if every origin would accept it and there is space for it."""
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
    """Encode a header's text, which has one character for each byte, as an encoded word of RFC 2047."""
    try:
        content = value.encode("latin-1")
    except UnicodeEncodeError:
        content = value.encode(errors="backslashreplace")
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
