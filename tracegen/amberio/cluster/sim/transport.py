"""The HTTP API of the simulated S3 (`origin.py`), and the `Transport` by which a node reaches it.

Every endpoint and every bucket name leads to the same bucket. The API checks no signatures, and has no versioning or
Object Lock. Only PutObjectTagging gives an object tags.
"""

import asyncio
import base64
import contextvars
import hashlib
import json
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from email.utils import formatdate
from itertools import chain
from typing import Final, cast
from urllib.parse import parse_qsl, quote, unquote, urlsplit
from xml.sax.saxutils import escape

from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.origin.definition.origin import AccessKey, Location, Origin
from impl.origin.remote.bucket.interface import DIGEST_NAME, HEADERS, ObjectLabel, OriginCondition
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.client.requests import parse
from impl.origin.remote.client.transport import HttpRequest, HttpResponse, TransportError
from impl.origin.remote.connector import Connector
from impl.origin.remote.environment import origin_environment
from tracegen.amberio.cluster.scripting import xml
from tracegen.amberio.cluster.sim.environment import SimRandom
from tracegen.amberio.cluster.sim.fake_bucket import BucketFailure, FakeBucket
from tracegen.amberio.cluster.sim.origin import BYTES_PER_S, LATENCY_S, BucketRequest, SimBucket
from tracegen.backends.origin_flaws import FLAWS, Flaw, StoreRequest
from tracegen.backends.origin_responses import EndlessResponse, padding
from tracegen.backends.s3.effects import EMPTY_PAGE_TOKEN, draw_fault, made_up, response_under
from tracegen.backends.s3.messages import in_place_of, message_of
from tracegen.core.bandwidth import PIECE_BYTES, Channel
from tracegen.core.cluster import OriginRoute, Response
from tracegen.faults.s3 import OF_RESPONSES

_ON_OBJECTS: Final = {
    "GET": "get_object",
    "HEAD": "head_object",
    "PUT": "put_object",
    "DELETE": "delete_object",
    "POST": "create_upload",
}
_ON_UPLOADS: Final = {"GET": "list_parts", "PUT": "upload_part", "DELETE": "abort_upload", "POST": "complete_upload"}
_ON_BUCKETS: Final = {"GET": "list_objects", "HEAD": "head_bucket", "POST": "delete_object"}
DEFAULT_ENDPOINT: Final = "https://simulated"
"""The endpoint of the default origin."""
HEAD_BYTES: Final = 500
"""The bandwidth that the line and the headers of a request or a response take on a limited link."""
_META: Final = "x-amz-meta-"
_DIGESTS: Final = {"content-md5": "md5", "x-amz-checksum-sha256": "sha256"}


class SimTransport:
    """The `Transport` that carries one node's HTTP requests to the simulated origin, subject to its route's faults.

    Attributes:
        serve: An optional handler that answers each arriving request, given with its body, in place of the simulated
            bucket.
        open_responses: The responses that the node has not closed yet.
    """

    def __init__(self, bucket: SimBucket, node: str, rng: random.Random) -> None:
        self.serve: Callable[[HttpRequest, bytes], Awaitable[Response]] | None = None
        self.open_responses: set[HttpResponse] = set()
        self._bucket = bucket
        self._node = node
        self._rng = rng

    async def open(self) -> "SimTransport":
        """Forget the previous incarnation's open responses, and return this transport (a node's `open_transport`)."""
        self.open_responses.clear()
        return self

    async def send(self, request: HttpRequest) -> HttpResponse:
        route = self._bucket.route(self._node) if self._bucket.has_route(self._node) else OriginRoute()
        if route.faults.outage == "refuses":
            route.done["outage"] += 1
            await asyncio.sleep(LATENCY_S[0])
            raise TransportError("the connection is refused", was_sent=False)

        def arrive() -> object:
            received = StoreRequest(request.method, request.url, request.headers, body)
            message = message_of(received)._replace(key=key)
            fault = draw_fault(route, self._rng, message, OF_RESPONSES)
            if fault and (response := made_up(fault, self._rng, message)):
                return response
            if action := request.headers.get("x-amz-target"):
                queue = self._bucket.queues[json.loads(body)["QueueUrl"]]
                return contextvars.Context().run(asyncio.ensure_future, queue.respond(action, body))
            if fault or EMPTY_PAGE_TOKEN in request.url:
                altering = response_under(fault, message, lambda each: execute(in_place_of(received, each)))
                return contextvars.Context().run(asyncio.ensure_future, altering)
            if self.serve is None:
                response = respond(self._bucket.fake_bucket, request, body, route.flaw)
                self._bucket.responses.record(self._node, key, request.headers, response)
                return response
            return contextvars.Context().run(asyncio.ensure_future, execute(received))

        async def execute(each: StoreRequest) -> Response:
            sent = HttpRequest(each.method, each.target, each.headers, each.body)
            if self.serve is None:
                response = respond(self._bucket.fake_bucket, sent, each.body, route.flaw)
                self._bucket.on_change()
            else:
                response = await self.serve(sent, each.body)
            self._bucket.responses.record(self._node, key, each.headers, response)
            return response

        try:
            body = await _upload(request, route)
            key = _key_in(request.url)
            operation = (_ON_UPLOADS if "uploadId=" in request.url else _ON_OBJECTS if key else _ON_BUCKETS)[
                request.method
            ]
            unsent_bytes = 0 if route.faults.link else len(body)
            sent = BucketRequest(operation, arrive, "" if operation == "abort_upload" else key, unsent_bytes)
            async with asyncio.timeout(request.response_timeout_s):
                reply = await self._bucket.send(self._node, sent)
                if link := route.faults.link:
                    await link.down.carry(HEAD_BYTES)
        except (AmberioError, TimeoutError) as error:
            raise TransportError(repr(error), was_sent=True) from None
        if reply == BucketFailure():
            raise TransportError("the connection broke", was_sent=True)
        if isinstance(reply, asyncio.Future):
            reply = cast(Response, await asyncio.shield(reply))
        whole = _refusal(reply) if isinstance(reply, BucketFailure) else cast(Response, reply)
        content = b"" if request.method == "HEAD" else whole.body
        if content and isinstance(whole, EndlessResponse):
            return _Arriving(whole, chain([content], padding(route), [None]), self.open_responses, request, route)
        middle = self._rng.randint(0, len(content))
        pieces = [content[:middle], None if content and self._rng.random() < route.faults.cut else content[middle:]]
        return _Arriving(whole, [piece for piece in pieces if piece != b""], self.open_responses, request, route)

    async def default_key(self) -> AccessKey:
        return AccessKey("simulated", "simulated")

    async def close(self) -> None:
        return None


def open_bucket(
    bucket: SimBucket, name: str, clock: Clock, rng: random.Random, limits: OriginLimits | None = None
) -> RemoteBucket:
    """Return the server's real S3 client, connected to the simulated bucket, for use outside a `SimNode`.

    Args:
        name: The client's name at the bucket, which selects its route if it has one.
    """
    transport = SimTransport(bucket, name, rng)
    environment = replace(origin_environment(), open_transport=transport.open, limits=limits or OriginLimits())
    return Connector(environment, clock, SimRandom(rng)).open(Origin("", Location("simulated"), "anonymous"), None)


async def _upload(request: HttpRequest, route: OriginRoute) -> bytes:
    """Return a request's body. On a limited link, each piece is taken only when the one before it has been sent."""

    async def send(size_bytes: int) -> None:
        if link := route.faults.link:
            await _carry(link.up, size_bytes, request)

    if isinstance(request.body, bytes):
        await send(HEAD_BYTES + len(request.body))
        return request.body
    await send(HEAD_BYTES)
    pieces = []
    async for piece in request.body:
        await send(len(piece))
        pieces.append(piece)
    return b"".join(pieces)


async def _carry(channel: Channel, size_bytes: int, request: HttpRequest) -> None:
    try:
        async with asyncio.timeout(request.silence_s):
            await channel.carry(size_bytes)
    except TimeoutError:
        raise TransportError("the connection is silent", was_sent=True) from None


class _Arriving:
    """An `HttpResponse` whose body arrives in the given pieces, or in smaller ones over a limited link.

    A piece that is None breaks the connection.
    """

    def __init__(
        self,
        whole: Response,
        pieces: Iterable[bytes | None],
        open_responses: set[HttpResponse],
        request: HttpRequest,
        route: OriginRoute,
    ) -> None:
        self._request, self._route = request, route
        self._rest: bytes | memoryview = b""
        self.status = whole.status
        self.headers = {name.decode(): value.decode("latin-1") for name, value in whole.headers.items()}
        self._pieces = iter(pieces)
        self._open = open_responses
        open_responses.add(self)

    async def read(self) -> bytes:
        piece = self._rest if self._rest else next(self._pieces, b"")
        if piece is None:
            raise TransportError("the connection broke", was_sent=True)
        size_bytes = len(piece)
        if (link := self._route.faults.link) and piece:
            size_bytes = min(size_bytes, PIECE_BYTES)
            await _carry(link.down, size_bytes, self._request)
        else:
            await asyncio.sleep(size_bytes / BYTES_PER_S)
        self._rest = memoryview(piece)[size_bytes:]
        return bytes(piece[:size_bytes])

    def close(self) -> None:
        self._open.discard(self)


class DirectConnection:
    """A client's `Connection` to the bucket, without latency or faults."""

    def __init__(self, bucket: FakeBucket) -> None:
        self._bucket = bucket

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        return respond(self._bucket, HttpRequest(method, target, dict(headers), b""), body or b"")

    def close(self) -> None:
        return None


def respond(bucket: FakeBucket, request: HttpRequest, body: bytes, flaw: str = "none") -> Response:
    """Execute an S3 request on a bucket at once, and return the HTTP response, which may be an error.

    Args:
        flaw: The name of a deviation from S3 (in `FLAWS`) to imitate, or "none".
    """
    url = urlsplit(request.url)
    endpoint = f"{url.scheme}://{url.netloc}" if url.netloc else ""
    received = StoreRequest(request.method, request.url.removeprefix(endpoint), request.headers, body)
    for method, target, headers, content in FLAWS[flaw].attempts(received):
        try:
            response = _Request(
                bucket, HttpRequest(method, endpoint + target, headers, b""), content, FLAWS[flaw]
            ).execute()
        except BucketFailure as failure:
            response = _refusal(failure)
        if response.status != 404:
            break
    return response


class _Request:
    def __init__(self, bucket: FakeBucket, request: HttpRequest, body: bytes, flaw: Flaw) -> None:
        self._bucket, self._flaw = bucket, flaw
        self._method, self._headers, self._body = request.method, request.headers, body
        self._key = _key_in(request.url)
        self._query = dict(parse_qsl(urlsplit(request.url).query, keep_blank_values=True))
        self._if_match = request.headers.get("if-match", "").strip('"') or None
        self._condition = OriginCondition(self._if_match, "if-none-match" in request.headers)

    def execute(self) -> Response:
        bucket, key, upload = self._bucket, self._key, self._query.get("uploadId", "")
        match self._method, bool(key), *sorted(self._query):
            case ("GET", False, "versioning") | ("GET", False, *_, "versions"):
                return _document(Nothing="")
            case "GET" | "HEAD", False, *_:
                return self._list()
            case ("GET" | "HEAD", True) | ("GET" | "HEAD", True, "partNumber"):
                return self._get()
            case ("PUT", True) | ("PUT", True, "partNumber", "uploadId"):
                return self._put(upload)
            case _, True, "tagging":
                return self._tagging()
            case "POST", False, "delete":
                return _document(DeleteResult="".join(map(self._delete, self._sent("Object", "Key"))))
            case "POST", True, "uploads":
                return _document(InitiateMultipartUploadResult=xml(UploadId=bucket.create_upload(key, self._label())))
            case "POST", True, "uploadId":
                parts = [(int(number), etag) for number, etag in self._sent("Part", "PartNumber")]
                etag = bucket.complete_upload(upload, parts, self._condition)
                return _document(CompleteMultipartUploadResult=xml(ETag=f'"{etag}"'))
            case "DELETE", True, "uploadId":
                bucket.abort_upload(upload)
            case "DELETE", True:
                bucket.delete_object(key, self._if_match)
            case _:
                raise BucketFailure(501, "NotImplemented")
        return _response(204, {}, b"")

    def _get(self) -> Response:
        about = self._bucket.head_object(self._key)
        if self._if_match not in (None, about.etag):
            raise BucketFailure(412, "PreconditionFailed")
        headers = {_META + name: value for name, value in about.metadata.items()} | about.headers
        headers |= {"etag": f'"{about.etag}"', "content-type": about.content_type}
        headers["last-modified"] = formatdate(about.modified_at_ms / 1000, usegmt=True)
        if tags := self._bucket.tags.get(self._key):
            headers["x-amz-tagging-count"] = str(tags.count(b"<Tag>"))
        content = self._bucket.objects[self._key][1]
        if "range" not in self._headers:
            return _response(200, headers, content)
        span = _span(self._headers["range"], len(content))
        headers["content-range"] = f"bytes {span.start}-{span.stop - 1}/{len(content)}"
        return _response(206, headers, content[span.start : span.stop])

    def _put(self, upload: str) -> Response:
        body, label = self._body, self._label()
        digests = {name: self._headers[header] for header, name in _DIGESTS.items() if header in self._headers}
        is_wrong = any(base64.b64decode(value) != hashlib.new(name, body).digest() for name, value in digests.items())
        if is_wrong or (DIGEST_NAME in label.metadata and not digests):  # Unlike in S3, a shipment must have a digest.
            raise BucketFailure(400, "BadDigest")
        if source := unquote(self._headers.get("x-amz-copy-source", "")).removeprefix("/").partition("/")[2]:
            about = self._bucket.head_object(source)
            if_match = self._headers.get("x-amz-copy-source-if-match", about.etag).strip('"')
            body = self._bucket.copied(source, if_match, self._headers.get("x-amz-copy-source-range", ""))
            if self._headers.get("x-amz-metadata-directive") != "REPLACE":
                label = ObjectLabel(about.content_type, about.metadata, about.headers)
        if upload:
            etag = self._bucket.upload_part(upload, int(self._query["partNumber"]), body)
        else:
            etag = self._bucket.put_object(self._key, body, label, self._condition)
        if source:
            return _document(**{"CopyPartResult" if upload else "CopyObjectResult": xml(ETag=f'"{etag}"')})
        return _response(200, {"etag": f'"{etag}"'}, b"")

    def _tagging(self) -> Response:
        self._bucket.head_object(self._key)
        if self._method == "GET":
            return _response(200, {}, self._bucket.tags.get(self._key) or xml(Tagging=xml(TagSet="")).encode())
        self._bucket.tags[self._key] = self._body
        return _response(200 if self._body else 204, {}, b"")

    def _delete(self, target: tuple[str, str]) -> str:
        key, etag = target
        try:
            self._bucket.delete_object(key, etag or None)
        except BucketFailure as failure:
            return xml(Error=xml(Key=escape(key), Code=failure.code))
        return xml(Deleted=xml(Key=escape(key)))

    def _list(self) -> Response:
        query = self._query
        prefix, delimiter, limit = query.get("prefix", ""), query.get("delimiter", ""), int(query.get("max-keys", 1000))
        token, start = query.get("continuation-token", ""), query.get("start-after") or query.get("marker", "")
        names, next_token = self._bucket.listings.page(self._flaw, prefix, delimiter, limit, token, start)
        is_truncated = bool(next_token)
        listed = xml(IsTruncated=str(is_truncated).lower(), KeyCount=len(names))
        is_encoded = "encoding-type" in query
        listed += xml(EncodingType="url") if is_encoded else ""
        for name, about in names.items():
            text = quote(name) if is_encoded else escape(name)
            if about is None:
                listed += xml(CommonPrefixes=xml(Prefix=text))
                continue
            modified = datetime.fromtimestamp(about.modified_at_ms / 1000, UTC).isoformat()
            entry = xml(Key=text, ETag=f'"{about.etag}"', Size=about.size_bytes, LastModified=modified)
            storage_class = about.headers.get("x-amz-storage-class")
            listed += xml(Contents=entry + (xml(StorageClass=storage_class) if storage_class else ""))
        if is_truncated and "list-type" in query:
            listed += xml(NextContinuationToken=next_token)
        elif is_truncated and delimiter:
            listed += xml(NextMarker=text)
        return _document(ListBucketResult=listed)

    def _label(self) -> ObjectLabel:
        sent = self._headers
        metadata = {name.removeprefix(_META): value for name, value in sent.items() if name.startswith(_META)}
        headers = {name: value for name, value in sent.items() if name in HEADERS}
        return ObjectLabel(sent.get("content-type", "binary/octet-stream"), metadata, headers)

    def _sent(self, item: str, name: str) -> list[tuple[str, str]]:
        """Return, for each element `item` in the request's XML body, the text of its child `name` and its ETag."""
        items = parse(self._body).iter(item)
        return [(each.findtext(name, ""), each.findtext("ETag", "").strip('"')) for each in items]


def _key_in(url: str) -> str:
    parts = urlsplit(url)
    path = unquote(parts.path).removeprefix("/")
    return path if ".s3." in parts.netloc else path.partition("/")[2]


def _span(header: str, size_bytes: int) -> range:
    first, last = header.removeprefix("bytes=").split("-")
    span = range(size_bytes)[int(first) : int(last) + 1 if last else None] if first else range(size_bytes)[-int(last) :]
    if not span:
        raise BucketFailure(416, "InvalidRange")
    return span


def _response(status: int, headers: dict[str, str], body: bytes) -> Response:
    headers["content-length"] = str(len(body))
    return Response(status, {name.encode(): value.encode() for name, value in headers.items()}, body)


def _document(**root: str) -> Response:
    return _response(200, {}, xml(**root).encode())


def _refusal(failure: BucketFailure) -> Response:
    headers = {} if failure.retry_after_s is None else {"retry-after": f"{failure.retry_after_s:g}"}
    return _response(failure.status or 500, headers, xml(Error=xml(Code=failure.code)).encode())
