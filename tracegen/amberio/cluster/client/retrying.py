"""Repeats requests until they have a definite result."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

import msgspec

from tracegen.amberio.cluster.client.sender import NO_RESPONSE, ROOT_KEY, Unavailable, send_once
from tracegen.amberio.cluster.scripting import TIMEOUT_S, BrokenPromise, until
from tracegen.core.cluster import Cluster, Response

BLOBS: Final = "/_/api/v1/blobs"
ORIGINS: Final = "/_admin/v1/origins"
AS_ROOT: Final = {"authorization": f"Bearer the-bearer-token-of-{ROOT_KEY.id}"}
"""The header with which a request of a `Client` may use the admin API."""
RETRY_FOR_S: Final = 60.0
PAUSE_S: Final = 0.2

Result = TypeVar("Result")


async def retried(
    attempt: Callable[[], Awaitable[Result]], for_s: float = RETRY_FOR_S, pause_s: float = PAUSE_S
) -> Result:
    """Call `attempt` until it does not raise `Unavailable`, and return its result.

    Attempts are `pause_s` apart. Once `for_s` has passed, the last `Unavailable` is raised to the caller.
    """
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
    """An HTTP client for test scripts, which sends unsigned requests to the nodes of a cluster.

    A request goes to the node named by its argument `at`, or else to a random ready node. A target without a leading
    slash is the path of a blob in the native API. Further keyword arguments are headers, with underscores in place of
    hyphens, such as `if_match`.

    Attributes:
        ready: Returns the names of the nodes that can take requests now.
        timeout_s: The time limit of one attempt.
        retry_for_s: The time for which a request is retried.
    """

    cluster: Cluster
    ready: Callable[[], Sequence[str]] = tuple
    rng: random.Random = field(default_factory=lambda: random.Random(0))
    timeout_s: float = TIMEOUT_S
    retry_for_s: float = RETRY_FOR_S

    async def ask(self, method: str, target: str, body: bytes = b"", *, at: str = "", **headers: str) -> Response:
        """Send a request once, and return its response, or `NO_RESPONSE` (status 0) if none arrives.

        The request goes to the node `at`, or else to a random ready node.

        Raises:
            BrokenPromise: No node is named, and none becomes ready in time.
        """
        await until("a node is ready", lambda: at or self.ready())
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        node, target = at or self.rng.choice(self.ready()), target if target.startswith("/") else f"{BLOBS}/{target}"
        return await send_once(self.cluster, node, method, target, body, named, self.timeout_s) or NO_RESPONSE

    async def must(
        self, status: int | tuple[int, ...], method: str, target: str, body: bytes = b"", /, **headers: str
    ) -> Response:
        """Send a request that must get `status`, or one of a tuple of statuses, and return the response.

        The request is retried after a 503 or no response. The keyword `at` selects a node, and all others are headers.

        Raises:
            Unavailable: The retries have not succeeded within `retry_for_s`.
            BrokenPromise: The response has any other unexpected status.
        """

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
        """Create an S3 bucket and configure it. For example, `versioning=XML` puts XML at `/BUCKET?versioning`."""
        await self.must(200, "PUT", f"/{bucket}")
        for name, document in settings.items():
            await self.must((200, 204), "PUT", f"/{bucket}?{name}", document.encode())

    async def json(self, target: str, at: str = "") -> Any:
        """Send a GET with retries, and return its decoded JSON body. Raise `BrokenPromise` unless the status is 200."""
        return msgspec.json.decode((await self.must(200, "GET", target, at=at)).body)

    async def shipping(self, at: str = "") -> Any:
        """Return a node's backlog for its origins, as the admin API reports it to the root key."""
        return msgspec.json.decode((await self.must(200, "GET", f"{ORIGINS}/shipping", at=at, **AS_ROOT)).body)

    async def listed(self, target: str = BLOBS) -> list[str]:
        """Return all paths in a listing of the native API, by default of all objects. Each page fetches two."""
        pages = [await self.json(f"{target}?limit=2")]
        while cursor := pages[-1]["next_cursor"]:
            pages.append(await self.json(f"{target}?limit=2&cursor={cursor}"))
        return [item["path"] for page in pages for item in page["items"]]
