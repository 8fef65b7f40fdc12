"""A lane: a temporary bucket at the real store, in which one schedule runs at a time."""

import asyncio
import uuid
from dataclasses import replace
from typing import Final
from urllib.parse import quote, urlencode

from checker.systems.bucket.wire import parse_request
from checker.systems.s3 import calls
from tracegen.backends.origin_responses import s3_error
from tracegen.backends.s3.messages import (
    BUCKET,
    Message,
    batch_delete,
    enable_versioning,
    listed_versions,
    reply_of,
)
from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError, Lost, NotSent
from tracegen.systems.s3 import wire
from tracegen.systems.s3.session import S3Target, connection_to

IDLE_S: Final = 2.0
"""The idle time after which a connection is not reused, because the store might close it under the next request."""


class Lane:
    """A temporary bucket, which is emptied before each schedule.

    No state is ever copied into the bucket: a copy would have other times, version ids or ETags than the original.
    Calls must not overlap. Every method raises HarnessError if the store itself fails, because the bucket's content is
    then unknown.
    """

    def __init__(self, target: S3Target, is_versioned: bool) -> None:
        self.name = f"amberio-app-{uuid.uuid4().hex[:12]}"
        self.is_versioned = is_versioned
        self.exists = False
        self._target = target
        self._url = target.urls[0]
        self._connection = connection_to(self._url)
        self._used_s = 0.0
        self._uploads: dict[str, str] = {}

    async def execute(self, message: Message) -> Response:
        """Send a client's request to the store. Changes of the bucket's own settings are not supported."""
        request = parse_request(*message)
        if not (request.is_read or message.key or request.operation == "DeleteObjects"):
            enables_versioning = request.operation == "PutBucketVersioning" and b">Enabled<" in message.body
            if request.operation == "CreateBucket" or (enables_versioning and self.is_versioned):
                return Response(200, {}, b"")
            advice = "; set `versioning` in the description" if enables_versioning else ""
            return s3_error(501, "NotImplemented", f"tracegen app cannot undo {request.operation}{advice}")
        response = await self._send(message)
        if request.operation == "CreateMultipartUpload" and (upload := reply_of(request, response).upload):
            self._uploads[upload] = message.key
        return replace(response, body=response.body.replace(self.name.encode(), BUCKET.encode()))

    async def empty(self) -> None:
        """Create the bucket if necessary, and remove all its uploads, objects and versions."""
        if not self.exists:
            creation = wire.encode(calls.Request("CreateBucket"), self.name, self._target.region)
            await self._require(Message("PUT", headers=creation.headers, body=creation.body))
            self.exists = True
            if self.is_versioned:
                await self._require(enable_versioning())
        while self._uploads:
            upload, key = self._uploads.popitem()
            await self._require(Message("DELETE", key, {"uploadId": upload}), 404)
        deleted: list[tuple[str, str]] = []
        while listed := await self._first_page():
            if listed == deleted:
                raise HarnessError(f"the store at {self._url} still lists {listed[0][0]!r} after deleting it")
            await self._require(batch_delete(deleted := listed))

    async def delete(self) -> None:
        """Delete the bucket with its content, and close the connection."""
        try:
            if self.exists:
                await self.empty()
                await self._require(Message("DELETE"))
                self.exists = False
        finally:
            self._connection.close()

    async def _first_page(self) -> list[tuple[str, str]]:
        """Return some of the bucket's keys, each with a version id or ""."""
        if self.is_versioned:
            return listed_versions(await self._require(Message("GET", query={"versions": ""})))
        message = Message("GET", query={"list-type": "2"})
        return [(key, "") for key, _ in reply_of(parse_request(*message), await self._require(message)).entries]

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
