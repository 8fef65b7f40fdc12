"""Operations that write, read or copy one object."""

from functools import lru_cache, partial
from typing import Final

import msgspec

from impl.access.auth import Payload, PayloadKind
from impl.access.authorizer import NEW_OBJECT
from impl.access.names import action_on
from impl.api.http import conditions
from impl.api.http.exchange import HeaderPairs, Response, note_object_read
from impl.api.s3 import cached, policy_parameters, versions
from impl.api.s3.call import S3Call, http_time, number_argument, once_written, refusal_of_condition, xml_response
from impl.api.s3.object import object_keys, state_headers
from impl.api.s3.object.object_keys import covering_encryption, encryption_headers, revealed
from impl.api.s3.wire import lock_headers, metadata, upload_checksums
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, Checksum, Declared, algorithm_named
from impl.api.s3.wire.names import CopySource, copy_source
from impl.api.s3.wire.requests import PARTS_MAX
from impl.api.s3.wire.responses import CopyObjectResult
from impl.base.errors import ObjectArchived
from impl.base.model import INLINE_BODY_BYTES_MAX, Attributes, Head, Stored, part_sizes
from impl.base.requester import note_copy_source, note_copy_target
from impl.base.s3_errors import (
    InvalidArgument,
    InvalidPartNumber,
    InvalidRange,
    InvalidRequest,
    MethodNotAllowed,
    NoSuchKey,
    NotImplementedByS3,
    PreconditionFailed,
)
from impl.node.interface import Written
from impl.protocol.operations import Condition
from impl.services.encryption.envelope import DataKey
from impl.services.encryption.streams import Content
from impl.services.objects.versions import as_first_written, id_of
from impl.services.rules.bucket import object_path

PUT_BYTES_MAX: Final = 5 * 1024**3
_OVERRIDES: Final = {
    "response-content-type": "Content-Type",
    "response-content-language": "Content-Language",
    "response-expires": "Expires",
    "response-cache-control": "Cache-Control",
    "response-content-disposition": "Content-Disposition",
    "response-content-encoding": "Content-Encoding",
}
_NOT_COPIED: Final = frozenset({"x-amz-storage-class", "x-amz-website-redirect-location"})
"""Headers that a copy takes from its own request, never from its source, even if it copies the metadata."""
ByteRange = tuple[int, int]
_UNSIGNED: Final = Payload(PayloadKind.UNSIGNED)


# -- writes


async def put(call: S3Call) -> Response:
    """Serve PutObject, which stores a body of up to 5 GiB. Its checksum is CRC64NVME unless the client sends one."""
    body = call.body(Algorithm.CRC64NVME)
    body.check_size(PUT_BYTES_MAX)
    attributes = metadata.of_request(call.headers, call.acl)
    condition = write_condition(call)
    call = await object_keys.for_write(call)
    stored = await store(call, body)
    checksum = metadata.of_checksum(body.checksum)
    attributes += checksum
    written = await write(call, stored, metadata.content_type(call.headers), attributes, condition)
    about = versions.headers_of_write(call.found, id_of(written), written.generation) + encryption_headers(
        call, call.data_key
    )
    about += state_headers.of_write(call, stored.size_bytes, attributes)
    return Response(200, (("ETag", f'"{written.etag}"'), *about, *checksum))


async def store(call: S3Call, body: CheckedBody) -> Stored:
    """Read a body to its end and store it for a later `write`. The result has the body's MD5 as its etag.

    A small body is returned inline, to become part of the head, and a larger one is stored as parts. In a versioned
    bucket, bodies are never inline, because each write would resend those of all versions in the head.
    """
    inline_bytes_max = 0 if call.found.is_versioned else INLINE_BODY_BYTES_MAX
    if body.announced_bytes <= inline_bytes_max and call.data_key is None:
        whole = await body.read_all(inline_bytes_max)
        if len(whole) == body.announced_bytes:
            return Stored(whole, (), len(whole), body.md5)
    admitted = await call.buckets.quotas.admit(call.found, call.path, body, call.may_repeat)
    store_here = partial(call.node.store, call.path, inline_bytes_max=inline_bytes_max)
    stored = await call.buckets.encryption.store(store_here, admitted, call.data_key)
    return msgspec.structs.replace(stored, etag=body.md5)


async def write(
    call: S3Call,
    stored: Stored,
    content_type: str,
    attributes: Attributes,
    condition: Condition,
    write_id: str | None = None,
) -> Written:
    """Commit a stored body as the call's object, which makes it visible to readers, and return the outcome.

    If `write_id` is None, the idempotency key is derived from the call and from the object that it would create.

    Raises:
        PreconditionFailed: The condition does not hold.
        NoSuchKey: The condition is If-Match, and there is no object.
        NoSuchBucket: The bucket was deleted meanwhile.
        QuotaExceeded: The object does not fit into the bucket's quota.
    """
    attributes += lock_headers.of_request(call.headers)
    if write_id is None:
        write_id = call.write_id(stored.etag, stored.size_bytes, content_type, attributes, condition)
    if call.data_key is not None:
        write_id = covering_encryption(call, write_id)
        stored, attributes = await object_keys.enveloped(call, call.data_key, stored, attributes)

    async def commit(condition: Condition) -> Written:
        await call.buckets.guard.require_same(call.found)
        return await call.writer.write(
            call.path,
            stored,
            condition=condition,
            write_id=write_id,
            content_type=content_type,
            attributes=attributes,
            versioned=call.found.is_versioned,
        )

    written = await call.buckets.quotas.commit(
        call.found, call.path, stored.size_bytes, condition, commit, lambda earlier: earlier.write_id == write_id
    )
    refuse(call.key, condition, written)
    await call.buckets.guard.revalidate(call.found, call.path, written, call.request.request_id)
    call.request.written = written
    return await as_first_written(call.node, call.path, written)


# -- reads


async def get(call: S3Call) -> Response:
    """Serve GetObject or HeadObject, with support for versions, conditions, ranges and part numbers."""
    try:
        return await _get(call)
    except ObjectArchived:
        if (cold := call.node.cold_tier) is not None:
            cold.archived.note(call.path, call.arguments.get("versionId", ""))
        raise


async def _get(call: S3Call) -> Response:
    if "partNumber" not in call.arguments:
        note_object_read(call.request)
    if call.found.origin is not None:  # before the lookup, so that a read that fails counts too
        call.backend.cache.traffic(call.bucket).count(reads=1)
    head = version = await requested_version(call)
    headers = call.headers
    about: HeaderPairs = (("ETag", f'"{head.etag}"'), ("Last-Modified", http_time(head.modified_ms)))
    about += versions.headers_of_head(call.found, head)
    if (key := await object_keys.of(call, head)) is not None:
        head, about = revealed(head, key), about + encryption_headers(call, key)
    if not is_modified(call, head):
        return Response(304, about)
    part, parts = _part(call, head)
    if part is not None and _has_range(call, head):
        raise InvalidRequest("Cannot specify both Range header and partNumber query parameter")
    span = part or requested_range(call, head)
    start, end = span or (0, head.size_bytes)
    content_headers = {"Content-Type": head.content_type, "Accept-Ranges": "bytes"}
    is_checksum_wanted = headers.get("x-amz-checksum-mode", "").upper() == "ENABLED" and span in (
        None,
        (0, head.size_bytes),
    )
    for name, value in metadata.header_pairs(head.attributes, is_checksum_wanted):
        if name != metadata.TAGGING_COUNT or _may_read_tags(call, head):
            content_headers[titled(name)] = value if call.request.is_grpc else metadata.http_value(name, value)
    content_headers |= overridden(call) | state_headers.of_read(call, head)
    if call.request.method == "HEAD" and (cold := call.node.cold_tier) is not None:
        content_headers.update(await cold.archived.state(call.path, call.arguments.get("versionId", ""), version))
    if parts:
        content_headers["x-amz-mp-parts-count"] = str(parts)
        content_headers.update(_checksum_of_part(call, head))
    if span is not None and start < end:  # no range can describe an empty part
        content_headers["Content-Range"] = f"bytes {start}-{end - 1}/{head.size_bytes}"
    return await _content(call, head, key, (*about, *content_headers.items()), span)


def is_modified(call: S3Call, head: Head) -> bool:
    """Evaluate a read's conditional headers. Return True to serve the object, and False to respond with 304.

    Raises:
        PreconditionFailed: If-Match or If-Unmodified-Since does not hold.
    """
    headers = call.headers
    verdict = conditions.evaluate_read(
        head,
        headers.get("if-match"),
        headers.get("if-none-match"),
        headers.get("if-modified-since"),
        headers.get("if-unmodified-since"),
    )
    if verdict == "failed":
        condition = "If-Match" if "if-match" in headers else "If-Unmodified-Since"
        raise PreconditionFailed(Condition=condition)
    return verdict != "not_modified"


def requested_range(call: S3Call, head: Head) -> ByteRange | None:
    """Return the half-open byte range that a read's Range header selects, or None for the whole object.

    Raises:
        InvalidRange: The range selects no byte of the object.
    """
    return _range(call.headers["range"], head) if _has_range(call, head) else None


def overridden(call: S3Call) -> dict[str, str]:
    """Return the response headers that a read sets through query arguments such as `response-content-type`."""
    return {
        _OVERRIDES[name]: metadata.header_text(value) for name, value in call.arguments.items() if name in _OVERRIDES
    }


async def requested_version(call: S3Call) -> Head:
    """Return the head of the version of the call's object that `versionId` names, or of its current version.

    Raises:
        NoSuchKey: The object does not exist, or its current version is a delete marker.
        NoSuchVersion: The named version does not exist.
        MethodNotAllowed: The named version is a delete marker.
    """
    version = versions.requested(call.arguments)
    return versions.named(call.found, call.key, await call.find(call.path, version), version)


async def _content(
    call: S3Call, head: Head, key: DataKey | None, about: HeaderPairs, span: ByteRange | None
) -> Response:
    start, end = span or (0, head.size_bytes)
    status = 200 if span is None or start == end else 206
    if call.request.method == "HEAD" or end == start:
        return Response(status, about, b"", end - start)
    if call.found.origin is not None:
        call.backend.cache.traffic(call.bucket).count(size_bytes=end - start)
    if head.body is not None and key is None:
        return Response(status, about, head.body[start:end], end - start)
    body = await Content(call.node, call.path, head, key).for_response(start, end)
    return Response(status, about, body, end - start)


# -- copies


async def source_of(call: S3Call) -> tuple[CopySource, Content]:
    """Look up the object that x-amz-copy-source names, and return its parsed name and its content.

    Raises:
        NoSuchKey, NoSuchVersion: The source does not exist.
        InvalidRequest: The named version is a delete marker.
        PreconditionFailed: An x-amz-copy-source-if-* condition does not hold.
    """
    source = copy_source(call.headers["x-amz-copy-source"])
    if call.source is not None and call.source.bucket.is_shared:
        content = await cached.content_of(call, call.source.bucket, source.key, source.version_id)
        _check_source(call, content.head)
        return source, content
    version = None if source.version_id is None else versions.read(source.version_id)
    path = object_path(source.bucket, source.key)
    note_copy_source(path)
    try:
        found = await call.find(path, version)
        head = versions.named(call.found, source.key, found, version)
    except MethodNotAllowed:
        raise InvalidRequest(
            "The source of a copy request may not specifically refer to a delete marker by version id."
        ) from None
    _check_source(call, head)
    key = await object_keys.of(call, head, source_path=path)
    return source, Content(call.node, path, revealed(head, key), key)


def _check_source(call: S3Call, head: Head) -> None:
    prefix = "x-amz-copy-source-if-"
    values = [call.headers.get(prefix + name) for name in ("match", "none-match", "modified-since", "unmodified-since")]
    if conditions.evaluate_read(head, *values) != "serve":
        raise PreconditionFailed(Condition=next(name for name in call.headers if name.startswith(prefix)))


async def copy(call: S3Call) -> Response:
    """Serve CopyObject. Raise InvalidRequest for a source above 5 GiB, or a copy onto itself that changes nothing."""
    directive = _directive(call)
    condition = write_condition(call)
    source, content = await source_of(call)
    head, call = content.head, await object_keys.for_write(call, content)
    is_itself = content.path == call.path and source.version_id is None
    is_plain = content.key is None and call.data_key is None
    if is_itself and is_plain and directive == "COPY" and not call.headers.keys() & _NOT_COPIED:
        raise InvalidRequest(
            "This copy request is illegal because it is trying to copy an object to itself without changing the "
            "object's metadata, storage class, website redirect location or encryption attributes."
        )
    if head.size_bytes > PUT_BYTES_MAX:
        raise InvalidRequest(
            f"The specified copy source is larger than the maximum allowable size for a copy source: {PUT_BYTES_MAX}"
        )
    content_type, attributes = metadata_of_copy(call, source, head)
    stored, checksum = await _stored_copy(call, content)
    attributes = (*attributes, *metadata.of_checksum(checksum))
    if not is_itself:
        note_copy_target(call.path)
    # recognise a retry by the request, not by its result: the source may have changed between two attempts
    requested = metadata.of_request(call.headers, call.acl), metadata.content_type(call.headers), directive
    write_id = call.write_id(source, *requested, metadata.takes_tags(call.headers), condition)
    written = await write(call, stored, content_type, attributes, condition, write_id)
    with once_written("copied, but the copy cannot be read"):
        copy = (await call.find(call.path, id_of(written))).version
    if written.outcome == "replayed":  # the source may have changed since: report the copy as it was made
        is_there = copy is not None and copy.etag == written.etag
        checksum = None
        if copy is not None and is_there:
            checksum = metadata.checksum_in(revealed(copy, await object_keys.of(call, copy)).attributes)
    is_source_known = written.outcome != "replayed" or source.version_id is not None
    about = versions.headers_of_source(head) if is_source_known else ()
    about += versions.headers_of_write(call.found, id_of(written), written.generation)
    about += encryption_headers(call, call.data_key) + state_headers.of_write(call, stored.size_bytes, attributes)
    return xml_response(
        CopyObjectResult(written.updated_at_ms, written.etag or "", checksum.type if checksum else None, checksum),
        about,
    )


def metadata_of_copy(call: S3Call, source: CopySource, head: Head) -> tuple[str, Attributes]:
    """Return the content type and the attributes, except the checksum, for a copy of the object `head`.

    The request's directives decide whether metadata and tags come from the source or from the request.

    Raises:
        AccessDenied: The source's tags are to be copied, and the requester may not read or set them.
    """
    if _directive(call) == "REPLACE":
        attributes, content_type = metadata.of_request(call.headers, call.acl), metadata.content_type(call.headers)
    else:
        own = {name: call.headers[name] for name in _NOT_COPIED if name in call.headers}
        kept = metadata.without_checksum(head.attributes)
        attributes = (*(pair for pair in kept if pair[0] not in _NOT_COPIED), *metadata.of_request(own))
        content_type = head.content_type
        attributes = (*attributes, *metadata.of_acl(call.acl))
    tags = metadata.tags_of_copy(call.headers, head.attributes)
    if tags and metadata.takes_tags(call.headers):
        check_may_copy_tags(call, source, head.attributes)
    return content_type, metadata.with_tags(attributes, tags)


def _directive(call: S3Call) -> str:
    directive = call.headers.get("x-amz-metadata-directive", "COPY").upper()
    if directive not in ("COPY", "REPLACE"):
        raise InvalidArgument("Unknown metadata directive.", ArgumentName="x-amz-metadata-directive")
    return directive


async def _stored_copy(call: S3Call, source: Content) -> tuple[Stored, Checksum | None]:
    """Store the source's body for the copy, and return the stored body and its checksum.

    The source's parts are reused if both objects are in the same slot. With an origin, parts are never reused: they may
    have been evicted, and the copy has no record of where they were shipped. Encrypted bodies are always stored again,
    because no two objects share a data key. A source without a checksum was written by the native API, or imported, and
    its copy gets one.
    """
    head, etag = source.head, source.head.etag or ""
    checksum = metadata.checksum_in(head.attributes)
    algorithm = checksum.algorithm if checksum is not None else Algorithm.CRC64NVME
    if (named := call.headers.get("x-amz-checksum-algorithm")) is not None:
        algorithm = algorithm_named("x-amz-checksum-algorithm", named)
    is_plain = source.key is None and call.data_key is None
    is_whole = is_plain and "-" not in etag and checksum is not None and algorithm is checksum.algorithm
    rides = head.size_bytes == 0 or (head.body is not None and not call.found.is_versioned)
    if is_whole and rides:
        return Stored(head.body or b"", (), head.size_bytes, etag), checksum
    is_same_slot = call.node.locate(source.path)[0] == call.node.locate(call.path)[0]
    if is_whole and head.parts and is_same_slot and call.node.lag() is None and not head.origin:
        return Stored(None, head.parts, head.size_bytes, etag), checksum
    body = reading(source, (0, head.size_bytes), algorithm)
    return await store(call, body), body.checksum


def reading(content: Content, span: ByteRange, algorithm: Algorithm | None) -> CheckedBody:
    """Return a half-open byte range of an existing object as a body that can be stored elsewhere.

    The checksum `algorithm`, if given, is computed while the body is read.
    """
    return CheckedBody(ObjectBody(content, span), _UNSIGNED, {}, Declared(), algorithm)


class ObjectBody:
    """A reader for a byte range of a stored object, with the interface of a request body."""

    def __init__(self, content: Content, span: ByteRange) -> None:
        self.size_bytes: int | None = span[1] - span[0]
        self._pieces = content.pieces(*span)

    async def read(self) -> bytes:
        async for piece in self._pieces:
            if piece:
                return bytes(piece)
        return b""


def _may_read_tags(call: S3Call, head: Head) -> bool:
    assert call.authorizer is not None
    version_id, stored = call.arguments.get("versionId"), metadata.for_access(head.attributes)
    action = action_on("s3:GetObjectTagging", version_id)
    return call.authorizer.may_all or bool(call.authorizer.decide(action, call.key, version_id, stored=stored))


def check_may_copy_tags(call: S3Call, source: CopySource, attributes: Attributes) -> None:
    """Raise AccessDenied unless the requester may read the source's tags and set them on the copy.

    `attributes` are those of the source.
    """
    assert call.authorizer is not None and call.source is not None
    action = action_on("s3:GetObjectTagging", source.version_id)
    call.source.require(action, source.key, source.version_id, stored=metadata.for_access(attributes))
    call.authorizer.add_parameters(policy_parameters.of_object_tags(metadata.tags_of(attributes)))
    for action in ("s3:PutObject", "s3:PutObjectTagging"):
        call.authorizer.require(action, call.key, stored=NEW_OBJECT)


def write_condition(call: S3Call) -> Condition:
    """Return the precondition in a write's If-Match or If-None-Match header, or NO_CONDITION if it has neither.

    Raises:
        InvalidArgument: Both headers are given, or If-Match is neither `*` nor a single strong etag.
        NotImplementedByS3: If-None-Match is not `*`, which S3 does not support either.
    """
    if_none_match = call.headers.get("if-none-match")
    if if_none_match is not None and if_none_match.strip() != "*":
        raise NotImplementedByS3(Header="If-None-Match", additionalMessage="Only * is understood on a write.")
    return conditions.write_condition(call.headers.get("if-match"), if_none_match, None)


def refuse(key: str, condition: Condition, written: Written) -> None:
    """Raise the S3 error for a write whose precondition did not hold. Do nothing for any other outcome.

    The error is NoSuchKey if If-Match found no object, and PreconditionFailed otherwise.
    """
    if written.outcome != "refused":
        return
    if condition.kind in ("etag_is", "exists") and (written.deleted or written.generation == 0):
        raise NoSuchKey(Key=key)
    raise PreconditionFailed(Condition=refusal_of_condition(condition))


def _has_range(call: S3Call, head: Head) -> bool:
    return "range" in call.headers and conditions.range_applies(head, call.headers.get("if-range"))


def _range(header: str, head: Head) -> ByteRange | None:
    span = conditions.byte_range(header, head.size_bytes)
    if span == "unsatisfiable":
        raise InvalidRange(
            headers=(("content-range", f"bytes */{head.size_bytes}"),),
            RangeRequested=header[:100],
            ActualObjectSize=head.size_bytes,
        )
    return span


def _part(call: S3Call, head: Head) -> tuple[ByteRange | None, int]:
    """Return the byte range that `partNumber` selects, or None, and the number of the object's parts.

    The number is 0 if no part is requested, or if the object was not uploaded in parts.
    """
    if "partNumber" not in call.arguments:
        return None, 0
    number = number_argument(call, "partNumber", 1, PARTS_MAX)
    sizes = part_sizes(head.attributes)
    if number > max(len(sizes), 1):
        raise InvalidPartNumber(PartNumberRequested=number, ActualPartCount=max(len(sizes), 1))
    if not sizes:
        return ((0, head.size_bytes) if head.size_bytes else None), 0
    start = sum(sizes[: number - 1])
    end = start + sizes[number - 1]
    return (start, end), len(sizes)


def _checksum_of_part(call: S3Call, head: Head) -> HeaderPairs:
    if call.headers.get("x-amz-checksum-mode", "").upper() != "ENABLED":
        return ()
    return metadata.of_checksum(upload_checksums.parts_in(head.attributes).get(int(call.arguments["partNumber"])))


@lru_cache(maxsize=1024)
def titled(name: str) -> str:
    """Return a header name in its usual capitalization, such as `Content-Encoding`. `x-amz-*` names are unchanged."""
    return name if name.startswith("x-amz-") else "ETag" if name == "etag" else name.title()
