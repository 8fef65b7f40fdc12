"""The listings of a shared bucket. Objects are listed through the cache, and versions and uploads at the origin."""

from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import quote
from xml.etree.ElementTree import Element, SubElement

from msgspec.structs import replace

from impl.api.http.exchange import Response
from impl.api.s3 import cached, listing
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.object.lists import Keys, wants_restore_status
from impl.api.s3.shared.forwarding import query_of, rendered
from impl.base.errors import OriginRefused
from impl.base.request_scope import parsed
from impl.base.requester import requested_max_age_s
from impl.base.summary import Summary
from impl.origin.definition.origin import RESERVED, Origin
from impl.origin.remote.client.cursors import Bookmark
from impl.origin.remote.client.listing import REPLACEMENT, key_decoder, listed_object
from impl.origin.remote.client.requests import OriginRequest, parse
from impl.origin.shared.lists import WITH_RESTORE_STATUS, description_of, visible_names
from impl.protocol.cache import ABSENT, Observation, Page, PageQuery
from impl.protocol.key_ranges import below

_KEYS: Final = ("Key", "Prefix", "KeyMarker", "NextKeyMarker")
_ITEMS: Final = ("CommonPrefixes", "Version", "DeleteMarker", "Upload")
_MINIO_MARKER_SUFFIX: Final = "[minio_cache:"
"""The beginning of the text that MinIO appends to the key in a NextKeyMarker."""


async def keys(call: S3Call, prefix: str, delimiter: str, position: listing.Continuation, max_keys: int) -> Keys:
    """Return a page for ListObjects or ListObjectsV2, with the headers that say where it came from.

    The index groups keys only by slashes. For any other delimiter, the page is put together from ungrouped pages.
    """
    shared, ages_s, statuses = cached.shared_bucket(call), [0.0], {"hit"}
    cached.check_key(shared.origin, prefix[: prefix.rfind("/") + 1])
    seal, scope, marker = call.backend.cache.seal, (shared.origin.id, prefix, delimiter), position.marker
    bookmarks = [seal.open(position.sealed, *scope)]

    def bookmark_at(name: str) -> Bookmark | None:
        """Return the latest bookmark from which the names after this one can be listed."""
        at_origin = shared.origin.location.prefix + name
        return next((each for each in reversed(bookmarks) if each is None or each.greatest <= at_origin), None)

    async def read(query: PageQuery) -> listing.KeyPage[Summary]:
        (page, bookmark, _), status = await shared.page(query, requested_max_age_s(), bookmark_at(query.after))
        bookmarks.append(bookmark)
        ages_s.append(page.age_s)
        statuses.add(status)
        items = [
            (key, Summary(key, 0, 0, each.etag or "", each.size_bytes, each.modified_ms, each.labels))
            for key, each in page.objects.items()
        ]
        return listing.KeyPage(items, page.folders, page.next_after)

    async def source(prefix: str, after: str | None, limit: int) -> listing.SourcePage[Summary]:
        page = await read(PageQuery(prefix, after or "", min(limit, listing.ENTRIES_MAX)))
        return listing.SourcePage(page.items, page.next_marker)

    if delimiter in ("", "/"):
        found = await read(PageQuery(prefix, marker, max_keys, is_grouped=bool(delimiter)))
    else:
        found = await listing.list_keys(source, prefix=prefix, delimiter=delimiter, marker=marker, max_keys=max_keys)
    worst = max(statuses, key=("hit", "miss", "stale").index)
    sealed = b""
    if found.next_marker and (following := bookmark_at(found.next_marker)):
        sealed = seal.close(following, *scope)
        if len(sealed) > listing.SEALED_BYTES_MAX:  # This node can still go on from its own cursor.
            sealed = seal.close(replace(following, token="", greatest=""), *scope)
    return Keys(found, ((cached.STATUS, worst), ("Age", f"{max(ages_s):.0f}")), sealed)


async def versions(call: S3Call) -> Response:
    """Serve ListObjectVersions from the origin, and publish what the page shows of the current objects.

    A client chooses the arguments, and must not decide with them what other clients see. A marker, for example, may
    select a snapshot or skip keys. Such a page creates no entries, but it removes those that it contradicts.
    """
    shared = cached.shared_bucket(call)
    exchange = await shared.note([below(call.arguments.get("prefix", ""))])
    document = await _from_origin(call, "versions")
    seen, is_reliable = await parsed(document, partial(_current_objects, call, shared.origin))
    await shared.publish(exchange if is_reliable else exchange.distrusted(), seen)
    return await _for_client(call, "versions", document)


async def uploads(call: S3Call) -> Response:
    """Serve ListMultipartUploads from the origin."""
    return await _for_client(call, "uploads", await _from_origin(call, "uploads"))


async def _for_client(call: S3Call, sub_resource: str, document: bytes) -> Response:
    hidden = await _reserved_common_prefix(call, sub_resource, document)
    return xml_response(await parsed(document, partial(_translated, call, hidden)))


async def _reserved_common_prefix(call: S3Call, sub_resource: str, document: bytes) -> str | None:
    """Return the origin's name of a page's common prefix that stands only for reserved keys, or None if there is none.

    With the delimiter `b`, for example, `.amb` may stand for `.amberio/a`, for `.ambient`, or for both. Only another
    list shows which. If the origin refuses that list, the common prefix is kept, because it may stand for real keys.
    """

    async def names_in(page: bytes) -> set[str]:
        return await parsed(page, lambda text: {*_names(parse(text)).values()})

    common = listing.common_prefix(RESERVED, call.arguments.get("prefix", ""), call.arguments.get("delimiter", ""))
    if common is None or common == RESERVED:
        return None
    shared = cached.shared_bucket(call)
    start = shared.origin.location.prefix
    if start + common in await names_in(document):
        query = {sub_resource: "", "prefix": start + common, "delimiter": "/", "encoding-type": "url"}
        with suppress(OriginRefused):
            _, page = await shared.call(OriginRequest("GET", None, query))
            if await names_in(page) == {start + RESERVED}:
                return start + common
    return None


async def _from_origin(call: S3Call, sub_resource: str) -> bytes:
    shared, query = cached.shared_bucket(call), query_of(call, sub_resource)
    prefix, wanted = shared.origin.location.prefix, query.get("prefix", "")
    cached.check_key(shared.origin, wanted[: wanted.rfind("/") + 1])
    # After a page with only the folder object of the origin's prefix, the client's key marker is empty.
    if query.get("key-marker") or (prefix and not wanted and query.get("version-id-marker")):
        query["key-marker"] = prefix + query.get("key-marker", "")
    # Without this encoding, an origin replaces the characters that XML lacks, and so names other keys.
    query |= {"prefix": prefix + wanted, "encoding-type": "url"}
    headers = WITH_RESTORE_STATUS if sub_resource == "versions" else {}
    return (await shared.call(OriginRequest("GET", None, query, headers)))[1]


def _query_of_versions(call: S3Call) -> PageQuery:
    """Return the query for the keys whose current versions a request for versions asks for."""
    prefix, delimiter = call.arguments.get("prefix", ""), call.arguments.get("delimiter", "")
    marker = call.arguments.get("key-marker", "").partition(_MINIO_MARKER_SUFFIX)[0]
    if folder := listing.common_prefix(marker, prefix, delimiter):
        marker = listing.past(folder)
    return PageQuery(prefix, marker, listing.max_entries("max-keys", call.arguments.get("max-keys")), delimiter == "/")


def _is_ordinary(call: S3Call, origin: Origin, size: int) -> bool:
    """Return whether a request for versions begins a listing in the way in which the cache would begin one itself."""
    has_usual_size = size > 1 if origin.lists_like_s3 else size == listing.ENTRIES_MAX
    has_marker = call.arguments.get("key-marker") or call.arguments.get("version-id-marker")
    return has_usual_size and not has_marker and call.arguments.get("delimiter", "") in ("", "/")


def _current_objects(call: S3Call, origin: Origin, document: bytes) -> tuple[Observation, bool]:
    """Return what a client concludes about the current objects from a page of versions, and whether that is reliable.

    A client takes each omitted key between the marker and the page's end for absent. A common prefix shows nothing,
    because it may have only delete markers.
    """
    root, start, query = parse(document), origin.location.prefix, _query_of_versions(call)
    listed = {item: key.removeprefix(start) for item, key in _names(root).items() if key.startswith(start)}
    named = {item: key for item, key in listed.items() if visible_names(replace(query, after=""), [key]) == [key]}
    folders = {key for item, key in named.items() if item.tag == "CommonPrefixes"}
    latest = {key: item for item, key in named.items() if item.findtext("IsLatest") == "true"}
    current = {
        key: description_of(listed_object(item)) if item.tag == "Version" else ABSENT for key, item in latest.items()
    }
    # A page may begin with the older versions of its marker's key, and some stores list in another order.
    earlier = {key for key in named.values() if key not in query.keys}
    facts = Observation.of_keys({key: current.get(key) for key in earlier - folders}).facts
    is_last = root.findtext("IsTruncated") == "false" and query.limit > 0
    last = max((key for key in listed.values() if key in query.keys), default=None)
    if is_last or last:
        objects = {key: each for key, each in current.items() if key not in earlier}
        facts += Page(objects, sorted(folders - earlier), None if is_last else last).observation(query).facts
    is_reliable = (
        _is_ordinary(call, origin, query.limit)
        and (is_last or origin.lists_like_s3)
        and {*named.values()} == {*current, *folders}
        and not any(REPLACEMENT in key for key in named.values())  # The origin may have ignored the encoding.
    )
    return Observation(facts, "list", may_hide=origin.merges_slashes), is_reliable


def _translated(call: S3Call, hidden: str | None, document: bytes) -> bytes:
    """Rewrite a page of versions or uploads for the client, without the origin's prefix and the name `hidden`."""
    assert call.found.origin is not None
    root, prefix, wanted = parse(document), call.found.origin.location.prefix, call.arguments.get("prefix", "")
    for item, key in _names(root).items():
        if key in (prefix, hidden) or not key.startswith(prefix + wanted) or key.startswith(prefix + RESERVED):
            root.remove(item)
        elif not wants_restore_status(call):
            item[:] = [each for each in item if each.tag != "RestoreStatus"]
    decoded, is_encoded = key_decoder(root), listing.is_url_encoded(call.arguments.get("encoding-type"))
    for element in root.iter():
        if element.tag in (*_KEYS, "Delimiter") and element.text:
            text = decoded(element.text).removeprefix(prefix if element.tag in _KEYS else "")
            element.text = quote(text) if is_encoded else text
    root[:] = [each for each in root if each.tag != "EncodingType"]
    if is_encoded:
        SubElement(root, "EncodingType").text = "url"
    return rendered(call, root)


def _names(root: Element) -> dict[Element, str]:
    decoded = key_decoder(root)
    return {
        item: decoded(item.findtext("Key", "") or item.findtext("Prefix", "")) for item in root if item.tag in _ITEMS
    }
