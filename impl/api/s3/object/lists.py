"""The S3 listings of a bucket's objects, versions and uploads, which are built on the node's linearizable lists."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import listing
from impl.api.s3.call import S3Call, owner_of, xml_response
from impl.api.s3.listing import SourcePage
from impl.api.s3.object.multipart import initiator_and_owner
from impl.api.s3.wire import metadata, upload_checksums
from impl.api.s3.wire.requests import Owner
from impl.api.s3.wire.responses import (
    CommonPrefix,
    DeleteMarkerEntry,
    EncodingType,
    ListBucketResult,
    ListMultipartUploadsResult,
    ListVersionsResult,
    UploadEntry,
    VersionEntry,
    contents_of,
)
from impl.base.model import VERSION_ID_MAX, Head, Version
from impl.base.request_scope import reserve
from impl.base.requester import note_list_began
from impl.base.s3_errors import InvalidArgument
from impl.base.summary import Summary
from impl.node.versions.reading import resuming_position, versions_of
from impl.services.objects.uploads import start_of
from impl.services.objects.versions import find_version, id_of, is_version_id, metadata_bytes, number_in, version_text
from impl.services.rules.bucket import object_path

_LISTED_BYTES: Final = 1024
"""The estimated memory that one listed upload takes, excluding its attributes."""
_ABOVE: Final = "\U0010ffff"

Uploads = Sequence[tuple[str, Head]]


class Keys(NamedTuple):
    """A page of keys, the headers of its response, and what the next page needs (`Continuation.sealed`)."""

    page: listing.KeyPage[Summary]
    headers: HeaderPairs = ()
    sealed: bytes = b""


ListKeys = Callable[[S3Call, str, str, listing.Continuation, int], Awaitable[Keys]]
"""A function of (call, prefix, delimiter, position, page size) that returns a page."""


async def _own_keys(call: S3Call, prefix: str, delimiter: str, position: listing.Continuation, max_keys: int) -> Keys:
    source, seek_items = _summaries(call, is_grouped=delimiter == "/"), call.node.advanced.seek_page_paths
    page = await listing.list_keys(
        source, prefix=prefix, delimiter=delimiter, marker=position.marker, max_keys=max_keys, seek_items=seek_items
    )
    return Keys(page)


async def objects_v1(call: S3Call, list_keys: ListKeys = _own_keys) -> Response:
    """Serve ListObjects. As in S3, NextMarker is sent only with a delimiter; otherwise clients use the last key."""
    marker = call.arguments.get("marker", "")
    result, (keys, headers, _) = await _objects(
        call, list_keys, listing.Continuation(marker), owner_of(call.found.owner)
    )
    return xml_response(
        replace(result, marker=marker, next_marker=keys.next_marker if result.delimiter else None), headers
    )


async def objects_v2(call: S3Call, list_keys: ListKeys = _own_keys) -> Response:
    """Serve ListObjectsV2, which returns a page of the bucket's keys, and a continuation token if more follow.

    With an exclusive origin, the token also says when the list began, so that later pages may continue its listing.
    """
    if call.arguments["list-type"] != "2":
        raise InvalidArgument("Invalid List Type specified in Request", ArgumentName="list-type")
    token, start_after = call.arguments.get("continuation-token"), call.arguments.get("start-after")
    origin = call.found.origin or call.backend.buckets.default_origin
    began_ms = call.request.received_ms if origin and origin.lookups != "none" and not origin.lists_like_s3 else 0
    position = listing.Continuation(start_after or "", began_ms) if token is None else listing.decode_token(token)
    note_list_began(position.began_ms)
    owner = owner_of(call.found.owner) if call.arguments.get("fetch-owner", "").lower() == "true" else None
    result, (keys, headers, sealed) = await _objects(call, list_keys, position, owner)
    following = keys.next_marker and listing.encode_token(keys.next_marker, position.began_ms, sealed)
    result = replace(
        result,
        start_after=start_after or None,
        continuation_token=token,
        next_continuation_token=following,
        key_count=len(keys.items) + len(keys.common_prefixes),
    )
    return xml_response(result, headers)


async def versions(call: S3Call) -> Response:
    """Serve ListObjectVersions, which returns a page of versions and delete markers, newest first for each key."""
    prefix, delimiter, most, encoding_type = _page_arguments(call, "max-keys")
    key_marker, id_marker = call.arguments.get("key-marker", ""), call.arguments.get("version-id-marker", "")
    page = await listing.list_versions(
        _heads(call),
        partial(_versions, call),
        prefix=prefix,
        delimiter=delimiter,
        key_marker=key_marker,
        version_id_marker=id_marker,
        max_keys=most,
        seek_items=call.node.advanced.seek_page_paths,
    )
    owner = owner_of(call.found.owner)
    result = ListVersionsResult(
        name=call.bucket,
        prefix=prefix,
        key_marker=key_marker,
        version_id_marker=id_marker,
        next_key_marker=page.next_key_marker,
        next_version_id_marker=page.next_id_marker,
        max_keys=most,
        delimiter=delimiter or None,
        encoding_type=encoding_type,
        is_truncated=page.next_key_marker is not None,
        versions=[_version_entry(key, *listed, owner) for key, _, listed in page.items],
        common_prefixes=list(map(CommonPrefix, page.common_prefixes)),
    )
    return xml_response(result)


async def uploads(call: S3Call) -> Response:
    """Serve ListMultipartUploads, which returns a page of the bucket's unfinished uploads."""
    prefix, delimiter, most, encoding_type = _page_arguments(call, "max-uploads")
    key_marker, id_marker = call.arguments.get("key-marker", ""), call.arguments.get("upload-id-marker", "")
    page = await listing.list_uploads(
        _uploads(call),
        prefix=prefix,
        delimiter=delimiter,
        key_marker=key_marker,
        upload_id_marker=id_marker,
        max_uploads=most,
        seek_items=call.node.advanced.seek_page_paths,
    )
    result = ListMultipartUploadsResult(
        bucket=call.bucket,
        key_marker=key_marker,
        upload_id_marker=id_marker,
        next_key_marker=page.next_key_marker,
        next_upload_id_marker=page.next_id_marker,
        prefix=prefix,
        max_uploads=most,
        delimiter=delimiter or None,
        encoding_type=encoding_type,
        is_truncated=page.next_key_marker is not None,
        upload=[_upload_entry(call, *each) for each in page.items],
        common_prefixes=list(map(CommonPrefix, page.common_prefixes)),
    )
    return xml_response(result)


def wants_restore_status(call: S3Call) -> bool:
    """Return whether a list should show the state of restores, which only archived objects of a shared origin have."""
    return "RestoreStatus" in call.headers.get("x-amz-optional-object-attributes", "")


def _page_arguments(call: S3Call, size_name: str) -> tuple[str, str, int, EncodingType]:
    """Return a listing's prefix, delimiter, page size and key encoding. Raise InvalidArgument for a bad value."""
    arguments = call.arguments
    is_encoded = listing.is_url_encoded(arguments.get("encoding-type"))
    most = listing.max_entries(size_name, arguments.get(size_name))
    return arguments.get("prefix", ""), arguments.get("delimiter", ""), most, "url" if is_encoded else None


async def _objects(
    call: S3Call, list_keys: ListKeys, position: listing.Continuation, owner: Owner | None
) -> tuple[ListBucketResult, Keys]:
    """List a page of keys. Return the result fields that both versions of ListObjects share, and the page."""
    prefix, delimiter, most, encoding_type = _page_arguments(call, "max-keys")
    found = await list_keys(call, prefix, delimiter, position, most)
    keys = found.page
    result = ListBucketResult(
        name=call.bucket,
        prefix=prefix,
        max_keys=most,
        delimiter=delimiter or None,
        encoding_type=encoding_type,
        is_truncated=keys.next_marker is not None,
        contents=contents_of(keys.items, owner, encoding_type, with_restores=wants_restore_status(call)),
        common_prefixes=list(map(CommonPrefix, keys.common_prefixes)),
    )
    return result, found


def _summaries(call: S3Call, *, is_grouped: bool) -> listing.PageSource[Summary]:
    start = object_path(call.bucket, "")
    skipped = len(start)

    async def source(prefix: str, after: str | None, limit: int) -> SourcePage[Summary]:
        page = await call.node.list_objects(start + prefix, limit, None if after is None else start + after, is_grouped)
        items = [(summary.path[skipped:], summary) for summary in page.items]
        return SourcePage(items, None if page.next_after is None else page.next_after[skipped:])

    return source


def _heads(call: S3Call) -> listing.PageSource[Head]:
    start = object_path(call.bucket, "")

    async def source(prefix: str, after: str | None, limit: int) -> SourcePage[Head]:
        above = None if after is None else start + after
        paths = min(limit, call.node.advanced.versions_page_paths)
        page = await call.node.list(start + prefix, paths, above, False, with_older=True, is_abridged=True)
        items = [(path[len(start) :], head) for path, head in page.items]
        return SourcePage(items, None if page.next_after is None else page.next_after[len(start) :])

    return source


def _uploads(call: S3Call) -> listing.PageSource[Uploads]:
    start = start_of(call.found)

    async def source(prefix: str, after: str | None, limit: int) -> SourcePage[Uploads]:
        above = None if after is None else f"{start}{after.encode().hex()}/{_ABOVE}"
        page = await call.node.list(start + prefix.encode().hex(), limit, above, False)
        items, more = list(page.items), page.next_after
        while more is not None and items:  # all remaining uploads of the last key
            of_key = items[-1][0].rpartition("/")[0] + "/"
            await reserve("uploads", sum(_LISTED_BYTES + metadata_bytes(head.attributes) for _, head in items))
            rest = await call.node.list(of_key, call.node.advanced.list_page_paths, items[-1][0], False)
            items += rest.items
            if rest.next_after is None:
                break
        grouped: dict[str, list[tuple[str, Head]]] = {}
        for path, head in items:
            encoded, _, upload_id = path[len(start) :].partition("/")
            grouped.setdefault(bytes.fromhex(encoded).decode(), []).append((upload_id, head))
        return SourcePage(list(grouped.items()), next(reversed(grouped), None) if more is not None else None)

    return source


async def _versions(
    call: S3Call, key: str, head: Head, after: str | None, wanted: int
) -> AsyncGenerator[tuple[str, tuple[Version, bool]], None]:
    """Yield (marker, (version, whether it is current)) for each version of a key after the marker `after`.

    The marker is the version's number and not its id, because the position of a replicated version cannot be derived
    from its id once the version is deleted.
    """
    path, below = object_path(call.bucket, key), VERSION_ID_MAX
    if after and is_version_id(after):
        if "." not in after:
            below = await resuming_position(call.node, path, head, number_in(after))
        elif (last := (await find_version(call.node, path, after)).version) is not None:
            below = await resuming_position(call.node, path, head, last.version)
    async with aclosing(versions_of(call.node, path, head, below, wanted)) as found:
        async for version in found:
            yield version_text(version.id, ""), (version, version.id == head.version)


def _version_entry(key: str, version: Version, is_latest: bool, owner: Owner) -> VersionEntry | DeleteMarkerEntry:
    named = key, id_of(version), is_latest, version.modified_ms
    if version.marker:
        return DeleteMarkerEntry(*named, owner)
    storage_class, algorithm, checksum_type = metadata.as_listed(version.attributes)
    return VersionEntry(*named, version.etag or "", algorithm, checksum_type, version.size_bytes, storage_class, owner)


def _upload_entry(call: S3Call, key: str, upload_id: str, upload: Head) -> UploadEntry:
    storage_class, kind = metadata.storage_class(upload.attributes), upload_checksums.kind_of(upload)
    checksum = (kind.algorithm, kind.type) if kind.is_named else (None, None)
    return UploadEntry(
        key, upload_id, *initiator_and_owner(call, upload), storage_class, upload.updated_at_ms, *checksum
    )
