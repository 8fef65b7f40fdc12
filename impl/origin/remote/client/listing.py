"""Sends ListObjectsV2 to an origin, and validates the response. cursors.py combines responses into pages."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import datetime
from email.utils import formatdate
from typing import Final, NamedTuple
from urllib.parse import unquote_plus
from xml.etree.ElementTree import Element

import msgspec

from impl.base.errors import OriginUnavailable
from impl.base.request_scope import parsed
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.remote.client.requests import OBJECT_BYTES_MAX, parse

NAMES_MAX: Final = 1000
"""The number of names in a full response, which is also what ordinary clients ask for."""
REQUESTS_PER_PAGE_MAX: Final = 2048
TOKEN_CHARACTERS_MAX: Final = 8192
NO_PROGRESS: Final = "the origin returns a page that does not advance its list; try again"
REPLACEMENT: Final = "\ufffd"
"""The character that some stores write in place of one that XML cannot represent."""
_LABEL_CHARACTERS_MAX: Final = 65

SendList = Callable[[Mapping[str, str]], Awaitable[bytes]]
"""A function that sends a GET with this query to an origin's bucket, and returns the response's document."""


class ListedObject(msgspec.Struct, frozen=True, gc=False):
    """An object in a list. `restore` has the form of the header x-amz-restore. A text is "" if the list lacks it."""

    etag: str
    size_bytes: int
    modified_ms: int
    storage_class: str
    checksum_algorithm: str
    checksum_type: str
    restore: str


class ListResponse(NamedTuple):
    """A response to ListObjectsV2.

    Attributes:
        names: The objects by their keys, and None for each common prefix.
        token: The origin's continuation token, or None if the listing has ended.
        is_sorted: Whether the keys are in byte order, and the common prefixes too.
    """

    names: dict[str, ListedObject | None]
    token: str | None
    is_sorted: bool


async def request_names(
    send: SendList, prefix: str, limit: int, *, is_grouped: bool = False, token: str = "", after: str = ""
) -> ListResponse:
    """Return an origin's next response that has names or ends the listing. S3 may send empty ones before it.

    Args:
        is_grouped: Whether to send the delimiter "/".
        token: The token of the previous response, or "" to begin a listing.
        after: The `start-after` of a new listing. Some stores then omit keys, so the result proves no key absent.

    Raises:
        OriginError: A request has failed, or a response is invalid.
    """
    query = {"list-type": "2", "encoding-type": "url", "prefix": prefix, "max-keys": str(limit)}
    query |= {"delimiter": "/"} if is_grouped else {}
    start = {"start-after": after.encode()[:KEY_BYTES_MAX].decode(errors="ignore")} if after else {}
    for _ in range(REQUESTS_PER_PAGE_MAX):
        response = await parsed(await send(query | ({"continuation-token": token} if token else start)), read_listing)
        if response.token in ("", token):
            break
        names = {name: each for name, each in response.names.items() if name.startswith(prefix) and name > after}
        if names or response.token is None:
            return response._replace(names=names)
        token = response.token
    raise OriginUnavailable(NO_PROGRESS)


def read_listing(document: bytes) -> ListResponse:
    """Parse a response to ListObjectsV2. Raises OriginUnavailable if S3 could not have sent it."""
    root = parse(document)
    if (is_truncated := root.findtext("IsTruncated")) not in ("true", "false"):
        raise OriginUnavailable("the origin's response to a list does not say whether it is complete")
    decoded = key_decoder(root)
    objects = {decoded(item.findtext("Key", "")): listed_object(item) for item in root.findall("Contents")}
    folders = dict.fromkeys(decoded(item.findtext("Prefix", "")) for item in root.findall("CommonPrefixes"))
    if not all(0 < len(name.encode()) <= KEY_BYTES_MAX for name in (*objects, *folders)):
        raise OriginUnavailable("the origin lists a key that S3 does not allow")
    if len(token := root.findtext("NextContinuationToken", "")) > TOKEN_CHARACTERS_MAX:
        raise OriginUnavailable(f"the origin's continuation token has more than {TOKEN_CHARACTERS_MAX} characters")
    if is_truncated == "true" and REPLACEMENT in token and token not in objects:  # Such a token would skip keys.
        raise OriginUnavailable(f"the origin cannot continue its list after {token[:200]!r}; rename that key there")
    is_sorted = [*objects] == sorted(objects) and [*folders] == sorted(folders)
    return ListResponse(folders | objects, token if is_truncated == "true" else None, is_sorted)


def key_decoder(root: Element) -> Callable[[str], str]:
    """Return the function that turns the text of a key in the document of a list into the key."""
    return unquote_plus if root.findtext("EncodingType") == "url" else str


def listed_object(item: Element) -> ListedObject:
    """Read a list's Contents or Version element. Raises OriginUnavailable if it is invalid."""
    try:
        size_bytes = int(item.findtext("Size", ""))
        modified_ms = round(1000 * datetime.fromisoformat(item.findtext("LastModified", "")).timestamp())
    except (ValueError, OverflowError):
        raise OriginUnavailable("the origin lists an object without a valid size or time") from None
    if not 0 <= size_bytes <= OBJECT_BYTES_MAX or len(etag := item.findtext("ETag", "").strip('"')) > KEY_BYTES_MAX:
        raise OriginUnavailable("the origin lists an object whose size or ETag S3 does not allow")
    storage_class = item.findtext("StorageClass", "")[:_LABEL_CHARACTERS_MAX]
    algorithm = item.findtext("ChecksumAlgorithm", "")[:_LABEL_CHARACTERS_MAX]
    kind = item.findtext("ChecksumType", "")[:_LABEL_CHARACTERS_MAX]
    return ListedObject(etag, size_bytes, modified_ms, storage_class, algorithm, kind, _restore(item))


def _restore(item: Element) -> str:
    if (status := item.find("RestoreStatus")) is None:
        return ""
    if status.findtext("IsRestoreInProgress") == "true":
        return 'ongoing-request="true"'
    with suppress(ValueError, OverflowError):
        expires_s = datetime.fromisoformat(status.findtext("RestoreExpiryDate", "")).timestamp()
        return f'ongoing-request="false", expiry-date="{formatdate(expires_s, usegmt=True)}"'
    return 'ongoing-request="false"'
