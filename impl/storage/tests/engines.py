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

from impl.environment import RealDisk
from impl.model import slot_of
from impl.storage import engines
from impl.storage.disks import join
from impl.storage.interface import Store
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.membership import Configured
from impl.storage.memory import Budget, Dictionary
from impl.storage.store import RegisterStore
from impl.storage.tests.rig import CACHE_BYTES, WAIT_S, Remembering
from impl.storage.tests.versions import Versions
from impl.trace import Tracer

SLOTS: Final = 16
MEMORY: Final = Path("/dev/shm")
QUICK: Final = MEMORY if os.access(MEMORY, os.W_OK) else None
"""Where many small stores are made: what a power cut leaves is not asked here, so no fsync need wait."""

Engine = Callable[[Path, int], Store]
"""Opens the store of a node in a directory, with a cache of so many bytes; `begin` was not called yet."""
Story = Callable[[Store], Awaitable[None]]


def slot(path: str) -> int:
    return slot_of(path, SLOTS)


def one_disk(name: str, directory: Path, cache_bytes: int) -> RegisterStore:
    engine = engines.open_engine(name, directory, engines.Opening(RealDisk(), Budget(1 << 30)))
    return RegisterStore(engine, cache_bytes, is_tiered=lambda _: True, slot_of=slot)


def memory(directory: Path, cache_bytes: int) -> Store:
    """The engine `memory`, but a restart finds its dictionary again; `test_memory.py` has what it really finds."""
    engine = KeyValueEngine(_dictionary(directory))
    return RegisterStore(engine, cache_bytes, is_tiered=lambda _: True, slot_of=slot)


def log_tier(directory: Path, cache_bytes: int) -> Store:
    """The hot tier of impl/logtier, which is not among those that `storage.engine` can name."""
    engine = KeyValueEngine(Versions(directory / "hot"))
    return RegisterStore(engine, cache_bytes, is_tiered=lambda _: True, slot_of=slot)


@lru_cache(maxsize=8)
def _dictionary(directory: Path) -> Dictionary:
    return Dictionary(directory, Budget(1 << 30))


def two_disks(directory: Path, cache_bytes: int) -> Store:
    places = [Configured(directory / name, 1.0) for name in ("a", "b")]
    for place in places:
        place.path.mkdir(exist_ok=True)
    return join("n1", places, [one_disk("sqlite", place.path, cache_bytes) for place in places], SLOTS)[0]


ENGINES: Final[Mapping[str, Engine]] = {
    **{name: partial(one_disk, name) for name, kind in engines.ENGINES.items() if kind.is_durable},
    "memory": memory,
    "log tier": log_tier,
    "two disks": two_disks,
}
every_engine = pytest.mark.parametrize("engine", ENGINES.values(), ids=ENGINES.keys())


@asynccontextmanager
async def serving(
    engine: Engine, directory: Path, tracer: Tracer | None = None, cache_bytes: int = CACHE_BYTES
) -> AsyncIterator[Store]:
    """The store of a node from its start to its end."""
    store = engine(directory, cache_bytes)
    if not store.is_initialised:
        store.initialise(1, ())
    store.begin()
    store.start(asyncio.get_running_loop(), tracer or Remembering())
    try:
        yield store
    finally:
        await store.close()


def play(engine: Engine, directory: Path, *stories: Story) -> None:
    """Play each story on the same node, which restarts in between."""

    async def run() -> None:
        for story in stories:
            async with asyncio.timeout(3 * WAIT_S), serving(engine, directory) as store:
                await story(store)

    asyncio.run(run())


@contextmanager
def scratch() -> Iterator[Path]:
    """A directory for one example of a property."""
    with tempfile.TemporaryDirectory(dir=QUICK) as directory:
        yield Path(directory)
