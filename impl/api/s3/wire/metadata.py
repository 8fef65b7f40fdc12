"""Converts between request headers, the attributes stored in a head, and response headers. Pure.

Attributes have the lower-case names of their headers, except the part sizes of an upload.
"""

import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Final
from urllib.parse import parse_qsl, quote, unquote_to_bytes

from impl.access.acl import OBJECT_ACL, PRIVATE, Acl, decode_acl, encode_acl
from impl.access.authorizer import StoredObject
from impl.api.s3.wire import sse
from impl.api.s3.wire.checksums import Algorithm, Checksum, ChecksumType, read_value
from impl.api.s3.wire.chunked import stored_encoding
from impl.base.model import ORIGIN_ENCRYPTION, PART_SIZES, STATE_START, Attributes, attribute
from impl.base.s3_errors import (
    BadRequest,
    InvalidArgument,
    InvalidStorageClass,
    InvalidTag,
    MetadataTooLarge,
)
from impl.base.summary import CHECKSUM_TYPE, STORAGE_CLASS
from impl.origin.bucket.labels import encoded_word
from impl.origin.validation import (
    CONTENT_TYPE_CHARS_MAX,
    CONTENT_TYPE_DEFAULT,
    HEADERS_BYTES_MAX,
    STORED_HEADERS,
    TAGS_LOST,
    USER_METADATA_BYTES_MAX,
)
from impl.services.rules.bucket import Tag

_USER: Final = "x-amz-meta-"
_STORAGE_CLASSES: Final = frozenset(
    {"STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"}
)
_TAGGING: Final = "x-amz-tagging"
_NOT_SHOWN: Final = frozenset({PART_SIZES, OBJECT_ACL, _TAGGING})
TAGGING_COUNT: Final = "x-amz-tagging-count"
_TAGGING_DIRECTIVE: Final = "x-amz-tagging-directive"
_ALGORITHMS: Final = {algorithm.header: algorithm for algorithm in Algorithm}
_TYPES: Final = {kind.value: kind for kind in ChecksumType}
_NOT_COPIED: Final = frozenset({CHECKSUM_TYPE, PART_SIZES, OBJECT_ACL, *_ALGORITHMS})

OBJECT_TAGS_MAX: Final = 10
BUCKET_TAGS_MAX: Final = 50
KEY_CHARS_MAX: Final = 128
VALUE_CHARS_MAX: Final = 256
_BAD_ESCAPE: Final = re.compile("%(?![0-9A-Fa-f]{2})")


def of_acl(acl: Acl) -> Attributes:
    """The attributes that store an object's ACL; private needs none."""
    return () if acl == PRIVATE else ((OBJECT_ACL, encode_acl(acl)),)


def with_acl(attributes: Attributes, acl: Acl) -> Attributes:
    """The attributes with the ACL replaced."""
    return (*(pair for pair in attributes if pair[0] != OBJECT_ACL), *of_acl(acl))


def tags_of(attributes: Attributes) -> tuple[Tag, ...]:
    """An object's tags. They are not checked: those from an origin may be such as no client could set here."""
    encoded = dict(attributes).get(_TAGGING)
    return tuple(Tag(*pair) for pair in parse_qsl(encoded, keep_blank_values=True)) if encoded else ()


def takes_tags(headers: Mapping[str, str]) -> bool:
    """Does a copy take its tags from the source, rather than from the request? Raises InvalidArgument."""
    directive = headers.get(_TAGGING_DIRECTIVE, "COPY")
    if directive not in ("COPY", "REPLACE"):
        raise InvalidArgument("Unknown tagging directive.", ArgumentName=_TAGGING_DIRECTIVE)
    return directive == "COPY"


def tags_of_copy(headers: Mapping[str, str], source: Attributes) -> Sequence[Tag]:
    """The tags of a copy. Raises the errors of `takes_tags` and `tags_of_header`."""
    return tags_of(source) if takes_tags(headers) else tags_of_header(headers.get(_TAGGING, ""))


def with_tags(attributes: Attributes, tags: Sequence[Tag]) -> Attributes:
    """The attributes with the tags replaced, stored in the format of the header x-amz-tagging."""
    others = tuple(pair for pair in attributes if pair[0] not in (_TAGGING, TAGS_LOST))
    encoded = "&".join(f"{quote(tag.key, safe='')}={quote(tag.value, safe='')}" for tag in tags)
    return (*others, (_TAGGING, encoded)) if tags else others


def acl_of(attributes: Attributes) -> Acl:
    """The ACL of an object."""
    return decode_acl(dict(attributes).get(OBJECT_ACL))


def for_access(attributes: Attributes) -> StoredObject:
    """What access to an object can depend on."""
    tags = {tag.key: tag.value for tag in tags_of(attributes)}
    return StoredObject(acl_of(attributes), tags, lacks_tags=TAGS_LOST in dict(attributes))


def of_request(headers: Mapping[str, str], acl: Acl = PRIVATE) -> Attributes:
    """The attributes for a PUT, a copy with REPLACE or a new upload.

    Raises MetadataTooLarge, InvalidStorageClass, and the errors of `tags_of_header`.
    """
    kept = [(name, headers[name]) for name in STORED_HEADERS if headers.get(name) and name != "content-encoding"]
    if "content-encoding" in headers and (encoding := stored_encoding(headers["content-encoding"])):
        kept.append(("content-encoding", encoding))
    if (storage_class := headers.get(STORAGE_CLASS, "STANDARD")) != "STANDARD":
        if storage_class not in _STORAGE_CLASSES:
            raise InvalidStorageClass(StorageClassRequested=storage_class[:80])
        kept.append((STORAGE_CLASS, storage_class))
    if (size_bytes := sum(len(value) for _, value in kept)) > HEADERS_BYTES_MAX:
        raise MetadataTooLarge(Size=size_bytes, MaxSizeAllowed=HEADERS_BYTES_MAX)
    user = [(name, value) for name, value in headers.items() if name.startswith(_USER)]
    size_bytes = sum(len(name) - len(_USER) + len(value) for name, value in user)
    if size_bytes > USER_METADATA_BYTES_MAX:
        raise MetadataTooLarge(Size=size_bytes, MaxSizeAllowed=USER_METADATA_BYTES_MAX)
    tags = with_tags((), tags_of_header(headers[_TAGGING])) if _TAGGING in headers else ()
    return (*kept, *user, *of_acl(acl), *tags)


def content_type(headers: Mapping[str, str]) -> str:
    """The media type to store. Raises InvalidArgument if it is too long."""
    value = headers.get("content-type") or CONTENT_TYPE_DEFAULT
    if len(value) > CONTENT_TYPE_CHARS_MAX:
        raise InvalidArgument("the content type has more than 1024 characters", ArgumentName="content-type")
    return value


def of_checksum(checksum: Checksum | None) -> Attributes:
    """The attributes that store a checksum."""
    if checksum is None:
        return ()
    return ((checksum.algorithm.header, checksum.value), (CHECKSUM_TYPE, str(checksum.type)))


def checksum_in(attributes: Attributes) -> Checksum | None:
    """The checksum stored with an object, or None."""
    found = dict(attributes)
    for header, algorithm in _ALGORITHMS.items():
        if value := found.get(header):
            checksum = read_value(algorithm, value, of_upload=True)
            return Checksum(algorithm, value, ChecksumType(found.get(CHECKSUM_TYPE, checksum.type)))
    return None


def of_part_sizes(sizes: Sequence[int]) -> Attributes:
    """The attribute that stores the part sizes of an upload, run-length encoded."""
    runs = [(size, len(list(run))) for size, run in groupby(sizes)]
    return ((PART_SIZES, ",".join(f"{size}*{count}" for size, count in runs)),)


def without_checksum(attributes: Attributes) -> Attributes:
    """The attributes that a copy inherits: all but checksums, part sizes, the envelope, the ACL and the state."""
    return tuple(pair for pair in attributes if pair[0] not in _NOT_COPIED and pair[0][0] != STATE_START)


def header_pairs(attributes: Attributes, with_checksum: bool) -> Iterable[tuple[str, str]]:
    """The attributes as response headers; for tags, only their number."""
    shown = attributes if with_checksum else without_checksum(attributes)
    tags = len(tags_of(attributes))
    count = ((TAGGING_COUNT, str(tags)),) if tags else ()
    if encryption := attribute(attributes, ORIGIN_ENCRYPTION):
        shown = (*shown, *zip(sse.MANAGED, encryption.split(" ", 1), strict=False))
    return (*(pair for pair in shown if pair[0] not in _NOT_SHOWN and pair[0][0] != STATE_START), *count)


def http_value(name: str, value: str) -> str:
    """The value of a stored header in an HTTP response. As in S3, user metadata beyond ASCII is encoded by RFC 2047."""
    return value if value.isascii() or not name.startswith(_USER) else encoded_word(value)


def as_listed(attributes: Attributes) -> tuple[str, Algorithm | None, ChecksumType | None]:
    """What lists show of these: the storage class, and the algorithm and type of the checksum."""
    storage, algorithm, kind = "STANDARD", None, None
    for name, value in attributes:
        if name in _ALGORITHMS:
            algorithm, kind = _ALGORITHMS[name], kind or _TYPES["COMPOSITE" if "-" in value else "FULL_OBJECT"]
        elif name == CHECKSUM_TYPE:
            kind = _TYPES[value]
        elif name == STORAGE_CLASS:
            storage = value
    return storage, algorithm, kind if algorithm else None


def storage_class(attributes: Attributes) -> str:
    """The storage class as shown in listings."""
    return as_listed(attributes)[0]


def header_text(text: str) -> str:
    """Text from a URL or a form as a header value: its UTF-8 bytes, one character each.

    Raises InvalidArgument for control characters.
    """
    if not text.isprintable() and any(ord(character) < 32 or ord(character) == 127 for character in text):
        raise InvalidArgument("a response header cannot hold control characters", ArgumentValue=quote(text[:200]))
    return text.encode().decode("latin-1")


def check_tags(tags: Sequence[Tag], count_max: int) -> tuple[Tag, ...]:
    """The tags, if S3 would accept them. Raises BadRequest if there are too many, otherwise InvalidTag."""
    if len(tags) > count_max:
        what = "Object" if count_max == OBJECT_TAGS_MAX else "Bucket"
        raise BadRequest(f"{what} tags cannot be greater than {count_max}")
    for tag in tags:
        if not 1 <= len(tag.key) <= KEY_CHARS_MAX or not all(map(_is_allowed, tag.key)):
            raise InvalidTag("The TagKey you have provided is invalid", TagKey=tag.key[:KEY_CHARS_MAX])
        if tag.key.lower().startswith("aws:"):
            raise InvalidTag("System tags cannot be added/updated by requester", TagKey=tag.key)
        if len(tag.value) > VALUE_CHARS_MAX or not all(map(_is_allowed, tag.value)):
            raise InvalidTag("The TagValue you have provided is invalid", TagKey=tag.key)
    if len({tag.key for tag in tags}) < len(tags):
        raise InvalidTag("Cannot provide multiple Tags with the same key")
    return tuple(tags)


def tags_of_header(header: str) -> tuple[Tag, ...]:
    """The tags in `x-amz-tagging`, which has the format of a query. Raises InvalidArgument, BadRequest, InvalidTag."""
    if not header:
        return ()
    pairs = [pair.partition("=") for pair in header.split("&") if pair]
    tags = [Tag(_decode(key, header), _decode(value, header)) for key, _, value in pairs]
    return check_tags(tags, OBJECT_TAGS_MAX)


def _decode(encoded: str, header: str) -> str:
    try:
        if not _BAD_ESCAPE.search(encoded):
            return unquote_to_bytes(encoded.replace("+", " ").encode("latin-1")).decode()
    except UnicodeError:
        pass
    raise InvalidArgument(
        "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag name "
        "duplicates.",
        ArgumentName="x-amz-tagging",
        ArgumentValue=header[:1024],
    )


def _is_allowed(character: str) -> bool:
    return unicodedata.category(character)[0] in "LZN" or character in "_.:/=+-@"
