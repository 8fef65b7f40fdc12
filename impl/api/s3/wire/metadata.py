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
from impl.origin.remote.bucket.labels import encoded_word
from impl.origin.remote.validation import (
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
    """Return the attributes that store an object's ACL. The result is empty for the private ACL."""
    return () if acl == PRIVATE else ((OBJECT_ACL, encode_acl(acl)),)


def with_acl(attributes: Attributes, acl: Acl) -> Attributes:
    """Return an object's attributes with the ACL replaced."""
    return (*(pair for pair in attributes if pair[0] != OBJECT_ACL), *of_acl(acl))


def tags_of(attributes: Attributes) -> tuple[Tag, ...]:
    """Return the tags in an object's attributes.

    The tags are not validated, because an origin may have tags that no client could set here.
    """
    encoded = dict(attributes).get(_TAGGING)
    return tuple(Tag(*pair) for pair in parse_qsl(encoded, keep_blank_values=True)) if encoded else ()


def takes_tags(headers: Mapping[str, str]) -> bool:
    """Return whether a copy takes its tags from the source, which is the default, rather than from the request.

    Raises:
        InvalidArgument: x-amz-tagging-directive is neither COPY nor REPLACE.
    """
    directive = headers.get(_TAGGING_DIRECTIVE, "COPY")
    if directive not in ("COPY", "REPLACE"):
        raise InvalidArgument("Unknown tagging directive.", ArgumentName=_TAGGING_DIRECTIVE)
    return directive == "COPY"


def tags_of_copy(headers: Mapping[str, str], source: Attributes) -> Sequence[Tag]:
    """Return the tags for a copy: those of the source, or those of the request if its directive is REPLACE.

    Invalid headers raise the errors of `takes_tags` and `tags_of_header`.
    """
    return tags_of(source) if takes_tags(headers) else tags_of_header(headers.get(_TAGGING, ""))


def with_tags(attributes: Attributes, tags: Sequence[Tag]) -> Attributes:
    """Return an object's attributes with all tags replaced. Tags are stored in the format of x-amz-tagging."""
    others = tuple(pair for pair in attributes if pair[0] not in (_TAGGING, TAGS_LOST))
    encoded = "&".join(f"{quote(tag.key, safe='')}={quote(tag.value, safe='')}" for tag in tags)
    return (*others, (_TAGGING, encoded)) if tags else others


def acl_of(attributes: Attributes) -> Acl:
    """Return the ACL in an object's attributes, or the private ACL if they have none."""
    return decode_acl(dict(attributes).get(OBJECT_ACL))


def for_access(attributes: Attributes) -> StoredObject:
    """Return an object's ACL and tags, which are the properties on which access to it can depend."""
    tags = {tag.key: tag.value for tag in tags_of(attributes)}
    return StoredObject(acl_of(attributes), tags, lacks_tags=TAGS_LOST in dict(attributes))


def of_request(headers: Mapping[str, str], acl: Acl = PRIVATE) -> Attributes:
    """Return the attributes to store for a new object: standard headers, storage class, metadata, ACL and tags.

    The headers are those of a PUT, a copy with REPLACE, or a new upload. Invalid tags raise the errors of
    `tags_of_header`.

    Raises:
        MetadataTooLarge: The standard headers or the user metadata exceed their limit.
        InvalidStorageClass: The storage class is not supported.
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
    """Return a request's Content-Type, or the default if it has none. Raise InvalidArgument if it is too long."""
    value = headers.get("content-type") or CONTENT_TYPE_DEFAULT
    if len(value) > CONTENT_TYPE_CHARS_MAX:
        raise InvalidArgument("the content type has more than 1024 characters", ArgumentName="content-type")
    return value


def of_checksum(checksum: Checksum | None) -> Attributes:
    """Return a checksum's value and its type as two attributes, which are also valid headers. None gives ()."""
    if checksum is None:
        return ()
    return ((checksum.algorithm.header, checksum.value), (CHECKSUM_TYPE, str(checksum.type)))


def checksum_in(attributes: Attributes) -> Checksum | None:
    """Return the checksum in an object's attributes, or None if there is none."""
    found = dict(attributes)
    for header, algorithm in _ALGORITHMS.items():
        if value := found.get(header):
            checksum = read_value(algorithm, value, of_upload=True)
            return Checksum(algorithm, value, ChecksumType(found.get(CHECKSUM_TYPE, checksum.type)))
    return None


def of_part_sizes(sizes: Sequence[int]) -> Attributes:
    """Return the attribute that stores an object's part sizes. For example, [8, 8, 3] is stored as "8*2,3*1"."""
    runs = [(size, len(list(run))) for size, run in groupby(sizes)]
    return ((PART_SIZES, ",".join(f"{size}*{count}" for size, count in runs)),)


def without_checksum(attributes: Attributes) -> Attributes:
    """Return the attributes that a copy inherits from its source.

    Checksums, part sizes, the ACL, the encryption envelope and other internal state are left out.
    """
    return tuple(pair for pair in attributes if pair[0] not in _NOT_COPIED and pair[0][0] != STATE_START)


def header_pairs(attributes: Attributes, with_checksum: bool) -> Iterable[tuple[str, str]]:
    """Return an object's attributes as response headers, leaving out the ACL and internal attributes.

    Tags are reported only by their number, and the checksum only if `with_checksum` is true.
    """
    shown = attributes if with_checksum else without_checksum(attributes)
    tags = len(tags_of(attributes))
    count = ((TAGGING_COUNT, str(tags)),) if tags else ()
    if encryption := attribute(attributes, ORIGIN_ENCRYPTION):
        shown = (*shown, *zip(sse.MANAGED, encryption.split(" ", 1), strict=False))
    return (*(pair for pair in shown if pair[0] not in _NOT_SHOWN and pair[0][0] != STATE_START), *count)


def http_value(name: str, value: str) -> str:
    """Return a stored header's value as it is sent. As in S3, non-ASCII user metadata is encoded by RFC 2047."""
    return value if value.isascii() or not name.startswith(_USER) else encoded_word(value)


def as_listed(attributes: Attributes) -> tuple[str, Algorithm | None, ChecksumType | None]:
    """Return the storage class, checksum algorithm and checksum type that listings show for an object.

    The last two are None if the object has no checksum.
    """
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
    """Return the storage class in an object's attributes. The default is "STANDARD"."""
    return as_listed(attributes)[0]


def header_text(text: str) -> str:
    """Convert text from a URL or a form to a header value, which has one character for each of its UTF-8 bytes.

    Raises:
        InvalidArgument: The text has an ASCII control character.
    """
    if not text.isprintable() and any(ord(character) < 32 or ord(character) == 127 for character in text):
        raise InvalidArgument("a response header cannot hold control characters", ArgumentValue=quote(text[:200]))
    return text.encode().decode("latin-1")


def check_tags(tags: Sequence[Tag], count_max: int) -> tuple[Tag, ...]:
    """Validate tags by S3's rules, and return them as a tuple.

    Raises:
        BadRequest: There are more than `count_max` tags.
        InvalidTag: A key or a value is invalid, or a key is repeated or begins with "aws:".
    """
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
    """Parse and validate the value of x-amz-tagging, which has the format of a query, such as `a=1&b=2`.

    Raises:
        InvalidArgument: The value is not percent-encoded UTF-8.
        BadRequest: There are more than 10 tags.
        InvalidTag: A tag is invalid or repeated.
    """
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
