"""Asks a shared origin for a page of a list, in the terms of the index."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from impl.base.errors import OriginUnavailable
from impl.base.summary import CHECKSUM_START, CHECKSUM_TYPE, RESTORE, STORAGE_CLASS
from impl.origin.definition.origin import RESERVED
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.cursors import Bookmark, Reach, Scope
from impl.origin.remote.client.listing import NO_PROGRESS, REQUESTS_PER_PAGE_MAX, ListedObject
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.shared.misses import listed_labels
from impl.protocol.cache import Description, Page, PageQuery
from impl.protocol.key_ranges import END

WITH_RESTORE_STATUS: Final = {"x-amz-optional-object-attributes": "RestoreStatus"}


class OriginsPage(NamedTuple):
    """A page with the place of the next one. `bookmark` and `passed` are as in `ListedPage` (client/cursors.py)."""

    page: Page
    bookmark: Bookmark | None
    passed: int = 0


async def list_page(client: OriginClient, query: PageQuery, reach: Reach) -> OriginsPage:
    """Return a page of the origin's objects in the byte order of their keys, without the origin's prefix.

    The page may have fewer names than the query's limit although more follow, but then it has at least one. Raises
    OriginError if a request fails or a response is invalid.
    """

    async def send(arguments: Mapping[str, str]) -> bytes:
        return (await client.call(OriginRequest("GET", None, arguments, WITH_RESTORE_STATUS)))[1]

    start = client.origin.location.prefix
    scope = Scope(client.origin, start + query.prefix, query.is_grouped)
    after = start + query.after if query.after and query.after >= query.prefix else ""
    earlier: list[Bookmark | None] = []
    for _ in range(REQUESTS_PER_PAGE_MAX):
        listed = await client.link.cursors.page(send, scope, after, query.limit, reach)
        earlier.append(listed.bookmark)
        names = visible_names(query, (name.removeprefix(start) for name in listed.names))
        if names or listed.next_after is None:
            break
        reach = reach._replace(bookmark=listed.bookmark)
        after = start + RESERVED + END if listed.next_after.startswith(start + RESERVED) else listed.next_after
    else:
        raise OriginUnavailable(NO_PROGRESS)
    keys = [name for name in names if not query.folder_of(name)]
    objects = {key: description_of(each) for key in keys if (each := listed.names[start + key])}
    if len(objects) < len(keys):
        raise OriginUnavailable("the origin lists a common prefix that its request does not allow")
    page = Page(objects, [name for name in names if name not in objects], listed.next_after and names[-1], listed.age_s)
    first, last = earlier[0], listed.bookmark
    if not (first and last and all(earlier)):
        return OriginsPage(page, None)
    return OriginsPage(page, replace(last, start=first.start, began_ms=first.began_ms), listed.passed)


def visible_names(query: PageQuery, keys: Iterable[str]) -> list[str]:
    """Return the sorted names that represent some keys in a list, without reserved keys and the empty key."""
    wanted = query.keys
    return sorted(
        {query.folder_of(key) or key for key in keys if key and key in wanted and not key.startswith(RESERVED)}
    )


def description_of(listed: ListedObject) -> Description:
    """Return the index's description of a listed object.

    The time is cut to whole seconds, so that an object is listed in the same way whether a list or a HEAD has shown it.
    """
    labels = _labels(listed.storage_class, listed.checksum_type, listed.checksum_algorithm, listed.restore)
    return Description(listed.etag, listed.size_bytes, listed.modified_ms // 1000 * 1000, labels)


@lru_cache
def _labels(storage_class: str, checksum_type: str, algorithm: str, restore: str) -> str:
    checksum = (CHECKSUM_TYPE, checksum_type), (CHECKSUM_START + algorithm.lower(), "")
    return listed_labels(((STORAGE_CLASS, storage_class), *checksum, (RESTORE, restore)))
