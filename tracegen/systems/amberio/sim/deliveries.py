"""The way from a simulated node to the targets of notifications and replicas."""

import asyncio
import contextvars
import random
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Protocol, TypeVar

from impl.base.errors import TargetUnavailable
from impl.config.apis import TargetSettings
from impl.services.jobs.delivery import Body, Reply
from tracegen.core.cluster import Response

LOST_SHARE: Final = 0.08
LATE_SHARE: Final = 0.15
LATE_S_MAX: Final = 4.0

T = TypeVar("T")


class Receiver(Protocol):
    """A webhook and an S3 store."""

    @property
    def is_down(self) -> bool: ...

    def notified(self, message: bytes) -> None: ...

    async def replicated(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> Response: ...


class SimDeliveryClient:
    """See `DeliveryClient`. If it `is_lossy`, some deliveries are lost, and some arrive long after their timeout."""

    def __init__(self, receiver: Receiver, seed: str, *, is_lossy: bool = True, late_s_max: float = LATE_S_MAX) -> None:
        self.under_way: list[asyncio.Task[object]] = []
        self._receiver = receiver
        self._rng = random.Random(f"{seed}/deliveries")
        self._is_lossy = is_lossy
        self._late_s_max = late_s_max

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        """Hand the message to the receiver."""

        async def arrive() -> None:
            self._receiver.notified(message)

        await self._deliver(arrive, is_lossy=self._is_lossy)

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        """The requests that begin and abort an upload always arrive, or the store would be left with that upload."""
        whole = b"".join([piece async for piece in body.pieces()])
        is_lossy = self._is_lossy and "?uploads" not in url and not (method == "DELETE" and "?uploadId" in url)
        response = await self._deliver(
            lambda: self._receiver.replicated(method, url, headers, whole), is_lossy=is_lossy
        )
        named = {name.decode(): value.decode("latin-1") for name, value in response.headers.items()}
        return Reply(response.status, named, response.body)

    async def _deliver(self, arrive: Callable[[], Awaitable[T]], *, is_lossy: bool) -> T:
        """A delivery in flight belongs to no node, so it outlives its sender."""
        if (is_lossy and self._rng.random() < LOST_SHARE) or self._receiver.is_down:
            raise TargetUnavailable("lost")
        late_s = self._rng.uniform(0, self._late_s_max) if is_lossy and self._rng.random() < LATE_SHARE else 0.0

        async def travel() -> T:
            await asyncio.sleep(late_s)
            return await arrive()

        task = contextvars.Context().run(asyncio.ensure_future, travel())
        self.under_way.append(task)
        if late_s:
            raise TargetUnavailable("no answer")
        return await asyncio.shield(task)
