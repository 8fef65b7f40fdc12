"""S3 pagination of keys, versions and uploads, with prefix, delimiter and markers. Pure except for its source.

A listing consists of entries. Each key with the prefix is an entry, but all keys that contain the delimiter after the
prefix are grouped into one, their common prefix. Entries are in UTF-8 byte order, which is code point order. A marker
is the name of an entry, or any other string, and the listing continues with the first entry after it. So a marker
within a common prefix skips the whole group. Common prefixes are skipped by seeking, not by reading their keys.
"""

import base64
import binascii
import zlib
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import Final, Generic, NamedTuple, Protocol, TypeVar

import msgspec

from impl.api.http.arguments import is_number
from impl.api.s3.wire.names import KEY_BYTES_MAX
from impl.base.s3_errors import InvalidArgument
from impl.config.limits import ADVANCED_DEFAULTS

ENTRIES_MAX: Final = 1000
PAGE_ITEMS_MAX: Final = ENTRIES_MAX + 1
"""The maximum number of items requested from a source at once: a full page, plus one to see whether more follow."""


_UNTIMED_TOKEN: Final = b"\x01"
_TIMED_TOKEN: Final = b"\x02"
_SEALED_TOKEN: Final = b"\x03"
_TIME_BYTES: Final = 8
_LENGTH_BYTES: Final = 2
SEALED_BYTES_MAX: Final = 2000
"""The size up to which a token still fits into a request line of 8 KiB, beside the longest prefix."""
_TOKEN_CHARS_MAX: Final = 4096
_HIGHEST: Final = "\U0010ffff"

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
Member = TypeVar("Member")
Members = Callable[[str, T, str | None, int], AsyncGenerator[tuple[str, Member], None]]
"""A function that yields the versions or uploads of one key, as pairs of (id, value).

Its arguments are the key, the source's item for it, the id to continue after (or None), and the number wanted.
"""


class SourcePage(msgspec.Struct, Generic[T_co], frozen=True):
    """A batch of (key, value) pairs from a `PageSource`, in key order.

    `next_after` is the key after which to continue, or None if there are no more items. A batch may be shorter than
    requested, or empty, even if more items follow.
    """

    items: Sequence[tuple[str, T_co]]
    next_after: str | None


class PageSource(Protocol[T_co]):
    """An asynchronous function from which a listing reads sorted keys.

    It must return, in key order, up to `limit` items whose keys begin with `prefix` and are greater than `after`.
    `after` is None at the start. It need not be an existing key, and may have up to 1027 bytes of UTF-8.
    """

    async def __call__(self, prefix: str, after: str | None, limit: int) -> SourcePage[T_co]: ...


class KeyPage(msgspec.Struct, Generic[T], frozen=True):
    """A page of keys and common prefixes. `next_marker` is None on the last page."""

    items: list[tuple[str, T]]
    common_prefixes: list[str]
    next_marker: str | None


class NestedPage(msgspec.Struct, Generic[T], frozen=True):
    """A page of versions or uploads, of which a key can have several, as (key, id, value).

    `next_key_marker` is None on the last page. `next_id_marker` is set if the page ends with such an item, not a common
    prefix.
    """

    items: list[tuple[str, str, T]]
    common_prefixes: list[str]
    next_key_marker: str | None
    next_id_marker: str | None


class _Entry(msgspec.Struct, Generic[T], frozen=True):
    """An entry of a listing. `value` is a 1-tuple with the key's item, or None for a common prefix."""

    name: str
    value: tuple[T] | None


async def list_keys(
    source: PageSource[T],
    *,
    prefix: str,
    delimiter: str,
    marker: str | None,
    max_keys: int,
    seek_items: int = ADVANCED_DEFAULTS.seek_page_paths,
) -> KeyPage[T]:
    """Return one page of keys and common prefixes, as in ListObjects and ListObjectsV2.

    Args:
        delimiter: The text at which keys are grouped into common prefixes, or "" for no grouping.
        marker: The name after which the page begins, from `marker`, `start-after` or a continuation token.
        max_keys: The maximum number of keys and common prefixes together.
        seek_items: The number of items to request from the source at a time while skipping common prefixes.
    """
    items: list[tuple[str, T]] = []
    groups: list[str] = []
    if max_keys == 0:
        return KeyPage(items, groups, None)
    if not delimiter:
        return await _flat(source, prefix, marker or None, max_keys)
    last = ""
    async with aclosing(_entries(source, prefix, delimiter, marker, max_keys + 1, seek_items)) as entries:
        async for entry in entries:
            if len(items) + len(groups) == max_keys:
                return KeyPage(items, groups, last)
            if entry.value is None:
                groups.append(entry.name)
            else:
                items.append((entry.name, entry.value[0]))
            last = entry.name
    return KeyPage(items, groups, None)


async def _flat(source: PageSource[T], prefix: str, after: str | None, max_keys: int) -> KeyPage[T]:
    """Return a page of keys for a listing without a delimiter, which need not examine the keys one by one."""
    items: list[tuple[str, T]] = []
    while len(items) <= max_keys:
        page = await source(prefix, after, max_keys + 1 - len(items))
        items += page.items
        if (after := page.next_after) is None:
            break
    return KeyPage(items[:max_keys], [], items[max_keys - 1][0] if len(items) > max_keys else None)


async def list_versions(
    source: PageSource[T],
    members: Members[T, Member],
    *,
    prefix: str,
    delimiter: str,
    key_marker: str | None,
    version_id_marker: str | None,
    max_keys: int,
    seek_items: int = ADVANCED_DEFAULTS.seek_page_paths,
) -> NestedPage[Member]:
    """Return one page of versions and common prefixes, as in ListObjectVersions.

    `source` supplies the keys, and `members` the versions of each key.

    Raises:
        InvalidArgument: A version marker is given without a key marker.
    """
    if version_id_marker and not key_marker:
        raise InvalidArgument(
            "A version-id marker cannot be specified without a key marker.",
            ArgumentName="version-id-marker",
            ArgumentValue=version_id_marker,
        )
    return await _list_nested(source, members, prefix, delimiter, key_marker, version_id_marker, max_keys, seek_items)


async def list_uploads(
    source: PageSource[Sequence[tuple[str, T]]],
    *,
    prefix: str,
    delimiter: str,
    key_marker: str | None,
    upload_id_marker: str | None,
    max_uploads: int,
    seek_items: int = ADVANCED_DEFAULTS.seek_page_paths,
) -> NestedPage[T]:
    """Return one page of multipart uploads and common prefixes, as in ListMultipartUploads.

    For each key, the source must return pairs of (upload id, upload), ordered by id.
    """

    async def above(
        key: str, uploads: Sequence[tuple[str, T]], after: str | None, wanted: int
    ) -> AsyncGenerator[tuple[str, T], None]:
        for pair in uploads:
            if after is None or pair[0] > after:
                yield pair

    return await _list_nested(source, above, prefix, delimiter, key_marker, upload_id_marker, max_uploads, seek_items)


async def _list_nested(
    source: PageSource[T],
    members: Members[T, Member],
    prefix: str,
    delimiter: str,
    key_marker: str | None,
    id_marker: str | None,
    max_items: int,
    seek_items: int,
) -> NestedPage[Member]:
    items: list[tuple[str, str, Member]] = []
    groups: list[str] = []
    last: tuple[str | None, str | None] = None, None

    async def fits(key: str, item: T, after: str | None) -> bool:
        """Add the versions or uploads of a key to the page, and return whether all of them fitted."""
        nonlocal last
        async with aclosing(members(key, item, after, max_items + 1 - len(items) - len(groups))) as found:
            async for name, member in found:
                if len(items) + len(groups) == max_items:
                    return False
                items.append((key, name, member))
                last = key, name
        return True

    if max_items == 0:
        return NestedPage(items, groups, None, None)
    if id_marker and key_marker and key_marker.startswith(prefix) and not common_prefix(key_marker, prefix, delimiter):
        for key, item in (await source(key_marker, None, 1)).items:
            if key == key_marker and not await fits(key, item, id_marker):
                return NestedPage(items, groups, *last)
    async with aclosing(_entries(source, prefix, delimiter, key_marker, max_items + 1, seek_items)) as entries:
        async for entry in entries:
            if entry.value is None and len(items) + len(groups) < max_items:
                groups.append(entry.name)
                last = entry.name, None
            elif entry.value is None or not await fits(entry.name, entry.value[0], None):
                return NestedPage(items, groups, *last)
    return NestedPage(items, groups, None, None)


async def _entries(
    source: PageSource[T], prefix: str, delimiter: str, marker: str | None, wanted: int, seek_items: int
) -> AsyncGenerator[_Entry[T], None]:
    """Yield the keys and common prefixes after the marker, in order. `wanted` estimates how many are needed."""
    passing = common_prefix(marker, prefix, delimiter) if marker else None
    after = past(passing) if passing else marker or None
    limit, items_an_entry = seek_items if delimiter else PAGE_ITEMS_MAX, 1
    while True:
        page = await source(prefix, after, min(limit, max(wanted, 1) * items_an_entry))
        passing, shown = None, 0
        for key, value in page.items:
            if passing and key.startswith(passing):
                continue
            passing = common_prefix(key, prefix, delimiter)
            yield _Entry(passing, None) if passing else _Entry(key, (value,))
            shown += 1
        if page.next_after is None:
            return
        wanted -= shown
        after = past(passing) if passing else page.next_after
        items_an_entry = max(1, len(page.items) // max(shown, 1))
        is_worth_seeking = passing and items_an_entry > 4
        limit = seek_items if is_worth_seeking else min(limit * 4, PAGE_ITEMS_MAX)


def common_prefix(key: str, prefix: str, delimiter: str) -> str | None:
    """Return the common prefix under which a key is grouped, or None if the key is listed by itself."""
    if not delimiter or not key.startswith(prefix):
        return None
    at = key.find(delimiter, len(prefix))
    return None if at < 0 else key[: at + len(delimiter)]


def past(prefix: str) -> str:
    """Return a string after which a listing can continue in order to skip all keys with this prefix.

    No key with the prefix sorts after the result, and every later key without the prefix does.
    """
    return prefix + _HIGHEST * -(-(KEY_BYTES_MAX - len(prefix.encode())) // 4)


class Continuation(NamedTuple):
    """What a continuation token of ListObjectsV2 encodes. It has either a time or a sealed part, or neither.

    Attributes:
        marker: The name after which the next page begins.
        began_ms: The time at which the client asked for the list's first page, or 0 if the token has no time.
        sealed: A shared bucket's place in the origin's own listing (shared/bookmarks.py).
    """

    marker: str
    began_ms: int = 0
    sealed: bytes = b""


def encode_token(marker: str, began_ms: int = 0, sealed: bytes = b"") -> str:
    """Return an opaque token for these fields of a `Continuation`. It is valid on any node and after restarts."""
    if sealed:
        payload = _SEALED_TOKEN + len(sealed).to_bytes(_LENGTH_BYTES, "big") + sealed
    else:
        payload = _TIMED_TOKEN + began_ms.to_bytes(_TIME_BYTES, "big") if began_ms else _UNTIMED_TOKEN
    payload += marker.encode()
    return base64.urlsafe_b64encode(zlib.crc32(payload).to_bytes(4, "big") + payload).decode()


def decode_token(token: str) -> Continuation:
    """Return the content of a continuation token. Raise InvalidArgument if the token is malformed or damaged."""
    try:
        if len(token) > _TOKEN_CHARS_MAX:
            raise ValueError
        raw = base64.b64decode(token, altchars=b"-_", validate=True)
        check, payload = raw[:4], raw[4:]
        kinds = _UNTIMED_TOKEN, _TIMED_TOKEN, _SEALED_TOKEN
        if payload[:1] not in kinds or zlib.crc32(payload).to_bytes(4, "big") != check:
            raise ValueError
        if payload[:1] == _SEALED_TOKEN:
            stop = (first := 1 + _LENGTH_BYTES) + int.from_bytes(payload[1:first], "big")
            return Continuation(payload[stop:].decode(), 0, payload[first:stop])
        start = 1 + _TIME_BYTES if payload[:1] == _TIMED_TOKEN else 1
        return Continuation(payload[start:].decode(), int.from_bytes(payload[1:start], "big"))
    except (binascii.Error, ValueError):
        raise InvalidArgument(
            "The continuation token provided is incorrect",
            ArgumentName="continuation-token",
            ArgumentValue=token[:200],
        ) from None


def max_entries(name: str, text: str | None) -> int:
    """Parse a page size such as `max-keys`, and return it capped at 1000. A missing value also gives 1000.

    Raises:
        InvalidArgument: The text is not a whole number from 0 to 2**31 - 1. The message calls it `name`.
    """
    if not text:
        return ENTRIES_MAX
    if not is_number(text, 0, 2**31 - 1):
        raise InvalidArgument(
            f"Provided {name} not an integer or within integer range", ArgumentName=name, ArgumentValue=text[:200]
        )
    return min(int(text), ENTRIES_MAX)


def is_url_encoded(text: str | None) -> bool:
    """Return whether the value of `encoding-type` is "url". Raise InvalidArgument for any other non-empty value."""
    if text and text != "url":
        raise InvalidArgument(
            "Invalid Encoding Method specified in Request", ArgumentName="encoding-type", ArgumentValue=text[:200]
        )
    return bool(text)
