"""GetObject and HeadObject in a shared bucket. Older versions, single parts and SSE-C bypass the cache."""

from contextlib import suppress
from typing import Final

from impl.api.http import conditions
from impl.api.http.exchange import Response
from impl.api.s3 import versions
from impl.api.s3.cached import STATUS, head_of, shared_bucket
from impl.api.s3.call import S3Call
from impl.api.s3.object import objects
from impl.api.s3.shared import forwarding
from impl.api.s3.wire import sse
from impl.base.errors import NegativeResponse, ReplacedMeanwhile
from impl.base.requester import current_read, requested_max_age_s
from impl.base.s3_errors import NoSuchKey
from impl.base.summary import CHECKSUM_START
from impl.origin.cache.calls.common import Found, Wanted
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.shared.bucket import SharedBucket
from impl.services.encryption.streams import begun

ATTEMPTS_MAX: Final = 2
"""The number of attempts to serve from the cache an object that is replaced before its first byte is sent.

After that, the object is read directly from the origin, with a single request.
"""


async def get(call: S3Call) -> Response:
    """Serve GetObject or HeadObject in a shared bucket, through the cache if possible.

    Older versions, single parts and SSE-C objects are read directly from the origin. Every byte of a response belongs
    to the version that its ETag names. If that version disappears midway, the connection is aborted.
    """
    shared, query = shared_bucket(call), forwarding.query_of(call)
    shared.traffic.count(reads=1)
    if "partNumber" not in query and call.headers.keys().isdisjoint(sse.CUSTOMER):
        for _ in range(ATTEMPTS_MAX):
            if (found := await _lookup(call, shared)) is None:
                break
            with suppress(ReplacedMeanwhile):
                return await _from_cache(call, shared, found)
    return await _past_cache(call, shared, query)


async def _lookup(call: S3Call, shared: SharedBucket) -> Found | None:
    """Look up the call's object through the cache. Return None if a version other than the current one is named."""
    needs_checksum = call.request.method == "HEAD" and _wants_checksum(call)
    if (version := call.arguments.get("versionId")) is not None:
        with suppress(NegativeResponse):  # it concerns the current version
            found = await shared.lookup(call.key, None, requested_max_age_s(), needs_checksum=needs_checksum)
            if found.description.etag is not None and (versions.ID, version) in (found.description.headers or ()):
                return found
        return None
    found = await shared.lookup(call.key, _wanted(call), requested_max_age_s(), needs_checksum=needs_checksum)
    if found.status != "miss" and (if_match := call.headers.get("if-match")) is not None:
        verdict = conditions.evaluate_read(head_of(found.description), if_match, None, None, None)
        if verdict == "failed":  # the client may know a newer version, from another site
            return await shared.lookup(call.key, _wanted(call), 0)
    return found


async def _from_cache(call: S3Call, shared: SharedBucket, found: Found) -> Response:
    description = found.description
    status = {STATUS: found.status, "Age": f"{found.age_s:.0f}"}
    shared.traffic.stale_reads += found.status == "stale"
    if description.etag is None:
        raise NoSuchKey(Key=call.key, headers=(*(description.headers or ()), (STATUS, status[STATUS])))
    head = head_of(description)
    headers = {"ETag": f'"{head.etag}"', **status, **forwarding.shown(call, description.headers or ())}
    if not objects.is_modified(call, head):
        return Response(
            304, tuple(pair for pair in headers.items() if not pair[0].startswith(("Content-", CHECKSUM_START)))
        )
    span = objects.requested_range(call, head)
    start, stop = span or (0, head.size_bytes)
    if stop - start < head.size_bytes or not _wants_checksum(call):
        headers = {name: value for name, value in headers.items() if not name.startswith(CHECKSUM_START)}
    if span is not None:
        headers["Content-Range"] = f"bytes {start}-{stop - 1}/{head.size_bytes}"
    code, headers = 206 if span else 200, {**headers, **objects.overridden(call), "Accept-Ranges": "bytes"}
    if call.request.method == "HEAD" or start == stop:
        return Response(code, (*headers.items(),), b"", stop - start)
    body = await begun(shared.read(call.key, found, start, stop)) if found.body is None else found.body[start:stop]
    if found.status == "hit" and (arrival := current_read()) and arrival.has_missed:
        headers[STATUS] = "miss"  # The entry was cached, but the first bytes were not.
    shared.traffic.count(size_bytes=stop - start)
    return Response(code, (*headers.items(),), body, stop - start)


async def _past_cache(call: S3Call, shared: SharedBucket, query: dict[str, str]) -> Response:
    request = OriginRequest(call.request.method, call.key, query, forwarding.headers_of(call))
    try:
        response = await shared.bypass(request)
    except NegativeResponse as refusal:
        refusal.reply = refusal.reply._replace(headers=(*refusal.reply.headers, (STATUS, "bypass")))
        raise
    headers = dict(forwarding.response_headers(call, response.headers, of_content=True)) | objects.overridden(call)
    pairs = (*headers.items(), ("Accept-Ranges", "bytes"), (STATUS, "bypass"))
    size_bytes = 0 if response.status == 304 else len(response.extent()[0])
    if request.method == "HEAD" or not size_bytes:
        response.close()
        return Response(response.status, pairs, b"", size_bytes)
    shared.traffic.count(size_bytes=size_bytes)
    return Response(response.status, pairs, await begun(response.pieces()), size_bytes)


def _wanted(call: S3Call) -> Wanted | None:
    if call.request.method == "HEAD":
        return None
    found = conditions.RANGE.fullmatch(call.headers.get("range", "").strip())
    if found is None or not (found[1] or found[2]):
        return Wanted()
    if max(len(found[1]), len(found[2])) > 18:
        return None
    if not found[1]:
        return Wanted(-int(found[2]))
    start, stop = int(found[1]), int(found[2]) + 1 if found[2] else None
    return Wanted(start, stop) if stop is None or start < stop else Wanted()


def _wants_checksum(call: S3Call) -> bool:
    return call.headers.get("x-amz-checksum-mode", "").upper() == "ENABLED"
