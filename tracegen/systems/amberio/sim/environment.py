"""The clock, the chance, the network interface and the lock of a simulated node (`impl/environment.py`)."""

import asyncio
import random
from collections.abc import Callable
from typing import Final

from tracegen.backends.sim.loop import SimLoop
from tracegen.backends.sim.network import SimNetwork

CLUSTER_ID: Final = "simulated"
EPOCH_MS: Final = 1_800_000_000_000
"""The wall-clock time at which a run begins. Its value is arbitrary: nothing may depend on it."""


class SimClock:
    """Virtual time, with a wall clock that may be off by `skew_ms`.

    `last_skew_ms` is the skew when the node last read the clock; None if it never did.
    """

    def __init__(self, loop: SimLoop) -> None:
        self.skew_ms = 0
        self.last_skew_ms: int | None = None
        self._loop = loop

    def now_ms(self) -> int:
        self.last_skew_ms = self.skew_ms
        return EPOCH_MS + int(self._loop.time() * 1000) + self.skew_ms

    def monotonic_s(self) -> float:
        return self._loop.time()

    async def sleep(self, seconds: float) -> None:
        await self._loop.sleep(seconds)


class SimRandom:
    """Chance that follows from the seed."""

    def __init__(self, draw: random.Random) -> None:
        self._draw = draw

    def uniform(self) -> float:
        return self._draw.random()

    def token(self) -> str:
        return f"{self._draw.getrandbits(128):032x}"


class Dialler:
    """A node's network interface. Nodes use names as addresses."""

    def __init__(self, network: SimNetwork, name: str) -> None:
        self._network = network
        self._name = name

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None:
        await self._network.dial(self._name, host, factory)


class SimLock:
    """No other process can use a simulated disk, so this only notes when it was last released."""

    def __init__(self, loop: SimLoop) -> None:
        self.released_s: float | None = None
        self._loop = loop

    def release(self) -> None:
        self.released_s = self._loop.time()
