"""A client for the two operations of Amazon SQS that a consumer needs, in its JSON protocol."""

import asyncio
import hashlib
import re
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Final

import msgspec

from impl.base.errors import OriginUnavailable
from impl.base.text_limits import split_url
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.requests import PAYLOAD_HASH, with_signature
from impl.origin.remote.client.transport import HttpRequest, TransportError

POLL_S: Final = 20
"""The time for which SQS waits for a message before it responds without one. This is the longest that it allows."""
MESSAGES_MAX: Final = 10
RESPONSE_BYTES_MAX: Final = 32 * 1024 * 1024
"""The maximum size of a response. It has space for ten messages of 1 MiB, even if JSON escapes every character."""
_REGION: Final = re.compile(r"\bsqs(?:-fips)?\.([a-z0-9-]+)\.(?:vpce\.)?(?:amazonaws\.com|api\.aws)")


class Message(msgspec.Struct, frozen=True, rename="pascal"):
    """A received message. SQS delivers it again unless it is deleted by its `receipt_handle`."""

    receipt_handle: str
    body: str = ""


class _Failure(msgspec.Struct, frozen=True, rename="pascal"):
    code: str = ""


class _Result(msgspec.Struct, frozen=True, rename="pascal"):
    messages: list[Message] | None = None
    failed: list[_Failure] | None = None


class EventQueue:
    """The queue at `Origin.event_queue_url`, which is reached with the key and the transport of the origin's client.

    Both methods raise OriginUnavailable if they fail. Their requests bypass the origin's link, so they affect neither
    the origin's health nor its counters.
    """

    def __init__(self, client: OriginClient) -> None:
        self._client = client

    async def receive(self) -> list[Message]:
        """Return the next few messages, or none if the queue stays empty for POLL_S."""
        result = await self._call("ReceiveMessage", {"MaxNumberOfMessages": MESSAGES_MAX, "WaitTimeSeconds": POLL_S})
        return (result.messages or [])[:MESSAGES_MAX]

    async def delete(self, messages: Sequence[Message]) -> None:
        """Delete the messages that one call of `receive` has returned. There must be at least one."""
        entries = [{"Id": str(at), "ReceiptHandle": each.receipt_handle} for at, each in enumerate(messages)]
        if failed := (await self._call("DeleteMessageBatch", {"Entries": entries})).failed:
            raise OriginUnavailable(f"DeleteMessageBatch fails for a message with {failed[0].code[:200]!r}")

    async def _call(self, action: str, fields: Mapping[str, object]) -> _Result:
        request, document = self._request(action, fields), bytearray()
        try:
            async with asyncio.timeout(request.read_timeout_s):
                with closing(await self._client.transport.send(request)) as response:
                    while len(document) <= RESPONSE_BYTES_MAX and (piece := await response.read()):
                        document += piece
        except (TransportError, TimeoutError) as error:
            raise OriginUnavailable(f"{action} gets no response: {str(error) or 'it has timed out'}") from None
        if response.status != 200:
            code = re.search(rb'(?:"__type" *: *"(?:[\w.]{1,100}#)?|<Code>)([\w.]{1,100})', document)
            reason = f"{response.status} {code[1].decode()}" if code else response.status
            raise OriginUnavailable(f"{action} gets {reason}; check the queue's URL and the key's permissions")
        try:
            return msgspec.json.decode(document, type=_Result)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            raise OriginUnavailable(f"the response to {action} is not from SQS; check the queue's URL") from None

    def _request(self, action: str, fields: Mapping[str, object]) -> HttpRequest:
        origin = self._client.origin
        queue, body = (
            split_url(origin.event_queue_url),
            msgspec.json.encode({"QueueUrl": origin.event_queue_url, **fields}),
        )
        headers = {
            "host": queue.netloc,
            "content-type": "application/x-amz-json-1.0",
            "x-amz-target": f"AmazonSQS.{action}",
            PAYLOAD_HASH: hashlib.sha256(body).hexdigest(),
        }
        url, timeout_s = f"{queue.scheme}://{queue.netloc}/", POLL_S + origin.read_timeout_s
        request = HttpRequest("POST", url, headers, body, origin.connect_timeout_s, timeout_s)
        region = found[1] if (found := _REGION.search(queue.netloc)) else origin.location.region
        return with_signature(request, self._client.key, "sqs", region, self._client.clock.now_ms())
