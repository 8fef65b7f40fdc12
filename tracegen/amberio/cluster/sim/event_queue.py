"""A simulated SQS queue, from which nodes receive the event notifications of a shared origin."""

import asyncio
import itertools
import json
from contextlib import suppress
from typing import Final, NamedTuple

from tracegen.core.cluster import Response

VISIBILITY_TIMEOUT_S: Final = 2.0
"""The time after which a received message is delivered again, unless it has been deleted."""


class _Message(NamedTuple):
    body: str
    deleted: asyncio.Event


class SimQueue:
    """A queue that delivers each message at least once, with long polling. Implements `EventQueue`.

    Nodes reach the queue over their routes to the origin, so the faults of those routes apply to it too.
    """

    def __init__(self, name: str) -> None:
        self.url = f"https://sqs.us-east-1.amazonaws.com/000000000000/{name}"
        self._numbers = itertools.count()
        self._messages: dict[str, _Message] = {}
        self._visible: list[str] = []
        self._arrived = asyncio.Event()

    async def deliver(self, body: str) -> None:
        message = self._messages[handle := str(next(self._numbers))] = _Message(body, asyncio.Event())
        self._make_visible(handle)
        await message.deleted.wait()

    async def respond(self, action: str, body: bytes) -> Response:
        """Execute a request in SQS's JSON protocol. `action` is the value of its header `x-amz-target`."""
        request = json.loads(body)
        if action == "AmazonSQS.ReceiveMessage":
            result = {"Messages": await self._receive(request["MaxNumberOfMessages"], request["WaitTimeSeconds"])}
        elif action == "AmazonSQS.DeleteMessageBatch":
            for entry in request["Entries"]:
                self._messages[entry["ReceiptHandle"]].deleted.set()
            result = {"Successful": [{"Id": entry["Id"]} for entry in request["Entries"]]}
        else:
            return Response(400, {}, b'{"__type": "InvalidAction"}')
        return Response(200, {}, json.dumps(result).encode())

    async def _receive(self, count_max: int, wait_s: float) -> list[dict[str, str]]:
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not self._visible:
                    self._arrived.clear()
                    await self._arrived.wait()
        handles, self._visible = self._visible[:count_max], self._visible[count_max:]
        for handle in handles:
            asyncio.get_running_loop().call_later(VISIBILITY_TIMEOUT_S, self._make_visible, handle)
        return [{"ReceiptHandle": handle, "Body": self._messages[handle].body} for handle in handles]

    def _make_visible(self, handle: str) -> None:
        if not self._messages[handle].deleted.is_set():
            self._visible.append(handle)
            self._arrived.set()
