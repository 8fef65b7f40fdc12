"""Asks a shared origin for a page of a list, and checks the response before the index believes it."""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Final
from urllib.parse import unquote_plus
from xml.etree.ElementTree import Element

from impl.base.errors import OriginUnavailable
from impl.base.request_scope import parsed
from impl.base.summary import CHECKSUM_START, CHECKSUM_TYPE, STORAGE_CLASS
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.bucket.byte_order import REQUESTS_PER_PAGE_MAX, page_in_byte_order
from impl.origin.bucket.interface import OriginEntry, OriginPage
from impl.origin.client.client import OriginClient
from impl.origin.client.requests import OriginRequest, parse
from impl.origin.client.responses import OBJECT_BYTES_MAX
from impl.origin.definition import RESERVED
from impl.origin.shared.misses import listed_labels
from impl.protocol.cache import Description, Page, PageQuery
from impl.protocol.key_ranges import HIGHEST

_NO_PROGRESS: Final = "the origin returns a page that does not advance its list; try again"


async def list_page(client: OriginClient, query: PageQuery) -> Page:
    """Return a page of the origin's objects in the byte order of their keys, without the origin's prefix.

    The page may have fewer names than the query's limit although more follow, but then it has at least one. Raises
    OriginError if a request fails or a response is invalid.
    """
    start, requests = client.origin.location.prefix, _Requests(client, query.is_grouped)
    after = query.after if query.after >= query.prefix else ""
    after = after and start + (folder + HIGHEST if (folder := query.folder_of(after)) else after)
    while True:
        listed = await requests.page(start + query.prefix, after, query.limit)
        keys = (each.key.removeprefix(start) for each in listed.objects if each.key.startswith(start))
        names = visible_names(query, keys)
        if names or listed.next_token is None:
            break
        is_reserved = listed.next_token.startswith(start + RESERVED)
        after = max(listed.next_token, start + RESERVED + HIGHEST) if is_reserved else listed.next_token
    is_last, names = listed.next_token is None and len(names) <= query.limit, names[: query.limit]
    if any(start + name not in requests.objects and not query.folder_of(name) for name in names):
        raise OriginUnavailable("the origin lists a common prefix that its request does not allow")
    objects = {name: requests.objects[start + name] for name in names if not query.folder_of(name)}
    return Page(objects, [name for name in names if name not in objects], None if is_last else names[-1])


def visible_names(query: PageQuery, keys: Iterable[str]) -> list[str]:
    """Return the sorted names that represent some keys in a list, without reserved keys and the empty key."""
    wanted = query.keys
    return sorted(
        {query.folder_of(key) or key for key in keys if key and key in wanted and not key.startswith(RESERVED)}
    )


def key_decoder(root: Element) -> Callable[[str], str]:
    """Return the function that turns the text of a key in the document of a list into the key."""
    return unquote_plus if root.findtext("EncodingType") == "url" else str


def listed_object(item: Element) -> Description:
    """Return the description in a list's Contents or Version element. Raises OriginUnavailable if it is invalid.

    The time is cut to whole seconds, so that an object is listed in the same way whether a list or a HEAD has shown it.
    """
    try:
        size_bytes = int(item.findtext("Size", ""))
        modified_s = int(datetime.fromisoformat(item.findtext("LastModified", "")).timestamp())
    except (ValueError, OverflowError):
        raise OriginUnavailable("the origin lists an object without a valid size or time") from None
    if not 0 <= size_bytes <= OBJECT_BYTES_MAX or len(etag := item.findtext("ETag", "").strip('"')) > KEY_BYTES_MAX:
        raise OriginUnavailable("the origin lists an object whose size or ETag S3 does not allow")
    headers = [(STORAGE_CLASS, item.findtext("StorageClass", "")), (CHECKSUM_TYPE, item.findtext("ChecksumType", ""))]
    headers.append((CHECKSUM_START + item.findtext("ChecksumAlgorithm", "").lower(), ""))
    return Description(etag, size_bytes, 1000 * modified_s, listed_labels(tuple(headers)))


class _Requests:
    """The requests for one page. `objects` collects the descriptions of all listed objects by their full keys."""

    def __init__(self, client: OriginClient, is_grouped: bool) -> None:
        self._client = client
        self._query = {"list-type": "2", "encoding-type": "url"} | ({"delimiter": "/"} if is_grouped else {})
        self._left = REQUESTS_PER_PAGE_MAX
        self.objects: dict[str, Description] = {}

    async def page(self, prefix: str, after: str, limit: int) -> OriginPage:
        """Return the next keys and common prefixes in byte order. Only the keys of the entries are set."""
        if self._client.origin.merges_slashes:
            return await page_in_byte_order(self._list, prefix, after, limit)
        return await self._list(prefix, after, limit)

    async def _list(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        """Return the next names in the origin's order. Empty pages, which S3 may send first, are skipped."""
        after = after or ""
        limit = max(limit, 2)  # If MinIO is asked for one key and the prefix is a key, it claims that no others follow.
        position = {"start-after": after.encode()[:KEY_BYTES_MAX].decode(errors="ignore")} if after else {}
        while self._left:
            self._left -= 1
            query = self._query | position | {"prefix": prefix, "max-keys": str(limit)}
            _, document = await self._client.call(OriginRequest("GET", None, query))
            names, token = await parsed(document, self._read)
            if token is None or (names and (names[-1] > after or names[-1].split("/") > after.split("/"))):
                entries = tuple(OriginEntry(name, 0, "", 0) for name in names)
                return OriginPage(entries, None if token is None else names[-1])
            if token in ("", position.get("continuation-token")):
                break
            position = {"continuation-token": token}
        raise OriginUnavailable(_NO_PROGRESS)

    def _read(self, document: bytes) -> tuple[list[str], str | None]:
        """Return the names in a response, and its continuation token, which is None if it is not truncated."""
        root = parse(document)
        if (is_truncated := root.findtext("IsTruncated")) not in ("true", "false"):
            raise OriginUnavailable("the origin's response to a list does not say whether it is complete")
        decoded = key_decoder(root)
        objects = {decoded(item.findtext("Key", "")): listed_object(item) for item in root.findall("Contents")}
        folders = [decoded(item.findtext("Prefix", "")) for item in root.findall("CommonPrefixes")]
        if not all(0 < len(name.encode()) <= KEY_BYTES_MAX for name in (*objects, *folders)):
            raise OriginUnavailable("the origin lists a key that S3 does not allow")
        self.objects |= objects
        names = sorted((*objects, *folders)) if objects and folders else [*objects, *folders]
        return names, root.findtext("NextContinuationToken", "") if is_truncated == "true" else None
