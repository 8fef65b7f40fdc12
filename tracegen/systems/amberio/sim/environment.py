"""The clock, randomness, network interface, lock and disk space of a simulated node (`impl/base/environment.py`)."""

import asyncio
import random
from collections.abc import Callable
from typing import Final

from tracegen.backends.sim.loop import SimLoop
from tracegen.backends.sim.network import SimNetwork
from tracegen.backends.sim.vfs import SimDisk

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
    """Randomness that follows from the seed."""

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


TOTAL_BYTES: Final = 4 * 1024 * 1024
"""Makes the reserve small enough for a run's deletes to use it up."""
UNLIMITED_BYTES: Final = 1 << 40


class SimSpace:
    """Free and reserved space (`impl.storage.reserve.Space`). Like its disk, it outlives the node's incarnations."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._reserved_bytes = 0
        self._most_bytes = 0

    @property
    def is_short(self) -> bool:
        """Is less reserved than once was?"""
        return self._reserved_bytes < self._most_bytes

    def total_bytes(self) -> int:
        return TOTAL_BYTES

    def free_bytes(self) -> int:
        return UNLIMITED_BYTES if self._disk.free_bytes is None else self._disk.free_bytes

    def grow(self, size_bytes: int) -> bool:
        if size_bytes - self._reserved_bytes > self.free_bytes():
            return False
        self._resize(max(size_bytes, self._reserved_bytes))
        return True

    def shrink(self, size_bytes: int) -> None:
        self._resize(min(size_bytes, self._reserved_bytes))

    def _resize(self, size_bytes: int) -> None:
        if self._disk.free_bytes is not None:
            self._disk.free_bytes -= size_bytes - self._reserved_bytes
        self._reserved_bytes, self._most_bytes = size_bytes, max(size_bytes, self._most_bytes)
