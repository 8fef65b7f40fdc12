"""DeleteObject and DeleteObjects. Each takes one request, and a HEAD for any key that may still have an object."""

from collections.abc import Sequence
from functools import partial
from xml.etree.ElementTree import Element

from impl.api.http.exchange import Response
from impl.api.s3 import cached
from impl.api.s3.cached import shared_bucket
from impl.api.s3.call import S3Call
from impl.api.s3.object.deletes import batch_response, not_deleted, refusal_of
from impl.api.s3.shared.forwarding import headers_of, query_of, require_checked, response_headers
from impl.api.s3.wire import lock_headers, xml
from impl.api.s3.wire.requests import Delete, DeleteTarget
from impl.api.s3.wire.responses import DeletedEntry, DeleteResult, NotDeleted
from impl.base import concurrency
from impl.base.errors import AmberioError, OriginUnavailable
from impl.base.s3_errors import NotImplementedByS3
from impl.origin.remote.client.requests import OriginRequest, content_md5, parse
from impl.origin.remote.client.responses import OriginResponse
from impl.origin.shared.misses import object_headers, observation_of
from impl.protocol.cache import ABSENT, Description, Observation


async def one(call: S3Call) -> Response:
    """Serve DeleteObject in a shared bucket by forwarding it to the origin.

    The key is cached as missing only if no version is named, because removing a version may uncover another.
    """
    shared, request = shared_bucket(call), OriginRequest("DELETE", call.key, query_of(call), headers_of(call))

    async def absence(response: OriginResponse) -> Observation:
        marker = tuple(pair for pair in object_headers(response.headers) if pair[0].startswith("x-amz-"))
        return observation_of(call.key, Description(None, headers=marker))

    response = await (shared.change(request) if request.query else shared.write([call.key], request, absence))
    return Response(204, response_headers(call, response.headers))


async def many(call: S3Call) -> Response:
    """Serve DeleteObjects in a shared bucket by forwarding the permitted keys to the origin in one request.

    Governance-mode retention is bypassed only if the client may bypass it for all of those keys.
    """
    batch = await call.read(Delete)
    await call.recheck_bucket()
    refusals = [await refusal_of(call, target) or _unsupported(call, target) for target in batch.objects]
    allowed = [target for target, refusal in zip(batch.objects, refusals, strict=True) if refusal is None]
    result = await _delete(call, allowed) if allowed else DeleteResult([], [])
    return batch_response([] if batch.quiet else result.deleted, [*filter(None, refusals), *result.error])


async def _delete(call: S3Call, targets: Sequence[DeleteTarget]) -> DeleteResult:
    shared = shared_bucket(call)
    prefix = shared.origin.location.prefix
    document = xml.document_of("Delete", "".join(_element_of(prefix, target) for target in targets))
    call.request.bypasses = all(call.bypasses_governance(target.key) for target in targets)
    headers = content_md5(document) | ({lock_headers.BYPASS: "true"} if call.request.bypasses else {})
    request = OriginRequest("POST", None, {"delete": ""}, headers, document)
    keys, result = [target.key for target in targets], DeleteResult([], [])

    async def result_of(response: OriginResponse) -> Observation:
        nonlocal result
        result = await response.parsed(partial(_result_in, prefix, len(keys)))
        unsure = {each.key for each in result.error} | {target.key for target in targets if target.version_id}
        absent = {each.key for each in result.deleted} - unsure
        others = sorted({*keys} - absent)
        states = dict(zip(others, await concurrency.each(shared.state_at_origin, others), strict=True))
        return Observation.of_keys({key: states.get(key, ABSENT) for key in keys})

    await shared.write(keys, request, result_of)
    return result


def _result_in(prefix: str, key_count: int, document: bytes) -> DeleteResult:
    root = parse(document)
    if max(len(root.findall(tag)) for tag in ("Deleted", "Error")) > key_count:
        raise OriginUnavailable(f"the origin reports on more keys than the {key_count} that it was asked to delete")

    def named(entry: Element) -> tuple[str, str | None]:
        return entry.findtext("Key", "").removeprefix(prefix), entry.findtext("VersionId") or None

    deleted = [
        DeletedEntry(
            *named(each), each.findtext("DeleteMarker") == "true" or None, each.findtext("DeleteMarkerVersionId")
        )
        for each in root.findall("Deleted")
    ]
    codes = [(each, each.findtext("Code", "")) for each in root.findall("Error")]
    return DeleteResult(
        deleted, [NotDeleted(*named(each), code, f"The origin answers {code}.") for each, code in codes]
    )


def _unsupported(call: S3Call, target: DeleteTarget) -> NotDeleted | None:
    origin = shared_bucket(call).origin
    try:
        cached.check_key(origin, target.key, is_write=True)
        cached.check_id("VersionId", target.version_id)
        if target.etag is not None:
            require_checked(origin, "DeleteObjects If-Match")
        if target.size_bytes is not None or target.modified_at_s is not None:
            raise NotImplementedByS3("In a shared bucket, the only condition of a delete is the ETag.")
    except AmberioError as error:
        return not_deleted(target, error)
    return None


def _element_of(prefix: str, target: DeleteTarget) -> str:
    etag = target.etag if target.etag in (None, "*") else f'"{target.etag}"'
    fields = (("Key", prefix + target.key), ("VersionId", target.version_id), ("ETag", etag))
    return f"<Object>{''.join(xml.element(*field) for field in fields if field[1] is not None)}</Object>"
