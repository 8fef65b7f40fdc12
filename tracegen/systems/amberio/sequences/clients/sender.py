"""What the translation of a step into requests works with."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from tracegen.core.cluster import Response
from tracegen.systems.amberio.client.retrying import PAUSE_S
from tracegen.systems.amberio.client.sender import Sender, Unavailable
from tracegen.systems.amberio.deployment.interface import Deployment
from tracegen.systems.amberio.model.steps import Reply
from tracegen.systems.amberio.sequences.features import Setup

ATTEMPT_S: Final = 20.0
"""Longer than any fault, so that a node is done with an attempt before the next one begins."""


@dataclass(kw_only=True)
class StepSender(Sender):
    """Sends the requests of one attempt of a step. `invocation_id` is the same in all attempts."""

    deployment: Deployment
    setup: Setup
    invocation_id: str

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
"""Executes the operation of this name. Its parameters have bytes, times and the server's values in place of symbols."""
