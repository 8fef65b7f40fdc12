"""The listings of a shared bucket. They always come from the origin, so they show every write at once."""

from functools import partial
from typing import Final
from urllib.parse import quote, unquote_plus
from xml.etree.ElementTree import SubElement

from impl.api.http.exchange import Response
from impl.api.s3 import cached
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.shared.forwarding import query_of, rendered
from impl.base.request_scope import parsed
from impl.origin.client.requests import OriginRequest, parse
from impl.origin.definition import RESERVED

_MARKERS: Final = ("marker", "start-after", "key-marker")
_KEYS: Final = ("Key", "Prefix", "Marker", "NextMarker", "StartAfter", "KeyMarker", "NextKeyMarker")
_ITEMS: Final = ("Contents", "CommonPrefixes", "Version", "DeleteMarker", "Upload")


async def page(sub_resource: str, call: S3Call) -> Response:
    """Serve a page of a shared bucket's listing from the origin.

    `sub_resource` is "" for objects, "versions" or "uploads". Cache entries that the page contradicts are invalidated
    before the response, so that a client can read any object that it has seen listed.
    """
    shared, query = cached.shared_bucket(call), query_of(call, sub_resource)
    prefix, wanted = shared.origin.location.prefix, query.get("prefix", "")
    cached.check_key(shared.origin, wanted[: wanted.rfind("/") + 1])
    query |= {name: prefix + query[name] for name in _MARKERS if query.get(name)} | {"prefix": prefix + wanted}
    if not sub_resource and "list-type" in call.arguments:
        query["list-type"] = call.arguments["list-type"]
    elif prefix and not wanted and (not sub_resource or query.get("version-id-marker")):
        # after a page of only the prefix's folder object, the client's marker is empty
        marker = "key-marker" if sub_resource else "marker"
        query[marker] = query.get(marker) or prefix
    _, document = await shared.call(OriginRequest("GET", None, query))
    ours, etags = await parsed(document, partial(_translated, call, prefix, wanted))
    await shared.observed(etags)
    return xml_response(ours)


def _translated(call: S3Call, prefix: str, wanted: str, document: bytes) -> tuple[bytes, dict[str, str | None]]:
    """Rewrite a page of an origin's listing for the client, removing the origin's `prefix` from all keys.

    Return the document, and a map from each key to the ETag of its current version (None for a delete marker). `wanted`
    is the prefix that the client asked for.
    """
    root = parse(document)
    is_encoded = root.findtext("EncodingType") == "url"
    decoded = unquote_plus if is_encoded else str
    names = {item: item.findtext("Key", "") or item.findtext("Prefix", "") for item in root if item.tag in _ITEMS}
    for marker in root.findall("NextMarker") if names and prefix else ():  # some origins send a token instead of a key
        marker.text = max(names.values(), key=lambda name: decoded(name))
    etags, left_out = {}, 0
    for item, name in names.items():
        key = decoded(name)
        # the prefix's own folder object has no key here
        if key == prefix or not key.startswith(prefix + wanted) or key.startswith(prefix + RESERVED):
            root.remove(item)
            left_out += 1
        elif item.tag == "Contents" or item.findtext("IsLatest") == "true":
            etags[key.removeprefix(prefix)] = item.findtext("ETag", "").strip('"') or None
    is_cut_off = root.find("Marker") is not None and root.findtext("IsTruncated") == "true"
    if left_out and is_cut_off and root.find("NextMarker") is None:  # clients would continue from the last key shown
        SubElement(root, "NextMarker").text = max(names.values(), key=lambda name: decoded(name))
    for count in root.findall("KeyCount") if left_out else ():
        count.text = str(sum(child.tag in _ITEMS for child in root))
    for element in root.iter() if prefix else ():
        if element.tag in _KEYS and element.text:
            key = decoded(element.text).removeprefix(prefix)
            element.text = quote(key) if is_encoded else key
    return rendered(call, root), etags
