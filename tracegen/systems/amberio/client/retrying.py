"""Repeats requests until they have a definite result."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

import msgspec

from tracegen.core.cluster import Cluster, Response
from tracegen.systems.amberio.client.sender import NO_RESPONSE, Unavailable, send_once
from tracegen.systems.amberio.scripting import TIMEOUT_S, BrokenPromise, until

BLOBS: Final = "/_/api/v1/blobs"
RETRY_FOR_S: Final = 60.0
PAUSE_S: Final = 0.2

Result = TypeVar("Result")


async def retried(
    attempt: Callable[[], Awaitable[Result]], for_s: float = RETRY_FOR_S, pause_s: float = PAUSE_S
) -> Result:
    """Return the result of the first attempt that does not raise Unavailable. After `for_s`, raise that error."""
    clock = asyncio.get_running_loop().time
    end_s = clock() + for_s
    while True:
        try:
            return await attempt()
        except Unavailable:
            if clock() >= end_s:
                raise
        await asyncio.sleep(pause_s)


@dataclass
class Client:
    """Sends the requests of a script, each to the node `at`, or else to a random one of those that are `ready`.

    A target without a leading slash is that blob of the native API. Further keyword arguments are headers, with
    underscores in place of hyphens. `timeout_s` limits one attempt, and `retry_for_s` all attempts of a request.
    """

    cluster: Cluster
    ready: Callable[[], Sequence[str]] = tuple
    rng: random.Random = field(default_factory=lambda: random.Random(0))
    timeout_s: float = TIMEOUT_S
    retry_for_s: float = RETRY_FOR_S

    async def ask(self, method: str, target: str, body: bytes = b"", *, at: str = "", **headers: str) -> Response:
        """Make one attempt, and return its response or NO_RESPONSE."""
        await until("a node is ready", lambda: at or self.ready())
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        node, target = at or self.rng.choice(self.ready()), target if target.startswith("/") else f"{BLOBS}/{target}"
        return await send_once(self.cluster, node, method, target, body, named, self.timeout_s) or NO_RESPONSE

    async def must(
        self, status: int | tuple[int, ...], method: str, target: str, body: bytes = b"", /, **headers: str
    ) -> Response:
        """Return a response with such a status. Retry after a 503 or no response; otherwise raise BrokenPromise."""

        async def attempt() -> Response:
            response = await self.ask(method, target, body, **headers)
            if response.status in (status if isinstance(status, tuple) else (status,)):
                return response
            error = Unavailable if response.status in (503, NO_RESPONSE.status) else BrokenPromise
            raise error(
                f"{method} {target:.100} is answered with {response.status} {response.body[:300]!r}, and not {status}"
            )

        return await retried(attempt, self.retry_for_s)

    async def create(self, bucket: str, **settings: str) -> None:
        """Create a bucket, and put each of these documents at the subresource of its name."""
        await self.must(200, "PUT", f"/{bucket}")
        for name, document in settings.items():
            await self.must((200, 204), "PUT", f"/{bucket}?{name}", document.encode())

    async def json(self, target: str, at: str = "") -> Any:
        """Return the decoded response to a GET."""
        return msgspec.json.decode((await self.must(200, "GET", target, at=at)).body)

    async def listed(self, target: str = BLOBS) -> list[str]:
        """Return all paths that have an object, or those of another native list, two at a time."""
        pages = [await self.json(f"{target}?limit=2")]
        while cursor := pages[-1]["next_cursor"]:
            pages.append(await self.json(f"{target}?limit=2&cursor={cursor}"))
        return [item["path"] for page in pages for item in page["items"]]
