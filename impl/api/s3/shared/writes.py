"""The operations that write or copy bytes to the origin. Conditions are passed on, and decided there."""

from contextlib import AbstractContextManager, closing, nullcontext, suppress
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from impl.access.condition_keys import REQUESTED_TAG
from impl.access.names import action_on
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import cached, versions
from impl.api.s3.cached import shared_bucket
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.object import multipart, objects, posts
from impl.api.s3.shared.bodies import OutgoingBody
from impl.api.s3.shared.forwarding import as_text, headers_of, passed_on, query_of, response_headers
from impl.api.s3.wire import metadata, sse
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, Checksum, algorithm_named, multipart_etag
from impl.api.s3.wire.names import CopySource, copy_source
from impl.api.s3.wire.requests import CompleteMultipartUpload
from impl.api.s3.wire.responses import CopyObjectResult, CopyPartResult
from impl.base.errors import AmberioError, NegativeResponse, OriginUnusable
from impl.base.model import Head
from impl.base.s3_errors import InvalidRequest
from impl.base.summary import CHECKSUM_START
from impl.origin.cache.calls.common import Key
from impl.origin.cache.pages.written import WrittenBody
from impl.origin.definition.origin import Origin, StoredKey
from impl.origin.remote.client.requests import OriginRequest, text_of
from impl.origin.remote.client.responses import OriginResponse
from impl.origin.remote.validation import CONTENT_TYPE_DEFAULT
from impl.origin.shared.bucket import SharedBucket
from impl.protocol.lineage import is_md5
from impl.services.encryption.streams import Content
from impl.services.objects.spool import spooled

_SOURCE: Final = "x-amz-copy-source"
_ALGORITHM: Final = "x-amz-checksum-algorithm"
_OF_COPIES: Final = (_SOURCE, "x-amz-metadata-directive", "x-amz-tagging", _ALGORITHM)


async def put(call: S3Call) -> Response:
    """Serve PutObject in a shared bucket by streaming the body to the origin, which evaluates any condition."""
    body = call.body()
    body.check_size(objects.PUT_BYTES_MAX)
    response = await _put(call, headers_of(call), body)
    return Response(200, response_headers(call, response.headers))


async def post(call: S3Call) -> Response:
    """Serve PostObject in a shared bucket by sending the form's file to the origin as a PUT."""
    headers = {name: value for name, value in headers_of(call).items() if name != _ALGORITHM}
    response = await _put(call, headers, call.body())
    about = tuple(pair for pair in response_headers(call, response.headers) if pair[0].startswith("x-amz-"))
    return posts.response(call, response.etag, about)


async def upload_part(call: S3Call) -> Response:
    """Serve UploadPart in a shared bucket by streaming the part to the origin."""
    body = call.body()
    body.check_size(objects.PUT_BYTES_MAX)
    return Response(200, response_headers(call, (await _put_part(call, headers_of(call), body)).headers))


async def complete(call: S3Call) -> Response:
    """Serve CompleteMultipartUpload in a shared bucket by forwarding it to the origin.

    The checksum headers describe the object rather than the request's body, so they are forwarded unchecked.
    """
    shared, document = shared_bucket(call), await call.document(is_described=False)
    checksums = as_text(pair for pair in call.headers.items() if pair[0].startswith(CHECKSUM_START))
    request = OriginRequest("POST", call.key, query_of(call), headers_of(call) | checksums, document)
    response = await shared.change(request)
    etag, written = text_of("ETag", response.document).strip('"'), call.backend.cache.written
    if parts := await _confirmed_parts(call, document, etag):
        await written.complete(_key_of(call), request.query["uploadId"], parts, etag)
    else:
        written.discard(_key_of(call), request.query["uploadId"])
    return await passed_on(call, response)


async def abort(call: S3Call) -> Response:
    """Serve AbortMultipartUpload in a shared bucket by forwarding it to the origin, and free its cached parts."""
    request = OriginRequest("DELETE", call.key, query_of(call), headers_of(call))
    response, _ = await shared_bucket(call).call(request)
    call.backend.cache.written.discard(_key_of(call), request.query["uploadId"])
    return await passed_on(call, response)


async def copy(call: S3Call) -> Response:
    """Serve CopyObject into a shared bucket.

    The origin makes the copy itself if the source is in a shared bucket with the same endpoint and credentials.
    Otherwise this node reads the source and uploads it.
    """
    shared, headers = shared_bucket(call), headers_of(call)
    if (source := _source_at_origin(call)) is not None:
        headers |= {_SOURCE: _named(*source)} | await _permitted_tags(call, *source)
        copied = Key(source[0].name, source[0].origin.id, source[1].key)
        return await passed_on(call, await shared.change(OriginRequest("PUT", call.key, {}, headers), copied))
    named, content = await _source_to_upload(call)
    content_type, attributes = objects.metadata_of_copy(call, named, content.head)
    headers = {name: value for name, value in _without_source(headers).items() if not name.startswith(cached.COPIED)}
    headers |= as_text(pair for pair in attributes if pair[0].startswith((*cached.COPIED, "x-amz-tagging")))
    algorithm = algorithm_named(_ALGORITHM, call.headers[_ALGORITHM]) if _ALGORITHM in call.headers else None
    body = objects.reading(content, (0, content.head.size_bytes), algorithm)
    body.check_size(objects.PUT_BYTES_MAX)
    response = await _put(call, headers | {"content-type": content_type}, body)
    checksum = _checksum_in(response)
    result = CopyObjectResult(call.buckets.clock.now_ms(), response.etag, checksum.type if checksum else None, checksum)
    return xml_response(result, _headers_of_copy(call, response, content.head))


async def copy_part(call: S3Call) -> Response:
    """Serve UploadPartCopy into a shared bucket.

    The origin copies the part itself if the source is in a shared bucket with the same endpoint and credentials.
    Otherwise this node reads the source and uploads it.
    """
    if (source := _source_at_origin(call)) is not None:
        request = OriginRequest("PUT", call.key, query_of(call), headers_of(call) | {_SOURCE: _named(*source)})
        return await passed_on(call, (await shared_bucket(call).call(request))[0])
    _, content = await _source_to_upload(call)
    body = objects.reading(content, multipart.copied_span(call, content.head), await _algorithm_of_upload(call))
    response = await _put_part(call, _without_source(headers_of(call)), body)
    return xml_response(
        CopyPartResult(call.buckets.clock.now_ms(), response.etag, _checksum_in(response)),
        _headers_of_copy(call, response, content.head),
    )


async def _source_to_upload(call: S3Call) -> tuple[CopySource, Content]:
    """Return the name and content of a copy's source, which this node is to upload to the origin.

    Raises:
        InvalidRequest: The source is encrypted, and the copy does not use SSE-C. The cache would hold it in clear,
            even if the origin encrypted it.
    """
    named, content = await objects.source_of(call)
    if content.key is not None and call.headers.keys().isdisjoint(sse.CUSTOMER):
        raise InvalidRequest(
            "The source is encrypted, but a shared bucket would cache the copy in clear. Copy it with SSE-C, which is "
            "never cached, or to a bucket that is not shared."
        )
    return named, content


async def _put(call: S3Call, headers: dict[str, str], body: CheckedBody) -> OriginResponse:
    shared, spool = shared_bucket(call), None
    if body.size_bytes is None:
        spool = await spooled(body, call.buckets.quotas.spool_directory, lambda _: call.recheck_bucket())
    headers = {"content-type": CONTENT_TYPE_DEFAULT} | headers
    metadata.tags_of_header(headers.get("x-amz-tagging", ""))  # It refuses invalid tags.
    with _collector(call, size_bytes := (spool or body).size_bytes or 0) as written:
        request = await OutgoingBody(body, written, spool).attached_to(OriginRequest("PUT", call.key, {}, headers))
        response = await shared.put(request, size_bytes)
        if written is not None:
            await written.confirm_object(response.etag)
    return response


async def _put_part(call: S3Call, headers: dict[str, str], body: CheckedBody) -> OriginResponse:
    request = OriginRequest("PUT", call.key, query_of(call), headers)
    number = int(request.query["partNumber"])
    with _collector(call, body.size_bytes or 0, request.query["uploadId"], number) as written:
        response, _ = await shared_bucket(call).call(await OutgoingBody(body, written).attached_to(request))
        if written is not None:
            await written.confirm_part(number, response.etag)
    return response


def _collector(
    call: S3Call, size_bytes: int, upload_id: str = "", number: int = 1
) -> AbstractContextManager[WrittenBody | None]:
    """Return a context with the collector that caches a body, or with None for SSE-C, which is never cached."""
    if not call.headers.keys().isdisjoint(sse.CUSTOMER):
        return nullcontext()
    return closing(call.backend.cache.written.begin(_key_of(call), size_bytes, upload_id, number))


async def _confirmed_parts(call: S3Call, document: bytes, etag: str) -> list[tuple[int, str]]:
    """Return the numbers and ETags in a CompleteMultipartUpload if they make up the object's `etag`, or else none.

    Success alone proves nothing: an origin may ignore the parts' ETags, or acknowledge a second, different completion.
    """
    with suppress(AmberioError):  # the origin has accepted a document that this node cannot parse
        parts = (await replace(call, read_ahead=document).read(CompleteMultipartUpload)).parts
        md5s = [bytes.fromhex(part.etag) for part in parts if is_md5(part.etag)]
        if len(md5s) == len(parts) and multipart_etag(md5s) == etag:
            return [(part.number, part.etag) for part in parts]
    return []


def _key_of(call: S3Call) -> Key:
    return Key(call.bucket, shared_bucket(call).origin.id, call.key)


async def _algorithm_of_upload(call: S3Call) -> Algorithm | None:
    """Ask the origin for the checksum algorithm of the call's upload. Return None if it has or reveals none."""
    query = {"uploadId": query_of(call)["uploadId"], "max-parts": "1"}
    headers = {name: value for name, value in headers_of(call).items() if name in sse.CUSTOMER}
    try:
        _, document = await shared_bucket(call).call(OriginRequest("GET", call.key, query, headers))
    except NegativeResponse as refusal:
        if isinstance(refusal, OriginUnusable) or refusal.reply.status not in (403, 501):
            raise
        return None
    return next((each for each in Algorithm if each == text_of("ChecksumAlgorithm", document)), None)


def _source_at_origin(call: S3Call) -> tuple[SharedBucket, CopySource] | None:
    """Return the bucket and name of a copy's source if the target's origin can copy it itself, or else None.

    That requires the source to be readable at the target's endpoint with the target's credentials.
    """
    assert call.source is not None
    if not call.source.bucket.is_shared:
        return None
    source = shared_bucket(call, call.source.bucket)
    if _account_of(source.origin) != _account_of(shared_bucket(call).origin):
        return None
    named = copy_source(call.headers[_SOURCE])
    if source.origin.merges_slashes and named.key.endswith("/"):  # SeaweedFS would copy the key without the slash
        return None
    return source, named


def _account_of(origin: Origin) -> object:
    key = origin.credentials
    return origin.location.endpoint_url, key.access_key_id if isinstance(key, StoredKey) else key


def _named(bucket: SharedBucket, source: CopySource) -> str:
    cached.check_key(bucket.origin, source.key)
    cached.check_id("versionId", source.version_id)
    location = bucket.origin.location
    version = "" if source.version_id is None else f"?versionId={quote(source.version_id, safe='')}"
    return quote(f"{location.bucket}/{location.prefix}{source.key}") + version


async def _permitted_tags(call: S3Call, bucket: SharedBucket, source: CopySource) -> dict[str, str]:
    """Return the headers that make a copy at the origin carry only tags that the client may copy.

    The origin would copy the tags for any client. Unless the client may copy arbitrary tags, the source's tags are
    therefore read, checked and sent explicitly. A failed check raises AccessDenied.
    """
    assert call.authorizer is not None and call.source is not None
    may_read = call.source.may(action_on("s3:GetObjectTagging", source.version_id), source.key, source.version_id)
    may_tag = call.may("s3:PutObjectTagging", call.key) and not call.authorizer.tests(REQUESTED_TAG)
    if not metadata.takes_tags(call.headers) or (may_read and may_tag):
        return {}
    version = {} if source.version_id is None else {"versionId": source.version_id}
    if attributes := metadata.with_tags((), await cached.tags_of(bucket, source.key, version)):
        objects.check_may_copy_tags(call, source, attributes)
    return {"x-amz-tagging-directive": "REPLACE", "x-amz-tagging": ""} | dict(attributes)


def _checksum_in(response: OriginResponse) -> Checksum | None:
    return next((Checksum(each, value) for each in Algorithm if (value := response.headers.get(each.header))), None)


def _headers_of_copy(call: S3Call, response: OriginResponse, source: Head) -> HeaderPairs:
    return response_headers(call, response.headers) + versions.headers_of_source(source)


def _without_source(headers: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if not name.startswith(_OF_COPIES)}
