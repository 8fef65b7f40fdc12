"""The implementations of the store that `test_conformance*.py` try: each engine, and several disks."""

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

import pytest

from impl.base.environment import RealDisk
from impl.base.model import slot_of
from impl.storage import engines
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engine import Engine
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.memory import Dictionary, MemoryQuota
from impl.storage.store import Store
from impl.storage.tests.rig import CACHE_BYTES, WAIT_S, Remembering
from impl.storage.tests.versions import Versions
from impl.tracing.tracer import Tracer

SLOTS: Final = 16
MEMORY: Final = Path("/dev/shm")
QUICK: Final = MEMORY if os.access(MEMORY, os.W_OK) else None
"""An in-memory directory for temporary stores, or None. These tests cut no power, so they need no real fsync."""

OpenStore = Callable[[Path, int], Store]
"""A function that opens a store from its directory and its cache size in bytes, without calling `begin`."""
Scenario = Callable[[Store], Awaitable[None]]


def slot(path: str) -> int:
    return slot_of(path, SLOTS)


def _store(cache_bytes: int, *opened: Engine) -> Store:
    options = StoreOptions("n1", cache_bytes, SLOTS)
    return Store([DataDisk(engine, options) for engine in opened], options)


def _open(name: str, directory: Path) -> Engine:
    directory.mkdir(exist_ok=True)
    return engines.open_engine(name, directory, engines.EngineOptions(RealDisk(), MemoryQuota(1 << 30)))


def one_disk(name: str, directory: Path, cache_bytes: int) -> Store:
    return _store(cache_bytes, _open(name, directory))


def memory(directory: Path, cache_bytes: int) -> Store:
    """Open a store on the engine `memory`, with contents that survive a restart.

    A real restart loses the contents, which `test_memory.py` tests.
    """
    engine = KeyValueEngine(_dictionary(directory))
    return _store(cache_bytes, engine)


def log_tier(directory: Path, cache_bytes: int) -> Store:
    """Open a store on the hot tier of impl/components/logtier, which `storage.engine` cannot select."""
    engine = KeyValueEngine(Versions(directory / "hot"))
    return _store(cache_bytes, engine)


@lru_cache(maxsize=8)
def _dictionary(directory: Path) -> Dictionary:
    return Dictionary(directory, MemoryQuota(1 << 30))


def two_disks(directory: Path, cache_bytes: int) -> Store:
    return _store(cache_bytes, _open("sqlite", directory / "a"), _open("sqlite", directory / "b"))


ENGINES: Final[Mapping[str, OpenStore]] = {
    **{name: partial(one_disk, name) for name, kind in engines.ENGINES.items() if kind.is_durable},
    "memory": memory,
    "log tier": log_tier,
    "two disks": two_disks,
}
every_engine = pytest.mark.parametrize("engine", ENGINES.values(), ids=ENGINES.keys())


@asynccontextmanager
async def serving(
    engine: OpenStore, directory: Path, tracer: Tracer | None = None, cache_bytes: int = CACHE_BYTES
) -> AsyncIterator[Store]:
    """Open and start a store, yield it, and close it afterwards."""
    store = engine(directory, cache_bytes)
    if not store.records.is_initialised:
        store.records.initialise(1, ())
    store.records.begin()
    store.start(asyncio.get_running_loop(), tracer or Remembering())
    try:
        yield store
    finally:
        await store.close()


def play(engine: OpenStore, directory: Path, *scenarios: Scenario) -> None:
    """Play each scenario on the same node, which restarts in between."""

    async def run() -> None:
        for scenario in scenarios:
            async with asyncio.timeout(3 * WAIT_S), serving(engine, directory) as store:
                await scenario(store)

    asyncio.run(run())


@contextmanager
def scratch() -> Iterator[Path]:
    """Yield a temporary directory for one example of a property test."""
    with tempfile.TemporaryDirectory(dir=QUICK) as directory:
        yield Path(directory)
