"""Pure functions that parse and validate URLs, query arguments, headers and JSON bodies."""

import base64
import binascii
import re
import unicodedata
from collections.abc import Mapping, Sequence
from typing import Final, TypeVar
from urllib.parse import unquote_to_bytes

import msgspec

from impl.base.errors import AmberioError, InvalidArgument, InvalidPath, RangeNotSatisfiable
from impl.base.model import PATH_BYTES_MAX, SYSTEM_START, PathError, normalise_path
from impl.base.text_limits import TEXT_CHARS_MAX, check_nesting, check_texts, nfc
from impl.services.objects.versions import is_version_id

WRITE_ID: Final = re.compile(r"[\x20-\x7e]{1,128}")
CONTENT_TYPE: Final = re.compile(r"[\x20-\x7e]{1,256}")
CONTENT_TYPE_UNKNOWN: Final = "application/octet-stream"
LIST_LIMIT_MAX: Final = 1000
RAW_PATH_BYTES_MAX: Final = 63 + 1 + 1024
"""The maximum size of an S3 object's path: the longest bucket name, a slash, and the longest key."""
DIGITS_MAX: Final = 18
_PLAIN: Final = re.compile(r"(?:[A-Za-z0-9_~-][A-Za-z0-9_.~-]*)(?:/[A-Za-z0-9_~-][A-Za-z0-9_.~-]*)*")

T = TypeVar("T")


def object_path(encoded: str) -> str:
    """Decode a percent-encoded object path, and return it normalised. Raise InvalidPath if it is not valid."""
    if len(encoded) <= PATH_BYTES_MAX and _PLAIN.fullmatch(encoded):
        return encoded  # most paths: nothing to decode, normalise or refuse
    text = _utf8(unquote_to_bytes(encoded.encode("latin-1")), "path")
    try:
        return normalise_path(text)
    except PathError as error:
        raise InvalidPath(str(error)) from None


def raw_path(encoded: str) -> str:
    """Decode a percent-encoded object path, and return it exactly as S3 spells it, without normalising it.

    Raises:
        InvalidPath: The path is not UTF-8, is too long, or is reserved for the cluster's own records.
    """
    path = _utf8(unquote_to_bytes(encoded.encode("latin-1")), "path")
    if path.startswith(SYSTEM_START) or len(path.encode()) > RAW_PATH_BYTES_MAX:
        raise InvalidPath(f"the path {path[:200]!r} names no object; give its bucket and its key, percent-encoded")
    return path


def list_prefix(text: str) -> str:
    """Normalise a listing's prefix like a path: to Unicode NFC, without leading or repeated slashes.

    Raises:
        InvalidArgument: The prefix has a control character, or is too long.
    """
    try:
        prefix = re.sub("/+", "/", nfc(text)).lstrip("/")
    except ValueError as error:
        raise InvalidArgument(f"the prefix is too long: {error}") from None
    if any(unicodedata.category(character) == "Cc" for character in prefix):
        raise InvalidArgument(f"the prefix {text[:200]!r} has a control character; use printable characters only")
    if len(prefix.encode()) > PATH_BYTES_MAX:
        raise InvalidArgument(f"the prefix has {len(prefix.encode())} bytes; at most {PATH_BYTES_MAX} are allowed")
    return prefix


def raw_prefix(query: Mapping[str, str]) -> str:
    """Return the query argument `prefix` without normalising it, or "" if it is missing.

    Raises:
        InvalidArgument: The prefix is too long, or is reserved for the cluster's own records.
    """
    prefix = query.get("prefix", "")
    if prefix.startswith(SYSTEM_START) or len(prefix.encode()) > RAW_PATH_BYTES_MAX:
        raise InvalidArgument(f"no object begins with {prefix[:200]!r}; give a bucket, and the start of a key")
    return prefix


def blobs_prefix(query: Mapping[str, str]) -> str:
    """Return the query argument `prefix` of a native listing, normalised unless the argument `exact` is true.

    Raises:
        InvalidArgument: One of the two arguments is not valid.
    """
    return raw_prefix(query) if flag("exact", query.get("exact")) else list_prefix(query.get("prefix", ""))


def query_arguments(query: str) -> dict[str, str]:
    """Decode a query string into values by name. Raise InvalidArgument for a repeated name or invalid UTF-8."""
    arguments: dict[str, str] = {}
    for pair in query.split("&") if query else ():
        name, _, value = pair.partition("=")
        decoded = _argument(name)
        if decoded in arguments:
            raise InvalidArgument(f"the argument {decoded[:80]!r} is given twice; give it once")
        arguments[decoded] = _argument(value)
    return arguments


def _argument(encoded: str) -> str:
    raw = unquote_to_bytes(encoded.replace("+", " ").encode("latin-1"))
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise InvalidArgument(f"the query has {raw[:80]!r}, which is not valid UTF-8") from None


def _utf8(raw: bytes, what: str) -> str:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise InvalidPath(f"the {what} {raw[:80]!r} is not valid UTF-8; percent-encode its UTF-8 bytes") from None


def is_number(text: str, low: int = 0, high: int = 10**DIGITS_MAX) -> bool:
    """Return whether a text consists of 1 to 18 ASCII digits, with a value from `low` to `high` inclusive.

    `int` alone would also accept signs, spaces and the digits of other scripts.
    """
    return text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX and low <= int(text) <= high


def json_body(body: bytes, kind: type[T], error: type[AmberioError] = InvalidArgument) -> T:
    """Decode a JSON body as the type `kind`, or raise `error` if that fails. An empty body counts as `{}`.

    The body must also keep to the limits on nesting and on texts (`text_limits.py`).
    """
    try:
        check_nesting(body)
        if len(body) > TEXT_CHARS_MAX:
            check_texts(msgspec.json.decode(body), kind)
        return msgspec.json.decode(body or b"{}", type=kind)
    except (msgspec.DecodeError, ValueError) as cause:
        raise error(f"the body is not valid: {str(cause)[:200]}") from None


def list_limit(text: str | None) -> int:
    """Parse a page size, which defaults to 1000. Raise InvalidArgument unless it is from 1 to 1000."""
    if text is None:
        return LIST_LIMIT_MAX
    if not is_number(text, 1, LIST_LIMIT_MAX):
        raise InvalidArgument(f"limit is {text[:80]!r}; use a whole number from 1 to {LIST_LIMIT_MAX}")
    return int(text)


def flag(name: str, text: str | None) -> bool:
    """Parse the boolean query argument `name`: "true" and "1" are True, and "false", "0" and None are False.

    Raises:
        InvalidArgument: The text is anything else.
    """
    if text in (None, "false", "0"):
        return False
    if text in ("true", "1"):
        return True
    raise InvalidArgument(f"{name} is {text[:80] if text else text!r}; use true or false")


def version_id(text: str | None) -> str | None:
    """Validate a requested version id, and return it unchanged. None stands for the current version.

    Raises:
        InvalidArgument: The text is not a version id in its exact spelling. Other spellings are refused because bucket
            policies compare the text.
    """
    if text is not None and not is_version_id(text):
        raise InvalidArgument(f"version is {text[:40]!r}; give the id that its write returned, or null")
    return text


def span(start: str | None, end: str | None, size_bytes: int) -> tuple[int, int] | None:
    """Parse the query arguments `start` and `end` into a half-open byte range, or None if both are missing.

    `start` defaults to 0. `end` defaults to the object's size, and is reduced to that size if it is larger.

    Raises:
        InvalidArgument: An argument is not a whole number.
        RangeNotSatisfiable: The range selects no byte.
    """
    if start is None and end is None:
        return None
    first, last = _offset("start", start or "0"), size_bytes if end is None else _offset("end", end)
    if first >= last or first >= size_bytes:
        raise RangeNotSatisfiable(
            f"start {first} and end {last} select none of the {size_bytes} bytes; use a valid range"
        )
    return first, min(last, size_bytes)


def _offset(name: str, text: str) -> int:
    if not is_number(text):
        raise InvalidArgument(f"{name} is {text[:40]!r}; give a number of bytes")
    return int(text)


def encode_cursor(after: str) -> str:
    """Encode the last path of a page as the opaque cursor from which a listing continues."""
    return base64.urlsafe_b64encode(after.encode()).decode().rstrip("=")


def decode_cursor(cursor: str | None) -> str | None:
    """Return the path after which a listing continues, or None if the cursor is missing or empty.

    Raises:
        InvalidArgument: No listing can have returned this cursor.
    """
    if not cursor:
        return None
    try:
        raw = base64.b64decode(cursor + "=" * (-len(cursor) % 4), altchars=b"-_", validate=True)
        after = raw.decode()
    except (binascii.Error, ValueError):
        raise InvalidArgument(f"the cursor {cursor[:80]!r} was not returned by a listing; start without one") from None
    if not after or len(raw) > RAW_PATH_BYTES_MAX:
        raise InvalidArgument(f"the cursor {cursor[:80]!r} was not returned by a listing; start without one")
    return after


def write_id(text: str | None) -> str | None:
    """Validate a client's write id (its idempotency key), and return it unchanged. None is allowed.

    Raises:
        InvalidArgument: The id is not 1 to 128 printable ASCII characters.
    """
    if text is None or WRITE_ID.fullmatch(text):
        return text
    raise InvalidArgument(f"x-amberio-write-id is {text[:140]!r}; use 1 to 128 printable ASCII characters")


def content_type(text: str | None) -> str:
    """Return the media type to store for a Content-Type header. The default is application/octet-stream.

    Raises:
        InvalidArgument: The value has more than 256 characters, or is not printable ASCII.
    """
    if text is None or text == "":
        return CONTENT_TYPE_UNKNOWN
    if not CONTENT_TYPE.fullmatch(text):
        raise InvalidArgument(f"content-type is {text[:80]!r}; use up to 256 printable ASCII characters")
    return text


def matched(url: str, path: Sequence[str]) -> dict[str, str] | None:
    """Match path segments against a URL template, and return its variables, or None if they do not match.

    For example, `matched("/tables/{name}", ["tables", "t"])` returns `{"name": "t"}`.
    """
    pairs = list(zip(wanted := url.split("/")[1:], path, strict=False))
    if len(wanted) != len(path) or not all(given and (name == given or name[0] == "{") for name, given in pairs):
        return None
    return {name[1:-1]: given for name, given in pairs if name[0] == "{"}
