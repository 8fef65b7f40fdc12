"""The methods of `mems3.v1.ObjectStore`: each translates a message to an S3 request, and the response back."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime
from typing import Any, Final
from urllib.parse import unquote_plus
from xml.etree.ElementTree import Element

from defusedxml.ElementTree import fromstring

from impl.api.http.conditions import http_date_s
from impl.api.http.headers import HEADER_NAME
from impl.api.s3 import versions
from impl.base.errors import InvalidArgument, TooLarge
from impl.base.request_scope import reserve
from impl.components.grpc.call import USER_METADATA, Call
from impl.components.grpc.gateway import Gateway, Reply, S3Request, StreamedBody
from impl.components.grpc.schema import Message
from impl.components.grpc.statuses import Refused

Method = Callable[[Call], Awaitable[None]]
Fields = dict[str, Any]
"""The fields of a message to send."""

PAGE_MAX: Final = 1000
HEAD_CONCURRENCY: Final = 16
RESPONSE_COPIES: Final = 4
"""The number of copies of a response's data in memory while it is sent: bytes, field, encoding and grpcio's own."""
METADATA_BYTES: Final = 2048
"""The maximum size of one object's user metadata, used to reserve memory for a listing."""
_WRITE_ID: Final = re.compile(r"[ -~]{1,100}")


class ObjectStore:
    """The gRPC service `mems3.v1.ObjectStore`, implemented by requests to the S3 API.

    `message_bytes_max` is the size of the largest body that GetObject returns. Larger bodies must be streamed.
    """

    def __init__(self, gateway: Gateway, message_bytes_max: int) -> None:
        self._s3 = gateway
        self._message_bytes_max = message_bytes_max

    def methods(self) -> Mapping[str, Method]:
        """Return the handler of each method, keyed by the method's name in `mems3.proto`, which documents it."""
        return {
            "CreateBucket": self._create_bucket,
            "DeleteBucket": self._delete_bucket,
            "PutObject": self._put,
            "PutObjectStream": self._put_stream,
            "GetObject": self._get,
            "GetObjectStream": self._get_stream,
            "HeadObject": self._head,
            "DeleteObject": self._delete,
            "ListObjects": self._list,
        }

    async def _create_bucket(self, call: Call) -> None:
        message = await call.request()
        try:
            created = _took_effect(await self._s3.send(call, S3Request("PUT", message.bucket.name)))
        except Refused as refused:
            if refused.code != "BucketAlreadyOwnedByYou":
                raise
            created = False
        await call.reply(created=created)

    async def _delete_bucket(self, call: Call) -> None:
        message = await call.request()
        await self._s3.send(call, S3Request("DELETE", message.bucket.name))
        await call.reply(deleted=True)

    async def _put(self, call: Call) -> None:
        message = await call.request()
        body = message.data
        if message.HasField("size") and message.size != len(body):
            raise InvalidArgument(f"size is {message.size}, but data has {len(body)} bytes; nothing was written")
        message.size = len(body)
        await self._write(call, message, body)

    async def _put_stream(self, call: Call) -> None:
        message = await call.request()
        if not message.HasField("size"):
            raise InvalidArgument("the first message has no size; set it to the bytes of the whole object")
        body = StreamedBody(call, message.data, message.size)
        message.ClearField("data")
        message = message.FromString(message.SerializeToString())  # protobuf frees a field only with its message
        await self._write(call, message, body)

    async def _write(self, call: Call, message: Message, body: bytes | StreamedBody) -> None:
        user = _user_headers(message.metadata)
        headers = _conditions(message.if_match, message.if_none_match) | _write_id(message) | user
        headers["content-type"] = message.content_type
        reply = await self._s3.send(
            call, S3Request("PUT", message.object.bucket, message.object.key, {}, headers, body)
        )
        await call.reply(
            etag=_etag(reply),
            size=message.size,
            last_modified={"seconds": reply.written.updated_at_ms // 1000} if reply.written else None,
            metadata=_user_metadata(user),
            **_version(reply),
        )

    async def _get(self, call: Call) -> None:
        async with self._s3.open(call, _read("GET", await call.request())) as reply:
            if reply.length > self._message_bytes_max:
                raise TooLarge(f"{reply.length} bytes do not fit in one message; use GetObjectStream, or read a range")
            call.report(reply.headers)
            await reserve("response", RESPONSE_COPIES * reply.length)
            await call.reply(data=await reply.read(), **_description(reply))

    async def _get_stream(self, call: Call) -> None:
        async with self._s3.open(call, _read("GET", await call.request())) as reply:
            call.report(reply.headers)
            await call.reply(**_description(reply))
            async for piece in reply.pieces():
                await call.reply(data=piece)

    async def _head(self, call: Call) -> None:
        reply = await self._s3.send(call, _read("HEAD", await call.request()))
        await call.reply(**_description(reply))

    async def _delete(self, call: Call) -> None:
        message = await call.request()
        arguments, headers = {"versionId": message.version_id}, _conditions(message.if_match, "") | _write_id(message)
        request = S3Request("DELETE", message.object.bucket, message.object.key, arguments, headers)
        reply = await self._s3.send(call, request)
        await call.reply(deleted=_took_effect(reply), delete_marker=versions.MARKER in reply.headers, **_version(reply))

    async def _list(self, call: Call) -> None:
        message = await call.request()
        async with self._s3.open(call, _listing(message)) as reply:
            page = fromstring(await reply.read())
        objects = [_listed(entry) for entry in page.iterfind("{*}Contents")]
        await reserve(
            "response", RESPONSE_COPIES * (reply.length + len(objects) * METADATA_BYTES * (not message.brief))
        )
        for start in range(0, 0 if message.brief else len(objects), HEAD_CONCURRENCY):
            batch = objects[start : start + HEAD_CONCURRENCY]
            await asyncio.gather(*(self._add_metadata(call, message.bucket, listed) for listed in batch))
        await call.reply(
            objects=objects,
            next_page_token=page.findtext("{*}NextContinuationToken", ""),
            common_prefixes=[unquote_plus(each.text or "") for each in page.iterfind("{*}CommonPrefixes/{*}Prefix")],
        )

    async def _add_metadata(self, call: Call, bucket: str, listed: Fields) -> None:
        """Add an object's content type and user metadata to its entry in a listing, using a HEAD request.

        A separate request is needed because the permission to list a bucket does not cover the metadata of its objects.
        If that request fails with a 4xx status, the entry is left unchanged.
        """
        request = S3Request("HEAD", bucket, listed["key"], headers=_conditions(listed["etag"], ""))
        try:
            async with self._s3.open(call, request) as reply:
                listed.update(content_type=reply.headers["content-type"], metadata=_user_metadata(reply.headers))
        except Refused as refused:
            if refused.status >= 500:
                raise


# -- from messages


def _read(method: str, message: Message) -> S3Request:
    headers = _conditions(message.if_match, message.if_none_match)
    if message.offset or message.length:
        last = message.offset + message.length - 1 if message.length else ""
        headers["range"] = f"bytes={message.offset}-{last}"
    return S3Request(method, message.object.bucket, message.object.key, {"versionId": message.version_id}, headers)


def _listing(message: Message) -> S3Request:
    arguments = {
        "list-type": "2",
        "encoding-type": "url",  # XML cannot hold every key
        "prefix": message.prefix,
        "delimiter": message.delimiter,
        "start-after": message.start_after,
        "continuation-token": message.page_token,
        "max-keys": str(min(message.limit or PAGE_MAX, PAGE_MAX)),
    }
    return S3Request("GET", message.bucket, None, arguments)


def _conditions(if_match: str, if_none_match: str) -> dict[str, str]:
    etags = {"if-match": if_match, "if-none-match": if_none_match}
    return {name: etag if etag[0] in '*"' else f'"{etag}"' for name, etag in etags.items() if etag}


def _write_id(message: Message) -> dict[str, str]:
    if not message.write_id:
        return {}
    if not _WRITE_ID.fullmatch(message.write_id):
        raise InvalidArgument(f"write_id is {message.write_id[:120]!r}; use up to 100 printable ASCII characters")
    return {"amz-sdk-invocation-id": message.write_id}


def _user_headers(metadata: Mapping[str, str]) -> dict[str, str]:
    """Convert user metadata to `x-amz-meta-*` headers. Raises InvalidArgument for an invalid or duplicate name.

    The headers are sorted by name, because a protobuf map has no order and a retry must produce the same request.
    """
    headers: dict[str, str] = {}
    for name in sorted(metadata):
        header = USER_METADATA + name.lower()
        if not HEADER_NAME.fullmatch(name) or header in headers:
            raise InvalidArgument(f"metadata has the name {name[:80]!r}; use distinct names that HTTP headers can have")
        headers[header] = metadata[name]
    return headers


# -- from answers


def _description(reply: Reply) -> Fields:
    headers = reply.headers
    return {
        "content_type": headers.get("content-type", ""),
        "etag": _etag(reply),
        "last_modified": {"seconds": http_date_s(headers["last-modified"])},
        "metadata": _user_metadata(headers),
        "size": int(headers.get("content-range", "").partition("/")[2] or reply.length),
        "not_modified": reply.status == 304,
        **_version(reply),
    }


def _listed(entry: Element) -> Fields:
    return {
        "key": unquote_plus(entry.findtext("{*}Key", "")),
        "size": int(entry.findtext("{*}Size", "")),
        "etag": entry.findtext("{*}ETag", "").strip('"'),
        "last_modified": {"seconds": int(datetime.fromisoformat(entry.findtext("{*}LastModified", "")).timestamp())},
    }


def _user_metadata(headers: Mapping[str, str]) -> dict[str, str]:
    return {name[len(USER_METADATA) :]: value for name, value in headers.items() if name.startswith(USER_METADATA)}


def _version(reply: Reply) -> Fields:
    return {
        "version_id": reply.headers.get(versions.ID, ""),
        "generation": int(reply.headers.get(versions.GENERATION, 0)),
    }


def _etag(reply: Reply) -> str:
    return reply.headers["etag"].strip('"')


def _took_effect(reply: Reply) -> bool:
    return reply.written is None or reply.written.outcome in ("applied", "replayed")  # an origin does not say
