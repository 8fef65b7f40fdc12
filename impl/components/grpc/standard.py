"""gRPC's standard services, for load balancers and tools: health checking, and server reflection."""

from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import Final

from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection, reflection_pb2

from impl.base.environment import Clock
from impl.base.errors import NeverWritten, Overloaded
from impl.components.grpc.call import Call
from impl.components.grpc.schema import SERVICE, Message

HEALTH: Final = health_pb2.DESCRIPTOR.services_by_name["Health"]
REFLECTION: Final = reflection_pb2.DESCRIPTOR.services_by_name["ServerReflection"]
REFLECTION_V1: Final = "grpc.reflection.v1.ServerReflection"
"""The name of version 1 of the reflection service. The library has only v1alpha, whose messages are the same."""
WATCH_EVERY_S: Final = 0.5
WATCHES_MAX: Final = 1024
WATCHES_PER_ADDRESS_MAX: Final = 128


class Health:
    """The service `grpc.health.v1.Health`, which reports SERVING exactly when `/_ready` responds with 200."""

    def __init__(self, is_ready: Callable[[], bool], clock: Clock) -> None:
        self.is_stopping = False
        self._is_ready = is_ready
        self._clock = clock
        self._watches = Counter[str]()

    async def check(self, call: Call) -> None:
        """Reply with the node's current health. Raises NeverWritten (NOT_FOUND) if the service name is unknown."""
        if not await _is_about_us(call):
            raise NeverWritten(f"there is no such service; use {SERVICE}, or an empty name")
        await call.reply(status=self._status())

    async def watch(self, call: Call) -> None:
        """Send the node's current health and then each change, until the client cancels or the node stops.

        Raises Overloaded if the client's address, or the node as a whole, has too many such calls.
        """
        is_known = await _is_about_us(call)
        call.leave()  # it lasts as long as its connection, and needs no more memory
        address = call.client.address
        if self._watches[address] >= WATCHES_PER_ADDRESS_MAX or self._watches.total() >= WATCHES_MAX:
            raise Overloaded("too many Watch calls on this node; use Check")
        self._watches[address] += 1
        try:
            await self._report_changes(call, is_known)
        finally:
            self._watches -= Counter((address,))

    async def _report_changes(self, call: Call, is_known: bool) -> None:
        sent = ""
        while not call.is_cancelled:
            status = self._status() if is_known else "SERVICE_UNKNOWN"
            if status != sent:
                await call.reply(status=status)
                sent = status
            elif self.is_stopping:
                return
            else:
                await self._clock.sleep(WATCH_EVERY_S)

    def _status(self) -> str:
        return "SERVING" if self._is_ready() else "NOT_SERVING"


async def _is_about_us(call: Call) -> bool:
    return (await call.request()).service in ("", SERVICE)


async def reflect(call: Call) -> None:
    """Serve a `ServerReflectionInfo` call, which gives any client the schemas of the services."""

    async def requests() -> AsyncIterator[Message]:
        while (message := await call.receive()) is not None:
            yield message

    servicer = reflection.aio.ReflectionServicer((SERVICE, HEALTH.full_name, REFLECTION.full_name))
    async for message in servicer.ServerReflectionInfo(requests(), None):
        await call.send(message)
