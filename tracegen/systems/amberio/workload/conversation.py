"""Checks that histories cannot express: a few exchanges with two nodes after the load, when all faults are healed.

Each exchange has exactly one correct outcome. If a request is not answered, the checks end: liveness is tested
elsewhere.
"""

import asyncio
import hashlib
import random
import re
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from checker.history.amberio.operations import ObjectOperation
from tracegen.core.cluster import Connection, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.scripting import completion, tagging, versioning
from tracegen.systems.amberio.workload.bucket_settings import lost_setting
from tracegen.systems.amberio.workload.client import Shared
from tracegen.systems.amberio.workload.exchange import bare, header
from tracegen.systems.amberio.workload.native import BLOBS
from tracegen.systems.amberio.workload.uploads_model import UploadsModel
from tracegen.systems.amberio.workload.versions_model import VersionsModel

CLIENT: Final = "final-talk-"
RACES: Final = 3
"""How often a bucket is deleted during a concurrent write."""
REPEATING: Final = (b"again" * 20, b"again" * 20, b"last" * 20)
"""The parts of an object in which one occurs twice."""


class _NoResponse(Exception):
    """The node is overloaded or unavailable."""


class _Written(msgspec.Struct):
    generation: int
    etag: str | None
    version: str
    blob_id: str


class _Reused(NamedTuple):
    method: str
    query: str = ""
    body: bytes | None = None
    content_type: str = "text/plain"


_PUT: Final = _Reused("PUT", body=b"one")
_DELETE: Final = _Reused("DELETE")
_MARK: Final = _Reused("DELETE", "?versioned=true")
_REUSED: Final = (
    (_PUT, (_PUT._replace(body=b"two"), _PUT._replace(content_type="text/html"), _DELETE, _MARK)),
    (_DELETE, (_PUT, _Reused("DELETE", "?version=1"))),
    (_MARK, (_PUT, _DELETE)),
)
"""Writes of one path, each with others that must not be mistaken for its retry."""


async def talk(shared: Shared) -> list[str]:
    """One line for each wrong response."""
    nodes = shared.cluster.nodes
    one, other = (shared.cluster.connection(node) for node in (nodes[0], nodes[-1]))
    exchanges = _in_s3(shared, one, other) if shared.workload.api == "s3" else _natively(shared, one, other)
    wrong = []
    try:
        async for line in exchanges:
            wrong.append(line)
    except (_NoResponse, NotSent, Lost):
        pass
    except msgspec.DecodeError as error:
        wrong.append(f"a write got an invalid response: {error}")
    finally:
        one.close()
        other.close()
    return wrong


async def _ask(
    shared: Shared,
    connection: Connection,
    method: str,
    target: str,
    headers: Sequence[tuple[str, str]] = (),
    body: bytes | None = None,
) -> Response:
    response = await connection.request(method, target, headers, body, shared.workload.deadline_s)
    if response.status in (429, 500, 503, 507):
        raise _NoResponse
    return response


# -- the native API


async def _natively(shared: Shared, one: Connection, other: Connection) -> AsyncIterator[str]:
    """Write two versions concurrently: each writer must get its own version's id, and both must keep their content."""
    path = f"{shared.prefix}talk"
    nodes = shared.cluster.nodes
    made = await asyncio.gather(
        _put_version(shared, one, nodes[0], path, b"one"), _put_version(shared, other, nodes[-1], path, b"other")
    )
    for written, body in zip(made, (b"one", b"other"), strict=True):
        if int(written.version) != written.generation:
            yield f"the write that made version {written.version} of {path} was told generation {written.generation}"
        target = f"/_/api/v1/blobs/{quote(path)}?version={written.version}"
        found = await _ask(shared, one, "GET", target)
        blob_id = header(found, b"x-amberio-blob-id")
        if (found.body, blob_id) != (body, written.blob_id):
            yield (
                f"version {written.version} of {path} is {found.body!r} with blob id {blob_id}, "
                f"not {body!r} with {written.blob_id}"
            )


async def _reuse_write_ids(shared: Shared, one: Connection, other: Connection) -> AsyncIterator[str]:
    """A retry gets the first response again; any other write under the same id is refused.

    This is part of runs with S3 clients: in the others, every traced write must be in the history.
    """
    target = f"/_/api/v1/blobs/talk-{shared.seed}"

    async def send(connection: Connection, write: _Reused, write_id: int) -> Response:
        headers = (("x-amberio-write-id", f"s{shared.seed}-reused-{write_id}"), ("content-type", write.content_type))
        return await _ask(shared, connection, write.method, target + write.query, headers, write.body)

    for write_id, (write, impostors) in enumerate(_REUSED):
        first, again = await send(one, write, write_id), await send(other, write, write_id)
        if first.status >= 300 or again.status >= 300 or _substance(first) != _substance(again):
            yield f"{write} was answered with {first.body[:200]!r}, and its retry with {again.body[:200]!r}"
        if _substance(first)[-2:] != [write.body and len(write.body), write == _MARK or None]:
            yield f"{write} was answered with a wrong size or kind: {first.body[:200]!r}"
        for impostor in impostors:
            if (status := (await send(other, impostor, write_id)).status) != 409:
                yield f"{impostor} under the write id of {write} was answered with {status}, not 409"


def _substance(response: Response) -> list[object]:
    fields = msgspec.json.decode(response.body, type=dict[str, object])
    return [fields.get(name) for name in ("generation", "etag", "version", "size_bytes", "delete_marker")]


async def _put_version(shared: Shared, connection: Connection, node: str, path: str, body: bytes) -> _Written:
    clock = shared.recorder.clock.now_us
    client, begun_us = CLIENT + body.decode(), clock()
    write_id = f"s{shared.seed}-{client}-1"
    sha256 = hashlib.sha256(body).hexdigest()
    response, written = None, None
    try:
        target = f"/_/api/v1/blobs/{quote(path)}?versioned=true"
        response = await _ask(shared, connection, "PUT", target, (("x-amberio-write-id", write_id),), body)
        if response.status == 201:
            written = msgspec.json.decode(response.body, type=_Written)
            return written
        raise _NoResponse
    finally:
        shared.recorder.record(
            ObjectOperation(
                client=client,
                op=1,
                kind="put",
                path=path,
                node=node,
                invoke_us=begun_us,
                return_us=None if written is None else clock(),
                outcome="unknown" if written is None else "ok",
                status=None if response is None else response.status,
                write_id=write_id,
                generation=None if written is None else written.generation,
                etag=None if written is None or written.etag is None else bare(written.etag),
                deleted=None if written is None else False,
                size_bytes=len(body),
                sha256=sha256,
                version=None if written is None else int(written.version),
                versioned=True,
            )
        )


# -- S3


async def _in_s3(shared: Shared, one: Connection, other: Connection) -> AsyncIterator[str]:
    bucket = f"/{shared.prefix.partition('/')[0]}-talk"
    await _ask(shared, one, "PUT", bucket, (), b"")
    await _ask(shared, one, "PUT", f"{bucket}?versioning", (), versioning("Enabled").encode())
    exchanges = (
        _delete_several(shared, one, bucket),
        _complete_again(shared, one, other, bucket),
        _copy_again(shared, one, other, bucket),
        _write_the_null_version_again(shared, one, bucket),
        _list_on_after_a_deleted_key(shared, one, bucket),
        _tag_beside_a_write(shared, one, other, bucket),
        _delete_a_bucket_of_markers(shared, one, f"{bucket}-markers"),
        _delete_over_native_versions(shared, one, f"{bucket}-late"),
        _reuse_write_ids(shared, one, other),
    )
    for exchange in exchanges:
        async for line in exchange:
            yield line
    for number in range(RACES):
        async for line in _delete_a_bucket(shared, one, other, f"{bucket}-{number}"):
            yield line
    if wrong := await _change_settings(shared, one, other, bucket):
        yield wrong
    if wrong := await _use_uploads(shared, one, f"{bucket}-uploads"):
        yield wrong
    if wrong := await _use_versions(shared, one, f"{bucket}-versions"):
        yield wrong
    async for line in _delete_beside_a_write(shared, one, other, f"{bucket}-uploads/replaced"):
        yield line


async def _change_settings(shared: Shared, one: Connection, other: Connection, bucket: str) -> str:
    async def ask(connection: Connection, method: str, target: str, body: bytes | None) -> Response:
        return await _ask(shared, connection, method, target, (), body)

    rng = random.Random(f"{shared.seed}/talk/settings")
    return await lost_setting(bucket, partial(ask, one), partial(ask, other), rng)


async def _use_uploads(shared: Shared, one: Connection, bucket: str) -> str:
    async def ask(method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None) -> Response:
        if method == "GET" and "?" not in target:  # the model repeats it itself
            return await one.request(method, target, headers, body, shared.workload.deadline_s)
        return await _ask(shared, one, method, target, headers, body)

    await _ask(shared, one, "PUT", bucket, (), b"")
    rng = random.Random(f"{shared.seed}/talk/uploads")
    busy, idle = (UploadsModel(ask, f"{bucket}/{key}", rng) for key in ("object", "idle"))
    if shared.cluster.archive is None:
        return await busy.first_difference()
    # the idle object shares no part with an upload, and has time to be evicted
    return await idle.write(REPEATING) or await busy.first_difference() or await idle.check_content()


async def _use_versions(shared: Shared, one: Connection, bucket: str) -> str:
    await _ask(shared, one, "PUT", bucket, (), b"")
    await _ask(shared, one, "PUT", f"{bucket}?versioning", (), versioning("Enabled").encode())
    rng = random.Random(f"{shared.seed}/talk/versions")
    return await VersionsModel(partial(_ask, shared, one), bucket, rng).first_difference()


async def _delete_several(shared: Shared, one: Connection, bucket: str) -> AsyncIterator[str]:
    """Delete two versions of an object in one request: both must be gone afterwards."""
    puts = [await _ask(shared, one, "PUT", f"{bucket}/several", (), body) for body in (b"one", b"other")]
    versions = [header(response, b"x-amz-version-id") for response in puts]
    members = "".join(f"<Object><Key>several</Key><VersionId>{each}</VersionId></Object>" for each in versions)
    headers = (("amz-sdk-invocation-id", f"talk-{shared.seed}"),)
    response = await _ask(shared, one, "POST", f"{bucket}?delete", headers, f"<Delete>{members}</Delete>".encode())
    if response.status != 200 or b"<Error>" in response.body:
        yield f"two versions cannot be deleted at once: {response.status} {response.body[:200]!r}"
        return
    for version in versions:
        found = await _ask(shared, one, "GET", f"{bucket}/several?versionId={version}")
        if found.status == 200:
            yield f"version {version} was reported deleted, but is still there"


async def _complete_again(shared: Shared, one: Connection, other: Connection, bucket: str) -> AsyncIterator[str]:
    """Completing an upload again must return the first response, even if the object has been replaced since."""
    begun = await _ask(shared, one, "POST", f"{bucket}/upload?uploads", (), b"")
    upload = begun.body.partition(b"<UploadId>")[2].partition(b"</UploadId>")[0].decode()
    target = f"{bucket}/upload?uploadId={quote(upload)}"
    part = await _ask(shared, one, "PUT", f"{target}&partNumber=1", (), b"part")
    document = completion([(1, header(part, b"etag"))])
    first = await _ask(shared, one, "POST", target, (), document.encode())
    await _ask(shared, other, "PUT", f"{bucket}/upload", (), b"newer")
    again = await _ask(shared, other, "POST", target, (), document.encode())
    if (again.status, _etag(again)) != (first.status, _etag(first)):
        yield f"an upload that was completed with {first.status} {_etag(first)} is {again.status} {_etag(again)} now"


async def _copy_again(shared: Shared, one: Connection, other: Connection, bucket: str) -> AsyncIterator[str]:
    """The retry of a copy changes nothing, even if its source has been replaced since."""
    headers = (("x-amz-copy-source", f"{bucket}/source"), ("amz-sdk-invocation-id", f"copy-{shared.seed}"))
    for connection, body in ((one, b"first"), (other, b"second")):
        await _ask(shared, connection, "PUT", f"{bucket}/source", (), body)
        await _ask(shared, connection, "PUT", f"{bucket}/copy", headers, b"")
    if (found := await _ask(shared, one, "GET", f"{bucket}/copy")).body != b"first":
        yield f"a copy that was sent again has the content {found.body[:200]!r}"


async def _write_the_null_version_again(shared: Shared, one: Connection, bucket: str) -> AsyncIterator[str]:
    """A write without versioning must replace the null version, and become the current version."""
    for status, body in (("Suspended", b"null"), ("Enabled", b"named"), ("Suspended", b"newest")):
        await _ask(shared, one, "PUT", f"{bucket}?versioning", (), versioning(status).encode())
        await _ask(shared, one, "PUT", f"{bucket}/null", (), body)
    found = await _ask(shared, one, "GET", f"{bucket}/null")
    if found.body != b"newest":
        yield f"{found.body!r} is current, though the null version was written last"


async def _list_on_after_a_deleted_key(shared: Shared, one: Connection, bucket: str) -> AsyncIterator[str]:
    """A list that continues after a key that is gone has the next key, even if that begins with the other."""
    await _ask(shared, one, "PUT", f"{bucket}/gone/next", (), b"next")
    for query in ("versions&key-marker=gone&version-id-marker=999999", "list-type=2&start-after=gone", "marker=gone"):
        listed = await _ask(shared, one, "GET", f"{bucket}?{query}&prefix=gone")
        keys = re.findall(rb"<Key>(.*?)</Key>", listed.body)
        if keys != [b"gone/next"]:
            yield f"the list with {query} is {listed.status} with the keys {keys}, not only gone/next"


async def _delete_over_native_versions(shared: Shared, one: Connection, bucket: str) -> AsyncIterator[str]:
    """Without versioning, a delete leaves nothing; but it hides versions that are older than the bucket by a marker."""
    await _ask(shared, one, "PUT", f"{BLOBS}{bucket}/versioned?versioned=true", (), b"kept")
    await _ask(shared, one, "PUT", bucket, (), b"")
    for key in ("plain", "versioned"):
        await _ask(shared, one, "PUT", f"{bucket}/{key}", (), b"null")
        await _ask(shared, one, "DELETE", f"{bucket}/{key}")
    listed = await _ask(shared, one, "GET", f"{bucket}?versions")
    left = re.findall(rb"<(Version|DeleteMarker)><Key>(.*?)</Key>", listed.body)
    if left != [(b"DeleteMarker", b"versioned"), (b"Version", b"versioned")]:
        yield f"deletes without versioning have left {left}"


async def _tag_beside_a_write(shared: Shared, one: Connection, other: Connection, bucket: str) -> AsyncIterator[str]:
    """Tag an object while it gets the same bytes with other metadata: in either order, the new metadata stays."""
    target, tags = f"{bucket}/null", tagging("by", "other").encode()
    await asyncio.gather(
        _ask(shared, one, "PUT", target, (("x-amz-meta-age", "new"),), b"newest"),
        _ask(shared, other, "PUT", f"{target}?tagging", (), tags),
    )
    if header(await _ask(shared, one, "GET", target), b"x-amz-meta-age") != "new":
        yield f"tagging {target} has undone the metadata of a concurrent write"


async def _delete_beside_a_write(shared: Shared, one: Connection, other: Connection, target: str) -> AsyncIterator[str]:
    """Delete an object if it has its size, while a longer one replaces it: in either order, the new one stays."""
    await _ask(shared, one, "PUT", target, (), b"old")
    put, _ = await asyncio.gather(
        _ask(shared, one, "PUT", target, (), b"longer"),
        _ask(shared, other, "DELETE", target, (("x-amz-if-match-size", "3"),)),
    )
    if put.status == 200 and (await _ask(shared, one, "GET", target)).body != b"longer":
        yield f"a delete of {target} has removed an object that did not meet its condition"


async def _delete_a_bucket_of_markers(shared: Shared, one: Connection, bucket: str) -> AsyncIterator[str]:
    """A bucket is not empty while it has versions below delete markers."""
    await _ask(shared, one, "PUT", bucket, (), b"")
    await _ask(shared, one, "PUT", f"{bucket}?versioning", (), versioning("Enabled").encode())
    await _ask(shared, one, "PUT", f"{bucket}/key", (), b"kept")
    await _ask(shared, one, "DELETE", f"{bucket}/key")
    deleted = await _ask(shared, one, "DELETE", bucket)
    if deleted.status != 409:
        yield f"{bucket} has a version below a delete marker, and its deletion is answered with {deleted.status}"


async def _delete_a_bucket(shared: Shared, one: Connection, other: Connection, bucket: str) -> AsyncIterator[str]:
    """Delete a bucket during a concurrent write: if the write is acknowledged, its object must be there."""
    await _ask(shared, one, "PUT", bucket, (), b"")
    put, deleted = await asyncio.gather(
        _ask(shared, one, "PUT", f"{bucket}/late", (), b"late"), _ask(shared, other, "DELETE", bucket)
    )
    if put.status == 200:
        found = await _ask(shared, one, "GET", f"{bucket}/late")
        if found.status != 200:
            yield f"{bucket}/late was written while the bucket was deleted ({deleted.status}), and is {found.status}"


def _etag(response: Response) -> str:
    return response.body.partition(b"<ETag>")[2].partition(b"</ETag>")[0].decode()
