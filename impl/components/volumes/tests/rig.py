"""Nodes that share a store in memory, for tests that decide exactly when a write to it takes effect."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from impl.base.environment import RealRandom
from impl.components.volumes.catalog import VolumeCatalog, VolumeHolder
from impl.components.volumes.collector import VolumeCollector
from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.gateway import Gateway
from impl.components.volumes.log.objects import Backing, TaggedValue, VolumeLayout
from impl.components.volumes.operations import Operations

SECTOR: Final = 512
TINY: Final = VolumeLayout(
    slots=3, inline_bytes=SECTOR, extent_bytes=3 * SECTOR, chunk_bytes=4 * SECTOR, fanout=2, height=2
)
SIZE: Final = TINY.span_bytes(TINY.height)


class MemoryStore:
    """An in-memory `Store` that awaits `before("get" or "put", path)` before each read and write."""

    def __init__(self, registers: dict[str, TaggedValue]) -> None:
        self.registers = registers
        self.read_bytes = 0
        self.before: Callable[[str, str], Awaitable[object]] = lambda verb, path: asyncio.sleep(0)

    async def get(self, path: str, known: TaggedValue | None = None) -> TaggedValue | None:
        await self.before("get", path)
        return self.registers.get(path)

    async def read(self, path: str, span: range) -> bytes | None:
        if (found := await self.get(path)) is None:
            return None
        self.read_bytes += len(content := found.body[span.start : span.stop])
        return content

    async def put(self, path: str, value: TaggedValue, expected: int | None = None) -> bool:
        await self.before("put", path)
        if expected not in (None, self.registers.get(path, TaggedValue(0, b"")).tag):
            return False
        self.registers[path] = value
        return True

    async def prepare(self, path: str) -> None:
        pass

    async def delete(self, path: str) -> None:
        self.registers.pop(path, None)

    async def tags(self, prefix: str) -> AsyncIterator[tuple[str, int]]:
        for path, value in sorted(self.registers.items()):
            if path.startswith(prefix):
                yield path, value.tag


class JumpingClock:
    """A simulated clock in which `sleep` advances the time and returns at once."""

    now_s = 0.0

    def now_ms(self) -> int:
        return int(1000 * self.now_s)

    def monotonic_s(self) -> float:
        return self.now_s

    async def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        await asyncio.sleep(0)


class Rig:
    """The volume service of one node, which considers other nodes dead unless they are in `alive`."""

    def __init__(self, registers: dict[str, TaggedValue] | None = None, node: str = "n1", cache_bytes: int = 0) -> None:
        self.registers = {} if registers is None else registers
        self.store, self.clock = MemoryStore(self.registers), JumpingClock()
        self.alive: set[str] = set()
        self.catalog = VolumeCatalog(Backing(self.store, RealRandom(), cache_bytes), self.clock)
        self.gateway = Gateway(self.catalog, VolumeHolder(node, 1), lambda holder: holder.node in self.alive)
        self.operations, self.collector = Operations(self.gateway), VolumeCollector(self.catalog)

    @contextlib.asynccontextmanager
    async def open(self, name: str = "v", client: str | None = None) -> AsyncIterator[VolumeDevice]:
        async with self.gateway.open(await self.gateway.find(name, client)) as disk:
            yield disk

    async def read(self, name: str = "v") -> bytes:
        async with self.open(name) as disk:
            return await disk.read(0, disk.size_bytes)

    def after_crash(self) -> "Rig":
        """Return another node with a copy of the durable state, as if this node had crashed now."""
        return Rig(dict(self.registers), "n2")


def filled(value: int, sectors: int = SIZE // SECTOR) -> bytes:
    return bytes([value]) * (sectors * SECTOR)
