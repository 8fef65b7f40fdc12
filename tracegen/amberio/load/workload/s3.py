"""The S3 API from a client's point of view: requests to one bucket, and what each response means for the history.

Requests are not signed: the nodes of a run allow anonymous access. A path is bucket and key, as in the server's traces.
"""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final
from urllib.parse import quote
from xml.etree import ElementTree

from checker.systems.amberio.operations import ListedVersion, OperationKind
from tracegen.amberio.cluster.client.retrying import Client
from tracegen.amberio.cluster.scripting import completion, tagging, versioning
from tracegen.amberio.load.workload.exchange import (
    NOTE,
    NULL_VERSION,
    Read,
    Result,
    Sizes,
    Version,
    Write,
    bare,
    content_type,
    generation,
    header,
    other_type,
    read_headers,
    read_result,
    refused,
    unexpected,
)
from tracegen.core.cluster import Cluster, Connection, Response

BEGIN_S: Final = 20.0
"""The time that a healthy cluster may take to create a bucket."""
TAG_CHARACTERS: Final = 24
DELIMITER: Final = "1"
"""The delimiter for checking listings. Some of the workload's keys contain it, at different positions."""
_NAMESPACE: Final = "{http://s3.amazonaws.com/doc/2006-03-01/}"
_ENTRIES: Final = (f"{_NAMESPACE}Version", f"{_NAMESPACE}DeleteMarker")
GAP_MAX: Final = 3
"""The largest step between consecutive part numbers."""


class S3:
    """The `Api` adapter that sends the workload's operations as unsigned S3 requests to one bucket.

    `versioning` is the bucket's state during the load: "off", "enabled" or "suspended".
    """

    is_id_traced = False

    def __init__(self, bucket: str, versioning: str) -> None:
        self._bucket = bucket
        self._versioning = versioning
        self._sizes = Sizes()
        self.delete_kind: OperationKind = "delete" if versioning == "off" else "mark"
        self.is_versioned = versioning == "suspended"
        self.lists: tuple[OperationKind, ...] = ("list",) if versioning == "off" else ("list", "list_versions")

    async def begin(self, cluster: Cluster) -> None:
        """Create the bucket, and enable versioning if the load is to run with versioning suspended.

        Writes before `begin_load` thus happen under another versioning state than the load's, unless versioning is off.

        Raises:
            HarnessError: A request fails, although there are no faults yet.
        """
        await self._have(cluster, "Enabled" if self._versioning == "suspended" else None)

    async def begin_load(self, cluster: Cluster) -> None:
        """Enable or suspend the bucket's versioning, if the scenario asks for either.

        Raises:
            HarnessError: A request fails, although there are no faults yet.
        """
        if self._versioning != "off":
            await self._have(cluster, self._versioning.title())
            self.is_versioned = self._versioning == "enabled"

    async def _have(self, cluster: Cluster, status: str | None) -> None:
        client, target = (
            Client(cluster, lambda: cluster.nodes[:1], timeout_s=BEGIN_S, retry_for_s=BEGIN_S),
            f"/{self._bucket}",
        )
        created = await client.must((200, 409), "PUT", target)
        if status is not None:
            await client.must(200, "PUT", f"{target}?versioning", versioning(status).encode())
        elif created.status == 409:  # attaching an origin has created it
            await client.must(200, "HEAD", target)

    # -- writes

    async def prepare(self, connection: Connection, write: Write, deadline_s: float) -> Write | Result:
        """Create a write's multipart upload and send its parts, without completing the upload.

        Returns:
            The write with its upload id and part ETags, or a failed `Result` if a request was refused. A write without
            parts is returned unchanged.
        """
        if not write.parts:
            return write
        note = ((NOTE, write.sent_id), ("content-type", content_type(write.sent_id)))
        response = await connection.request("POST", f"{_target(write.path)}?uploads", note, b"", deadline_s)
        upload = _text(response, "UploadId") if response.status == 200 else None
        if upload is None:
            return replace(refused(response), outcome="failed")
        parts, etags = cut(write.body, write.parts, write.write_id), {}
        for number, piece in parts.sent:
            target = f"{_target(write.path)}?partNumber={number}&uploadId={quote(upload)}"
            copied = _copied(write, piece)
            response = await connection.request("PUT", target, copied, b"" if copied else piece, deadline_s)
            if response.status != 200 or b"<Error>" in response.body:
                return replace(refused(response), outcome="failed")
            etags[number] = (_text(response, "ETag") if copied else None) or header(response, b"etag")
        if write.hold_s:
            await asyncio.sleep(write.hold_s)
        return replace(write, upload=upload, part_etags=tuple((number, etags[number]) for number in parts.named))

    async def write(self, connection: Connection, write: Write, deadline_s: float) -> Result:
        path, body = _target(write.path), write.body
        about = ((NOTE, write.sent_id), ("content-type", content_type(write.sent_id)))
        headers = (("amz-sdk-invocation-id", write.sent_id), *write.condition.headers())
        match write.kind:
            case "mark" | "delete":
                target = path + _of_version(write.version, "?")
                return _deleted(await connection.request("DELETE", target, headers, None, deadline_s), write.version)
            case "tag":
                document = tagging("by", write.write_id[-TAG_CHARACTERS:]).encode()
                target = f"{path}?tagging{_of_version(write.version)}"
                response = await connection.request("PUT", target, headers, document, deadline_s)
                if response.status == 405 and write.version is not None:
                    return Result("failed", 405)  # it is a delete marker
                return _written(response, None, deleted=None)
            case "copy":
                assert write.source is not None
                source = _target(write.source) + _of_version(write.source_version, "?")
                headers += (("x-amz-copy-source", source), ("x-amz-metadata-directive", "REPLACE"), *about)
                response = await connection.request("PUT", path, headers, b"", deadline_s)
                if response.status == 400 and write.source_version is not None and b"delete marker" in response.body:
                    return Result("failed", 400)
                return _written(response, _text(response, "ETag"), deleted=False, note=write.sent_id)
        if write.parts:
            document = completion(write.part_etags).encode()
            target = f"{path}?uploadId={quote(write.upload)}"
            headers += (("content-type", "application/xml"),)  # the type of the request's document, not of the object
            response = await connection.request("POST", target, headers, document, deadline_s)
            result = _written(response, _text(response, "ETag"), deleted=False, note=write.sent_id)
        else:
            response = await connection.request("PUT", path, (*headers, *about), body, deadline_s)
            result = _written(response, header(response, b"etag"), deleted=False, note=write.sent_id)
        self._sizes.learn(result.etag, len(body))
        return result

    # -- reads

    async def read(self, connection: Connection, read: Read) -> Result:
        if read.kind == "list":
            return await self._list(connection, read)
        if read.kind == "list_versions":
            return await self._list_versions(connection, read)
        target = _target(read.path) + _of_version(read.version, "?")
        headers = read_headers(read.condition, read.span)
        response = await connection.request("GET", target, headers, None, read.deadline_s)
        found = read_result(response, read.condition, read.span)
        if found is not None:
            if response.status not in (200, 206):
                return replace(found, version=_version(response))
            note = header(response, NOTE.encode()) or ""
            if wrong := other_type(response, note):
                return unexpected(response, wrong)
            return replace(found, version=_version(response), note=note)
        is_marker = header(response, b"x-amz-delete-marker") == "true"
        number = generation(response)
        match response.status:
            case 404 if number is not None:
                version = _version(response) if is_marker else None
                return Result("ok", 404, number, deleted=number > 0, version=version)
            case 405 if read.version is not None and is_marker:
                return Result("ok", 405, number, deleted=True, version=_version(response))
            case 404:
                return unexpected(response, "no x-amberio-generation")
        return refused(response)

    async def _list(self, connection: Connection, read: Read) -> Result:
        """List the paths and ETags of all objects under the read's prefix."""
        listed: list[tuple[str, str]] = []
        first = f"/{self._bucket}?list-type=2&max-keys={read.page}&prefix={quote(self._key(read.path))}"
        target = first
        while True:
            response = await connection.request("GET", target, (), None, read.deadline_s)
            page = _document(response)
            if page is None:
                return refused(response)
            for entry in page.iter(f"{_NAMESPACE}Contents"):
                path = f"{self._bucket}/{_of(entry, 'Key')}"
                if listed and path.encode() <= listed[-1][0].encode():
                    return unexpected(response, f"{path} is listed after {listed[-1][0]}")
                etag = bare(_of(entry, "ETag"))
                if wrong := self._sizes.fault(path, etag, int(_of(entry, "Size"))):
                    return unexpected(response, wrong)
                listed.append((path, etag or ""))
            if _of(page, "IsTruncated") != "true":
                return Result(outcome="ok", status=200, listed=listed)
            target = f"{first}&continuation-token={quote(_of(page, 'NextContinuationToken'), safe='')}"

    async def check_lists(self, connection: Connection, prefix: str, deadline_s: float) -> str:
        """Compare a listing with a delimiter, at two entries per page, with the plain listing of `prefix`.

        Returns:
            An error message if the keys and common prefixes are wrong, and otherwise "".
        """
        whole = await self._list(connection, Read("", 0, "list", prefix, "", deadline_s))
        keys = [self._key(path) for path, _ in whole.listed or ()]
        start = len(self._key(prefix))
        expected = sorted({key[: at + 1] if (at := key.find(DELIMITER, start)) >= 0 else key for key in keys})
        first = f"/{self._bucket}?list-type=2&max-keys=2&delimiter={DELIMITER}&prefix={quote(self._key(prefix))}"
        found: list[str] = []
        target = first
        while len(found) <= len(expected):
            page = _document(await connection.request("GET", target, (), None, deadline_s))
            if page is None:
                return ""  # no response: this is checked elsewhere
            found += [_of(entry, "Prefix") for entry in page.iter(f"{_NAMESPACE}CommonPrefixes")]
            found += [_of(entry, "Key") for entry in page.iter(f"{_NAMESPACE}Contents")]
            if _of(page, "IsTruncated") != "true":
                break
            target = f"{first}&continuation-token={quote(_of(page, 'NextContinuationToken'), safe='')}"
        return "" if sorted(found) == expected else f"by delimiter {DELIMITER}, {found} are listed, and not {expected}"

    async def _list_versions(self, connection: Connection, read: Read) -> Result:
        """List all versions and delete markers under the read's prefix."""
        versions: list[ListedVersion] = []
        first = target = f"/{self._bucket}?versions&max-keys={read.page}&prefix={quote(self._key(read.path))}"
        while True:
            response = await connection.request("GET", target, (), None, read.deadline_s)
            page = _document(response)
            if page is None:
                return refused(response)
            found = [_listed(entry, self._bucket) for entry in page if entry.tag in _ENTRIES]
            if wrong := _out_of_order(versions[-1:], found) or self._other_size(page, found):
                return unexpected(response, wrong)
            versions += found
            if _of(page, "IsTruncated") != "true":
                return Result(outcome="ok", status=200, versions=versions)
            key, version = _of(page, "NextKeyMarker"), _of(page, "NextVersionIdMarker")
            target = f"{first}&key-marker={quote(key, safe='')}&version-id-marker={quote(version, safe='')}"

    def _other_size(self, page: ElementTree.Element, found: Sequence[ListedVersion]) -> str:
        """Return an error message for the first wrong size on a page of versions, or "". Markers have no size."""
        sizes = [int(_of(entry, "Size") or 0) for entry in page if entry.tag in _ENTRIES]
        faults = (self._sizes.fault(each.path, each.etag, size) for each, size in zip(found, sizes, strict=True))
        return next(filter(None, faults), "")

    def _key(self, path: str) -> str:
        return path.removeprefix(f"{self._bucket}/")


def _listed(entry: ElementTree.Element, bucket: str) -> ListedVersion:
    return ListedVersion(
        path=f"{bucket}/{_of(entry, 'Key')}",
        version=_number(_of(entry, "VersionId")),
        is_latest=_of(entry, "IsLatest") == "true",
        deleted=entry.tag.endswith("DeleteMarker"),
        etag=bare(_of(entry, "ETag")),
    )


def _out_of_order(before: Sequence[ListedVersion], page: Sequence[ListedVersion]) -> str:
    """Return an error message if a page of versions is out of order or has duplicates, and otherwise "".

    `before` has the previous page's last entry. Less is checked across pages, since each shows a different moment.
    """
    for earlier, later in pairwise((*before, *page)):
        if later.path.encode() < earlier.path.encode():
            return f"{later.path} is listed after {earlier.path}"
    for last, first in zip(before[-1:], page, strict=False):
        if first.version != NULL_VERSION and (first.path, first.version) == (last.path, last.version):
            return f"{first.path}: version {first.version} is on two pages"
    for earlier, later in pairwise(page):
        has_ids = NULL_VERSION not in (earlier.version, later.version)
        if later.path == earlier.path and has_ids and later.version >= earlier.version:
            return f"{later.path}: version {later.version} is listed after {earlier.version}"
    seen: set[tuple[str, int]] = set()
    latest: set[str] = set()
    for each in page:
        if (each.path, each.version) in seen:
            return f"{each.path}: version {each.version} is listed twice"
        if each.is_latest and each.path in latest:
            return f"{each.path}: two versions are listed as the latest"
        seen.add((each.path, each.version))
        latest.update([each.path] if each.is_latest else [])
    return ""


def _copied(write: Write, piece: bytes) -> tuple[tuple[str, str], ...]:
    """Return the headers that copy a part from the write's source, or () if the part must be sent instead."""
    if not piece or not write.source_etag or write.source is None or (first := write.body.find(piece)) < 0:
        return ()
    return (
        ("x-amz-copy-source", _target(write.source)),
        ("x-amz-copy-source-range", f"bytes={first}-{first + len(piece) - 1}"),
        ("x-amz-copy-source-if-match", f'"{write.source_etag}"'),
    )


def _deleted(response: Response, version: Version | None) -> Result:
    """Interpret the response to a DELETE. If a version was named, it is unknown whether the object still exists."""
    if response.status != 204:
        return refused(response)
    number = generation(response)
    if number is None:
        return unexpected(response, "no x-amberio-generation")
    is_gone = None if version is not None else number > 0
    return Result("ok", 204, number, deleted=is_gone, version=_version(response))


def _written(response: Response, etag: str | None, *, deleted: bool | None, note: str | None = None) -> Result:
    if response.status != 200:
        return refused(response)
    number = generation(response)
    if number is None and header(response, b"transfer-encoding"):  # A response that began early lacks its headers.
        return Result("unknown", 200)
    if number is None:
        return unexpected(response, "no x-amberio-generation")
    return Result("ok", 200, number, bare(etag), deleted=deleted, note=note, version=_version(response))


def _version(response: Response) -> int | None:
    version = header(response, b"x-amz-version-id")
    return _number(version) if version else None


def _number(version: str) -> int:
    return NULL_VERSION if version == "null" else int(version)


def _of_version(version: Version | None, begin: str = "&") -> str:
    """Return the query parameter `versionId`, preceded by `begin`, or "" for the current version."""
    if version is None:
        return ""
    return f"{begin}versionId={'null' if version.id == NULL_VERSION else version.id}"


def _target(path: str) -> str:
    return f"/{quote(path)}"


def _document(response: Response) -> ElementTree.Element | None:
    return ElementTree.fromstring(response.body) if response.status == 200 else None


def _text(response: Response, name: str) -> str | None:
    found = _document(response)
    return None if found is None else _of(found, name) or None


def _of(element: ElementTree.Element, name: str) -> str:
    return element.findtext(f"{_NAMESPACE}{name}", "")


@dataclass(frozen=True)
class UploadParts:
    """The plan of a multipart upload.

    Attributes:
        sent: The number and bytes of each part, in sending order. A later part replaces one with the same number.
        named: The numbers of the parts that make up the object.
    """

    sent: tuple[tuple[int, bytes], ...]
    named: tuple[int, ...]


def cut(body: bytes, count: int, name: str) -> UploadParts:
    """Split a body into at most `count` parts of an upload, in random order and with gaps in their numbers.

    `name` seeds the random choices, so the result depends only on the arguments. Half of the uploads have a part that
    is first sent with other bytes, and half have an additional part that is not used.
    """
    rng = random.Random(f"{name}/parts")
    count = max(1, min(count, len(body)))
    size_bytes = -(-len(body) // count) or 1
    pieces = [body[at : at + size_bytes] for at in range(0, len(body), size_bytes)] or [b""]
    numbers: list[int] = []
    for _ in pieces:
        numbers.append((numbers[-1] if numbers else 0) + rng.randint(1, GAP_MAX))
    sent = list(zip(numbers, pieces, strict=True))
    rng.shuffle(sent)
    if rng.random() < 0.5:
        sent.insert(0, (rng.choice(numbers), b"replaced"))
    if rng.random() < 0.5:
        unused = [number for number in range(1, numbers[-1] + 2) if number not in numbers]
        sent.insert(rng.randint(0, len(sent)), (rng.choice(unused), b"left out"))
    return UploadParts(tuple(sent), tuple(numbers))
