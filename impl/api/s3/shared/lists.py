"""The listings of a shared bucket. Objects are listed through the cache, and versions and uploads at the origin."""

from functools import partial
from typing import Final
from urllib.parse import quote
from xml.etree.ElementTree import Element

from msgspec.structs import replace

from impl.api.http.exchange import Response
from impl.api.s3 import cached, listing
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.object.lists import Keys
from impl.api.s3.shared.forwarding import query_of, rendered
from impl.base.request_scope import parsed
from impl.base.requester import requested_max_age_s
from impl.base.summary import Summary
from impl.origin.client.requests import OriginRequest, parse
from impl.origin.definition import RESERVED, Origin
from impl.origin.shared.lists import key_decoder, listed_object, visible_names
from impl.protocol.cache import ABSENT, Observation, Page, PageQuery

_KEYS: Final = ("Key", "Prefix", "KeyMarker", "NextKeyMarker")
_ITEMS: Final = ("CommonPrefixes", "Version", "DeleteMarker", "Upload")


async def keys(call: S3Call, prefix: str, delimiter: str, marker: str | None, max_keys: int) -> Keys:
    """Return a page for ListObjects or ListObjectsV2, with the headers that say where it came from.

    The index groups keys only by slashes. For any other delimiter, the page is put together from ungrouped pages.
    """
    shared, ages_s, statuses = cached.shared_bucket(call), [0.0], {"hit"}
    cached.check_key(shared.origin, prefix[: prefix.rfind("/") + 1])

    async def read(query: PageQuery) -> listing.KeyPage[Summary]:
        page, status = await shared.page(query, requested_max_age_s())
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
        found = await read(PageQuery(prefix, marker or "", max_keys, is_grouped=bool(delimiter)))
    else:
        found = await listing.list_keys(source, prefix=prefix, delimiter=delimiter, marker=marker, max_keys=max_keys)
    worst = max(statuses, key=("hit", "miss", "stale").index)
    return found, ((cached.STATUS, worst), ("Age", f"{max(ages_s):.0f}"))


async def versions(call: S3Call) -> Response:
    """Serve ListObjectVersions from the origin, and publish what the page shows of the current objects."""
    shared, arguments = cached.shared_bucket(call), call.arguments
    query = PageQuery(
        arguments.get("prefix", ""), arguments.get("key-marker", ""), 0, arguments.get("delimiter") == "/"
    )
    exchange = await shared.note([query.keys])
    document = await _from_origin(call, "versions")
    await shared.publish(exchange, await parsed(document, partial(_current_objects, shared.origin, query)))
    return xml_response(await parsed(document, partial(_translated, call)))


async def uploads(call: S3Call) -> Response:
    """Serve ListMultipartUploads from the origin."""
    return xml_response(await parsed(await _from_origin(call, "uploads"), partial(_translated, call)))


async def _from_origin(call: S3Call, sub_resource: str) -> bytes:
    shared, query = cached.shared_bucket(call), query_of(call, sub_resource)
    prefix, wanted = shared.origin.location.prefix, query.get("prefix", "")
    cached.check_key(shared.origin, wanted[: wanted.rfind("/") + 1])
    # After a page with only the folder object of the origin's prefix, the client's key marker is empty.
    if query.get("key-marker") or (prefix and not wanted and query.get("version-id-marker")):
        query["key-marker"] = prefix + query.get("key-marker", "")
    return (await shared.call(OriginRequest("GET", None, query | {"prefix": prefix + wanted})))[1]


def _current_objects(origin: Origin, query: PageQuery, document: bytes) -> Observation:
    """Return what a page of versions shows of the current objects. A common prefix may have only delete markers."""
    root, start = parse(document), origin.location.prefix
    named = {item: key.removeprefix(start) for item, key in _names(root).items() if key.startswith(start)}
    named = {item: key for item, key in named.items() if visible_names(query, [key]) == [key]}
    folders = sorted({key for item, key in named.items() if item.tag == "CommonPrefixes"})
    latest = {key: item for item, key in named.items() if item.findtext("IsLatest") == "true"}
    current = {key: listed_object(item) if item.tag == "Version" else ABSENT for key, item in latest.items()}
    # A page of zero keys is not marked as truncated, whatever the bucket holds.
    is_last = root.findtext("IsTruncated") == "false" and root.findtext("MaxKeys") != "0"
    is_grouped_otherwise = root.findtext("Delimiter") and not query.is_grouped
    is_ordered = not (origin.merges_slashes or is_grouped_otherwise) or (is_last and not query.after)
    if not is_ordered or not (is_last or named) or {*named.values()} != {*current, *folders}:
        return replace(Observation.of_keys(current), source="list")  # The page proves no key to be absent.
    return replace(Page(current, folders, None if is_last else max(named.values())).observation(query), folders=[])


def _translated(call: S3Call, document: bytes) -> bytes:
    """Rewrite a page of versions or uploads for the client, removing the origin's prefix from all keys."""
    assert call.found.origin is not None
    root, prefix, wanted = parse(document), call.found.origin.location.prefix, call.arguments.get("prefix", "")
    for item, key in _names(root).items():
        if key == prefix or not key.startswith(prefix + wanted) or key.startswith(prefix + RESERVED):
            root.remove(item)
    decoded, is_encoded = key_decoder(root), root.findtext("EncodingType") == "url"
    for element in root.iter() if prefix else ():
        if element.tag in _KEYS and element.text:
            key = decoded(element.text).removeprefix(prefix)
            element.text = quote(key) if is_encoded else key
    return rendered(call, root)


def _names(root: Element) -> dict[Element, str]:
    decoded = key_decoder(root)
    return {
        item: decoded(item.findtext("Key", "") or item.findtext("Prefix", "")) for item in root if item.tag in _ITEMS
    }
