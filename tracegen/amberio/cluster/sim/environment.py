"""The clock, randomness, network interface, lock and disk space of a simulated node (`impl/base/environment.py`)."""

import asyncio
import random
from collections.abc import Callable
from typing import Final

from tracegen.amberio.cluster.sim.network import SimNetwork
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.backends.sim.loop import SimLoop

CLUSTER_ID: Final = "simulated"
EPOCH_MS: Final = 1_800_000_000_000
"""The wall-clock time at which a run begins. Its value is arbitrary: nothing may depend on it."""


class SimClock:
    """A node's clock in virtual time, whose wall-clock reading can be skewed.

    Attributes:
        skew_ms: The offset that is added to the wall clock. The monotonic clock is unaffected.
        last_skew_ms: The skew when the node last read the wall clock, or None if it never has.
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
    """A node's source of random numbers and tokens, which draws from a seeded generator so that runs repeat."""

    def __init__(self, draw: random.Random) -> None:
        self._draw = draw

    def uniform(self) -> float:
        return self._draw.random()

    def token(self) -> str:
        return f"{self._draw.getrandbits(128):032x}"


class Dialler:
    """The interface through which a node opens connections on the simulated network. Node names serve as hosts."""

    def __init__(self, network: SimNetwork, name: str) -> None:
        self._network = network
        self._name = name

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None:
        await self._network.dial(self._name, host, factory)


class SimLock:
    """A stand-in for the lock on a data directory, which only records when it was last released.

    No locking is needed, because no other process can use a simulated disk.
    """

    def __init__(self, loop: SimLoop) -> None:
        self.released_s: float | None = None
        self._loop = loop

    def release(self) -> None:
        self.released_s = self._loop.time()


TOTAL_BYTES: Final = 4 * 1024 * 1024
"""The size that a simulated disk reports. It is small, so that a run's deletes can use up the reserved space."""
UNLIMITED_BYTES: Final = 1 << 40


class SimSpace:
    """The free and the reserved space of a simulated disk. Implements `impl.storage.reserve.Space`.

    Like the disk, this object outlives the node's incarnations.
    """

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._reserved_bytes = 0
        self._most_bytes = 0

    @property
    def is_short(self) -> bool:
        """Whether the reserved space is currently below the largest size that it has had."""
        return self._reserved_bytes < self._most_bytes

    def total_bytes(self) -> int:
        return TOTAL_BYTES

    def free_bytes(self) -> int:
        return UNLIMITED_BYTES if self._disk.free_bytes is None else self._disk.free_bytes

    def file_system(self) -> SimDisk:
        return self._disk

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
