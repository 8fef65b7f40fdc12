"""ListObjects (v1 and v2) and ListObjectVersions: the node's linearizable listing, in S3's pages."""

from collections.abc import Sequence
from typing import Final

import msgspec

from impl.api.http.exchange import Response
from impl.api.s3.bucket import listing
from impl.api.s3.call import Call, owner_of, xml_response
from impl.api.s3.wire import metadata, shapes, xml
from impl.model import Head, Version
from impl.node.interface import ObjectNode
from impl.s3_errors import InvalidArgument
from impl.services.objects.versions import spelled
from impl.services.rules.bucket import object_path
from impl.summary import Summary, attributes_in

Versions = Sequence[tuple[str, "Listed"]]
VERSION_PATHS_MAX: Final = 100
"""How many keys are read at a time for their versions, as a head with many versions is large."""


class Listed(msgspec.Struct, frozen=True):
    """A version in a listing. `is_latest`: it is the current version of its key."""

    version: Version
    is_latest: bool


class SummaryPage(msgspec.Struct, frozen=True):
    """A page of a bucket's keys."""

    items: list[tuple[str, Summary]]
    next_after: str | None


class VersionPage(msgspec.Struct, frozen=True):
    """A page of a bucket's keys with their versions."""

    items: list[tuple[str, Versions]]
    next_after: str | None


class Lists:
    """The object listings of one node."""

    def __init__(self, node: ObjectNode) -> None:
        self._node = node

    async def version_1(self, call: Call) -> Response:
        """ListObjects."""
        arguments = call.arguments
        url_encoded = listing.is_url_encoded(arguments.get("encoding-type"))
        most = listing.max_entries("max-keys", arguments.get("max-keys"))
        prefix, delimiter = arguments.get("prefix", ""), arguments.get("delimiter", "")
        marker = arguments.get("marker", "")
        bucket = call.found
        keys = await listing.list_keys(
            self._source(call.bucket), prefix=prefix, delimiter=delimiter, marker=marker, max_keys=most
        )
        return xml_response(
            xml.list_objects(
                shapes.ListedObjects(
                    call.bucket,
                    prefix,
                    delimiter,
                    marker,
                    most,
                    object_entries(keys.items, owner_of(bucket.owner)),
                    keys.common_prefixes,
                    keys.next_marker,
                    url_encoded,
                )
            )
        )

    async def version_2(self, call: Call) -> Response:
        """ListObjectsV2."""
        if call.arguments["list-type"] != "2":
            raise InvalidArgument("Invalid List Type specified in Request", ArgumentName="list-type")
        arguments = call.arguments
        url_encoded = listing.is_url_encoded(arguments.get("encoding-type"))
        most = listing.max_entries("max-keys", arguments.get("max-keys"))
        prefix, delimiter = arguments.get("prefix", ""), arguments.get("delimiter", "")
        token, start_after = arguments.get("continuation-token"), arguments.get("start-after")
        if token == "":
            raise InvalidArgument("The continuation token provided is incorrect", ArgumentName="continuation-token")
        marker = start_after if token is None else listing.decode_token(token)
        bucket = call.found
        keys = await listing.list_keys(
            self._source(call.bucket), prefix=prefix, delimiter=delimiter, marker=marker, max_keys=most
        )
        following = None if keys.next_marker is None else listing.encode_token(keys.next_marker)
        who = owner_of(bucket.owner) if arguments.get("fetch-owner", "").lower() == "true" else None
        return xml_response(
            xml.list_objects_v2(
                shapes.ListedObjectsV2(
                    call.bucket,
                    prefix,
                    delimiter,
                    most,
                    object_entries(keys.items, who),
                    keys.common_prefixes,
                    token,
                    following,
                    start_after,
                    url_encoded,
                )
            )
        )

    async def versions(self, call: Call) -> Response:
        """ListObjectVersions: all versions and delete markers of each key, newest first."""
        arguments = call.arguments
        url_encoded = listing.is_url_encoded(arguments.get("encoding-type"))
        most = listing.max_entries("max-keys", arguments.get("max-keys"))
        prefix, delimiter = arguments.get("prefix", ""), arguments.get("delimiter", "")
        key_marker, version_marker = arguments.get("key-marker"), arguments.get("version-id-marker")
        bucket = call.found
        page = await listing.list_versions(
            self._versions_source(call.bucket),
            prefix=prefix,
            delimiter=delimiter,
            key_marker=key_marker,
            version_id_marker=version_marker,
            max_keys=most,
        )
        who = owner_of(bucket.owner)
        entries = [_version(key, spelled, listed, who) for key, spelled, listed in page.items]
        return xml_response(
            xml.list_versions(
                shapes.ListedVersions(
                    call.bucket,
                    prefix,
                    delimiter,
                    key_marker or "",
                    version_marker or "",
                    most,
                    entries,
                    page.common_prefixes,
                    page.next_key_marker,
                    page.next_id_marker,
                    url_encoded,
                )
            )
        )

    def _source(self, bucket: str) -> listing.Source[Summary]:
        start = object_path(bucket, "")
        skipped = len(start)

        async def source(prefix: str, after: str | None, limit: int) -> SummaryPage:
            page = await self._node.list_objects(start + prefix, limit, None if after is None else start + after)
            items = [(summary.path[skipped:], summary) for summary in page.items]
            return SummaryPage(items, None if page.next_after is None else page.next_after[skipped:])

        return source

    def _versions_source(self, bucket: str) -> listing.Source[Versions]:
        start = object_path(bucket, "")

        async def source(prefix: str, after: str | None, limit: int) -> VersionPage:
            above = None if after is None else start + after
            paths = min(limit, VERSION_PATHS_MAX)
            page = await self._node.list(start + prefix, paths, above, False, with_older=True)
            items = [(path[len(start) :], _newest_first(head)) for path, head in page.items]
            return VersionPage(items, None if page.next_after is None else page.next_after[len(start) :])

        return source


def object_entries(items: Sequence[tuple[str, Summary]], who: shapes.Owner | None) -> list[shapes.ObjectEntry]:
    """What a page shows of these objects; with their owner, if `who` is given."""
    shown = {labels: metadata.as_listed(attributes_in(labels)) for labels in {each.labels for _, each in items}}
    return [
        shapes.ObjectEntry(key, each.updated_at_ms, each.etag, each.size_bytes, storage, who, algorithm, kind)
        for key, each in items
        for storage, algorithm, kind in (shown[each.labels],)
    ]


def _newest_first(head: Head) -> Versions:
    kept = head.versions[::-1]
    return [(spelled(version.id), Listed(version, version is kept[0])) for version in kept]


def _version(key: str, spelled: str, listed: Listed, who: shapes.Owner | None) -> shapes.VersionEntry:
    version = listed.version
    storage_class, algorithm, checksum_type = metadata.as_listed(version.attributes)
    return shapes.VersionEntry(
        key,
        spelled,
        listed.is_latest,
        version.updated_at_ms,
        version.etag or "",
        version.size_bytes,
        version.marker,
        storage_class,
        who,
        algorithm,
        checksum_type,
    )
