"""A lane: a temporary bucket at the real store, in which one schedule runs at a time."""

import asyncio
import uuid
from collections.abc import Mapping
from dataclasses import replace
from typing import Final
from urllib.parse import quote, urlencode

from checker.bucket.log import Request
from checker.bucket.wire import parse_request
from checker.history.s3 import calls
from tracegen.backends.origin_responses import s3_error
from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError, Lost, NotSent
from tracegen.systems.application.messages import BUCKET, Message, headers_of, reply_of
from tracegen.systems.s3 import wire
from tracegen.systems.s3.session import S3Target, connection_to

Snapshot = Mapping[str, Message]
"""The PutObject that recreates each object of a bucket, by key, with the oldest object first."""
IDLE_S: Final = 2.0
"""The idle time after which a connection is not reused, because the store might close it under the next request."""
_STORED_HEADERS: Final = (
    *("x-amz-meta-", "content-type", "content-encoding", "content-language", "content-disposition"),
    *("cache-control", "expires"),
)


class Lane:
    """A temporary bucket that remembers which keys were written, so that only those need to be restored.

    Calls must not overlap. Every method raises HarnessError if the store itself fails, because the bucket's content is
    then unknown. `etags` has the ETag of each object after the last `restore`, by key.
    """

    def __init__(self, target: S3Target) -> None:
        self.name = f"amberio-app-{uuid.uuid4().hex[:12]}"
        self.etags: dict[str, str] = {}
        self.exists = False
        self._target = target
        self._url = target.urls[0]
        self._connection = connection_to(self._url)
        self._used_s = 0.0
        self._written: dict[str, None] = {}
        self._uploads: dict[str, str] = {}

    async def execute(self, message: Message) -> Response:
        """Send a client's request to the store. Changes of the bucket's own settings are not supported."""
        request = parse_request(*message)
        if message.method not in ("GET", "HEAD"):
            if request.operation == "CreateBucket":
                return Response(200, {}, b"")
            if not message.key and request.operation != "DeleteObjects":
                return s3_error(501, "NotImplemented", f"tracegen app cannot undo {request.operation}")
            for key in filter(None, (message.key, *request.keys)):
                self._written[key] = self._written.pop(key, None)  # the newest comes last
        response = await self._send(message)
        if request.operation == "CreateMultipartUpload" and (upload := reply_of(request, response).upload):
            self._uploads[upload] = message.key
        return replace(response, body=response.body.replace(self.name.encode(), BUCKET.encode()))

    async def snapshot(self) -> Snapshot:
        """Read all objects that were written since the bucket was empty."""
        objects = {}
        for key in self._written:
            response = await self._require(Message("GET", key), 404)
            headers = {name: value for name, value in headers_of(response).items() if name.startswith(_STORED_HEADERS)}
            if response.status != 404:
                objects[key] = Message("PUT", key, {}, headers, response.body)
        return objects

    async def restore(self, snapshot: Snapshot) -> None:
        """Create the bucket if necessary, and make it hold exactly the snapshot's objects."""
        if not self.exists:
            creation = wire.encode(calls.Request("CreateBucket"), self.name, self._target.region)
            await self._require(Message("PUT", headers=creation.headers, body=creation.body))
            self.exists = True
        while self._uploads:
            upload, key = self._uploads.popitem()
            await self._require(Message("DELETE", key, {"uploadId": upload}), 404)
        for key in {*self._written, *self.etags}.difference(snapshot):
            await self._require(Message("DELETE", key), 404)
            self.etags.pop(key, None)
        for key, put in snapshot.items():
            if key in self._written or key not in self.etags:
                self._written[key] = None
                self.etags[key] = reply_of(Request("PutObject"), await self._require(put)).etag
        self._written.clear()

    async def delete(self) -> None:
        """Delete the bucket with its content, and close the connection."""
        try:
            if self.exists:
                await self.restore({})
                await self._require(Message("DELETE"))
                self.exists = False
        finally:
            self._connection.close()

    async def _require(self, message: Message, tolerated: int = 0) -> Response:
        response = await self._send(message)
        if response.status >= 300 and response.status != tolerated:
            raise self._failure(message, response, "check --endpoint and --region, and that --keys may create buckets")
        return response

    async def _send(self, message: Message) -> Response:
        method, key, query, headers, body = message
        target = f"/{self.name}" + (f"/{quote(key)}" if key else "")
        target += f"?{urlencode(sorted(query.items()), quote_via=quote)}" if query else ""
        if source := headers.get("x-amz-copy-source"):
            headers = {**headers, "x-amz-copy-source": source.replace(BUCKET, self.name, 1)}
        signed = self._target.signed(self._url, wire.HttpRequest(method, target, headers, body)).headers
        now_s = asyncio.get_running_loop().time()
        if now_s - self._used_s > IDLE_S:
            self._connection.close()
        self._used_s, content = now_s, body if method in ("PUT", "POST") else None
        try:
            response = await self._connection.request(
                method, target, [*signed.items()], content, self._target.timeout_s
            )
        except (NotSent, Lost) as error:
            raise HarnessError(f"the store at {self._url} did not answer {method} {target}: {error}") from None
        if response.status >= 500 and response.status != 501:
            raise self._failure(message, response, "the store must not add faults of its own; try fewer --jobs")
        return response

    def _failure(self, message: Message, response: Response, advice: str) -> HarnessError:
        request = parse_request(*message)
        answer = f"{response.status} {reply_of(request, response).code}".strip()
        return HarnessError(f"the store at {self._url} answered {request.operation} with {answer}; {advice}")
