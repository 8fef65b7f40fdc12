"""The simulated network between a node and the targets of its notifications and its replication."""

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
    """The destination of simulated deliveries, which acts both as a webhook and as a remote S3 store.

    `notified` is called with each notification, and `replicated` must answer each S3 request. Calls may come late and
    out of order. While `is_down` is true, new deliveries fail without a call.
    """

    @property
    def is_down(self) -> bool: ...

    def notified(self, message: bytes) -> None: ...

    async def replicated(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> Response: ...


class SimDeliveryClient:
    """A `DeliveryClient` that passes notifications and replication requests to a `Receiver` in the simulation.

    If `is_lossy` is true, some deliveries are lost, and some fail for the sender but arrive up to `late_s_max` later.
    """

    def __init__(self, receiver: Receiver, seed: str, *, is_lossy: bool = True, late_s_max: float = LATE_S_MAX) -> None:
        self.under_way: list[asyncio.Task[object]] = []
        self._receiver = receiver
        self._rng = random.Random(f"{seed}/deliveries")
        self._is_lossy = is_lossy
        self._late_s_max = late_s_max

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        """Deliver a notification to the receiver. Raises TargetUnavailable if the delivery is lost or late."""

        async def arrive() -> None:
            self._receiver.notified(message)

        await self._deliver(arrive, is_lossy=self._is_lossy)

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        """Deliver an S3 request to the receiver, and return its reply.

        Requests that begin or abort a multipart upload are never lost or late, because the store would be left with an
        open upload.

        Raises:
            TargetUnavailable: The receiver is down, or the request is lost or will arrive late.
        """
        whole = b"".join([piece async for piece in body.pieces()])
        is_lossy = self._is_lossy and "?uploads" not in url and not (method == "DELETE" and "?uploadId" in url)
        response = await self._deliver(
            lambda: self._receiver.replicated(method, url, headers, whole), is_lossy=is_lossy
        )
        named = {name.decode(): value.decode("latin-1") for name, value in response.headers.items()}
        return Reply(response.status, named, response.body)

    async def _deliver(self, arrive: Callable[[], Awaitable[T]], *, is_lossy: bool) -> T:
        """Run `arrive` and return its result, or raise TargetUnavailable if the delivery is lost or late.

        A delivery in flight belongs to no node, so it outlives its sender.
        """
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
