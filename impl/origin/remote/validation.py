"""Limits what comes back from an origin to what a client's PUT could have stored. Pure.

Whoever can write to an origin chooses the headers, labels and records there. Attributes become response headers, and
the server parses some of them. So an attribute with an unknown name or a malformed value is left out, and the object
is served without it. ACLs and locks must also be signed (bucket/signatures.py).
"""

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import unquote

from impl.base.model import ORIGIN_ENCRYPTION, PART_SIZES, STATE_START, Attributes, attribute, with_attribute

USER: Final = "x-amz-meta-"
"""The prefix of attributes that are user metadata, as in S3's headers."""
STORED_HEADERS: Final = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
    "x-amz-website-redirect-location",
)
HEADERS_BYTES_MAX: Final = 8192
"""The limit for the values of STORED_HEADERS together, as for all headers of a PUT in S3. Lists hold them in memory."""
USER_METADATA_BYTES_MAX: Final = 2048
CONTENT_TYPE_CHARS_MAX: Final = 1024
CONTENT_TYPE_DEFAULT: Final = "binary/octet-stream"
STORAGE_CLASS_FORM: Final = "[A-Z0-9_-]{1,64}"
TAGS_LOST: Final = f"{STATE_START}tags-lost"
"""The attribute of an object whose tags are unknown. Policies then assume the worst case."""
_TAGS: Final = "x-amz-tagging"
_PARTS_MAX: Final = 10_000

_NAME: Final = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
_TEXT: Final = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
_ETAG: Final = re.compile(r"[!#-~]{1,256}")
_RUN: Final = r"[0-9]{1,13}\*[0-9]{1,5}"
_CHECKSUMS: Final = {"crc32": "{6}==", "crc32c": "{6}==", "crc64nvme": "{11}=", "sha1": "{27}=", "sha256": "{43}="}
_FORMS: Final = {
    **{f"x-amz-checksum-{name}": f"[A-Za-z0-9+/]{rest}(-[1-9][0-9]{{0,4}})?" for name, rest in _CHECKSUMS.items()},
    "x-amz-checksum-type": "FULL_OBJECT|COMPOSITE",
    "x-amz-storage-class": STORAGE_CLASS_FORM,
    ORIGIN_ENCRYPTION: "[ -~]{1,2100}",
    _TAGS: "[!-~]{1,49152}",
    "x-amz-acl": ".*",
    PART_SIZES: f"{_RUN}(,{_RUN})*",
    **dict.fromkeys((":stored-bytes", ":highest-id"), "[0-9]{1,18}"),
    **dict.fromkeys((":original-ms", ":evict-after-ms"), "[0-9]{1,14}"),
    ":lock": "(GOVERNANCE|COMPLIANCE)?,[0-9]{1,15},(ON|OFF)?",
    ":global-id": r"[0-9]{0,18}\.[0-9a-f]{16}",
    ":envelope": "(?s).*",  # it is checked when it is opened; without it, clients would get the ciphertext
}
_OTHER_STATE: Final = r"[^\x00-\x1f\x7f]*"


def valid_headers(headers: Iterable[tuple[str, str]]) -> Attributes:
    """Return those headers of an object that HTTP can carry, and that are within the limits of a PUT."""
    kept, left_bytes = [], {"user": USER_METADATA_BYTES_MAX, "stored": HEADERS_BYTES_MAX}
    for name, value in headers:
        if name == "content-type":
            kept.append((name, valid_content_type(value)))
        elif _NAME.fullmatch(name) and _TEXT.fullmatch(value):
            kind = "user" if name.startswith(USER) else "stored" if name in STORED_HEADERS else name
            size_bytes = _user_bytes(name, value) if kind == "user" else len(value)
            if size_bytes <= left_bytes.setdefault(kind, HEADERS_BYTES_MAX):
                left_bytes[kind] -= size_bytes
                kept.append((name, value))
    return tuple(kept)


def valid_attributes(attributes: Attributes) -> Attributes:
    """Return those attributes of an imported object or version that the cluster could have stored itself."""
    unique = dict(attributes).items()
    headers = dict(valid_headers(pair for pair in unique if pair[0] in STORED_HEADERS or pair[0].startswith(USER)))
    valid = tuple((name, value) for name, value in unique if name in headers or _is_well_formed(name, value))
    has_lost_tags = attribute(attributes, _TAGS) and not attribute(valid, _TAGS)
    return with_attribute(valid, TAGS_LOST, "true") if has_lost_tags else valid


def valid_content_type(content_type: str) -> str:
    """Return the content type if a client could have sent it, and otherwise CONTENT_TYPE_DEFAULT."""
    is_valid = len(content_type) <= CONTENT_TYPE_CHARS_MAX and _TEXT.fullmatch(content_type)
    return content_type if is_valid else CONTENT_TYPE_DEFAULT


def is_etag(text: str) -> bool:
    """Return whether a text can stand between the quotes of an ETag."""
    return _ETAG.fullmatch(text) is not None


def is_time(time_ms: int) -> bool:
    """Return whether a time since 1970 can be written as an HTTP date."""
    return 0 <= time_ms < 10**14


def _user_bytes(name: str, value: str) -> int:
    """Return the approximate size with which a user metadata header counts towards S3's limit.

    S3 applies the limit before it encodes a value by RFC 2047, which can make the value several times longer.
    """
    return len(name) - len(USER) + (len(value) // 4 if value.startswith("=?") else len(value))


def _is_well_formed(name: str, value: str) -> bool:
    form = _FORMS.get(name, _OTHER_STATE if name.startswith(STATE_START) else None)
    if form is None or not re.fullmatch(form, value):
        return False
    if name == _TAGS:
        return not re.search("[\x00-\x1f\ufffe\uffff]", unquote(value))  # XML could not carry them.
    return name != PART_SIZES or sum(int(run.partition("*")[2]) for run in value.split(",")) <= _PARTS_MAX
