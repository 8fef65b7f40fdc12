"""The interface of the clients that turn steps into requests, and the sender that they use."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from tracegen.amberio.cluster.client.retrying import PAUSE_S
from tracegen.amberio.cluster.client.sender import Sender, Unavailable
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.model.steps import Reply
from tracegen.amberio.sequences.features import Setup
from tracegen.core.cluster import Response

ATTEMPT_S: Final = 20.0
"""The timeout of one attempt. It outlasts any fault, so a node finishes an attempt before the next begins."""


@dataclass(kw_only=True)
class StepSender(Sender):
    """The sender of the requests for one attempt of a step, to one node.

    All attempts of a step have the same `invocation_id`, by which the server recognizes retries.
    """

    deployment: Deployment
    setup: Setup
    invocation_id: str
    pauses_s: Iterator[float]

    async def pause_between_pages(self) -> None:
        """Wait before the request for a list's next page, if the step's parameter `Pauses` has a pause left."""
        if pause_s := next(self.pauses_s, 0):
            await asyncio.sleep(pause_s)

    async def send_unsigned(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Response:
        if self.cluster.state(self.node) == "gone":
            raise Unavailable(f"{self.node} is down")
        if method in ("GET", "HEAD") and not target.startswith("/_"):
            headers = {**headers, **await self.deployment.follower_headers()}
        try:
            return await super().send_unsigned(
                method, target, {"amz-sdk-invocation-id": self.invocation_id, **headers}, body
            )
        except Unavailable as error:
            if b"a second; slow down" not in error.response.body:
                raise
        await asyncio.sleep(PAUSE_S)  # a step of many requests would exceed its rate limit in every attempt
        return await self.send_unsigned(method, target, headers, body)


Translation = Callable[[StepSender, str, dict[str, Any]], Awaitable[Reply]]
"""The client of one API: a function that takes a sender, an operation's name and its parameters.

The parameters have real bytes, times and server-chosen values in place of `Content`, `Moment` and `Chosen`, and the
function may change the dict. It returns any definite response, including an error, as a `Reply` in the form that the
model predicts. It raises `Unavailable` if the attempt should be retried.
"""
