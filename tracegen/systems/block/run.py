"""One run against a device: rounds of random requests, each ended by a break and followed by a read of everything."""

import asyncio
import random
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, Protocol

from checker.history.blocks import BlockRequest
from checker.progress import Notify
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.systems.block.load import Device, DeviceError, Load

CONNECTIONS_MAX: Final = 4
RETRY_S: Final = 0.05
PAUSE_S: Final = 0.002
"""Between a client's requests while the server is being broken, which may take a while."""


class Connection(Device, Protocol):
    """A device that is reached over the network."""

    async def cut(self) -> None:
        """Drop the connection; requests in flight fail."""


@dataclass(frozen=True)
class Plan:
    """`requests` of each round are sent, `depth` at a time, before its break. Any one step may take `timeout_s`."""

    rounds: int = 20
    requests: int = 200
    depth: int = 8
    blocks: int = 128
    seed: int = 1
    timeout_s: float = 60.0


class Run:
    """`crash` breaks the server while requests are in flight; without it, only the connections are cut."""

    def __init__(
        self, plan: Plan, connect: Callable[[], Awaitable[Connection]], crash: Callable[[], Awaitable[None]] | None
    ) -> None:
        self.load = Load(plan.blocks, secrets.randbits(64), RunClock().now_us)
        self._plan = plan
        self._connect = connect
        self._crash = crash
        self._rng = random.Random(plan.seed)
        self._connections: list[Connection] = []
        self._session = 0
        self._trouble = ""

    async def execute(self, notify: Notify = lambda _: None) -> None:
        """Raises HarnessError if the device does not come back; the history so far can still be judged."""
        try:
            await self._begin_session(is_first=True)
            for number in range(1, self._plan.rounds + 1):
                notify(f"round {number} of {self._plan.rounds}")
                await self._load_and_break()
                await self._begin_session(is_first=False)
        except TimeoutError:
            raise HarnessError(f"no progress for {self._plan.timeout_s:g} s: {self._trouble}") from None
        finally:
            await self._cut()

    async def _begin_session(self, *, is_first: bool) -> None:
        async with asyncio.timeout(self._plan.timeout_s):
            self._trouble = "the device does not answer"
            while True:
                try:
                    return await self._connect_and_read(is_first)
                except DeviceError as error:
                    self._trouble = str(error)
                await self._cut()
                await asyncio.sleep(RETRY_S)

    async def _connect_and_read(self, is_first: bool) -> None:
        self._session += 1
        self._connections.append(device := await self._connect())
        for _ in range(1, min(CONNECTIONS_MAX, self._plan.depth) if "multi-conn" in device.abilities else 1):
            self._connections.append(await self._connect())
        steps = [self.load.everything(self._session)]
        if is_first:
            flush = [BlockRequest(session=self._session, kind="flush")] if "flush" in device.abilities else []
            steps = [self.load.everything(self._session, "write"), *flush, *steps]
        for request in steps:
            if not await self.load.perform(device, request):
                raise DeviceError(f"a {request.kind} of {self._plan.blocks} blocks fails; is it read-only, or smaller?")

    async def _load_and_break(self) -> None:
        enough, is_due = len(self.load.history) + self._plan.requests, asyncio.Event()

        async def client(device: Connection) -> None:
            while self._connections:
                if len(self.load.history) >= enough:
                    is_due.set()
                is_done = await self.load.perform(device, self.load.draw(self._rng, self._session, device.abilities))
                if is_due.is_set():
                    if not is_done:
                        return
                    await asyncio.sleep(PAUSE_S)

        devices = (self._connections * self._plan.depth)[: self._plan.depth]
        clients = [asyncio.create_task(client(device)) for device in devices]
        try:
            async with asyncio.timeout(self._plan.timeout_s):
                self._trouble = "a round does not end; give fewer --requests, or more --patience"
                await is_due.wait()
                if self._crash is not None:
                    await self._crash()
        finally:
            is_due.set()
            await self._cut()
            await asyncio.gather(*clients)

    async def _cut(self) -> None:
        connections, self._connections = self._connections, []
        await asyncio.gather(*(each.cut() for each in connections))
