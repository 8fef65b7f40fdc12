"""Opens a store as a node does, and fills it with more than SQLite's cache holds."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

from impl.environment import RealDisk
from impl.model import NO_BALLOT, Ballot, Head, Register, slot_of
from impl.protocol.acceptor import on_accept, on_prepare
from impl.protocol.messages import Accept, Prepare
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.memory import MemoryQuota
from impl.storage.steps import Decide
from impl.storage.store import Store
from impl.trace import NoTrace

REGISTERS: Final = 1500
SIZES: Final = (0, 10, 300, 2000, 9000)
"""Of bodies; the largest overflow their page."""
TIERED: Final = "tiered/"
CACHE_BYTES: Final = 64 << 10


@dataclass(frozen=True)
class Contents:
    """What a store has acknowledged: its registers by path, and the last ballot round that it gave out."""

    registers: dict[str, Register]
    rounds: int


@asynccontextmanager
async def started(directory: Path, *, is_only_copy: bool = False) -> AsyncIterator[Store]:
    """The store in this directory. Raises AmberioError."""
    engine = open_engine("sqlite", directory, EngineOptions(RealDisk(), MemoryQuota(0)))
    options = StoreOptions(
        "n1", CACHE_BYTES, is_tiered=lambda path: path.startswith(TIERED), is_only_copy=lambda: is_only_copy
    )
    store = Store([DataDisk(engine, options)], options)
    try:
        if not store.records.is_initialised:
            store.records.initialise(1, ())
        store.records.begin()
        store.start(asyncio.get_running_loop(), NoTrace())
    except BaseException:
        store.abandon()
        raise
    try:
        yield store
    finally:
        await store.close()


async def fill(directory: Path, rng: Random) -> Contents:
    """Write objects, tombstones and promises; then overwrite some with less, which leaves free pages."""
    paths = [f"{rng.choice((TIERED, 'local/'))}{rng.randbytes(12).hex()}" for _ in range(REGISTERS)]
    registers: dict[str, Register] = {}
    async with started(directory) as store:
        for round, some, sizes in ((1, paths, SIZES), (2, paths[::10], SIZES[:1])):
            steps = [store.registers.apply(path, slot_of(path), _step(path, round, sizes, rng)) for path in some]
            registers |= {path: done.register for path, done in zip(some, await asyncio.gather(*steps), strict=True)}
        return Contents(registers, await store.records.reserve_rounds(10) + 9)


def writing(path: str, round: int, body: bytes | None) -> Decide:
    """The step that accepts this body, or a deletion for None."""
    etag = None if body is None else f"etag{round}"
    head = Head(round, body is None, etag, len(body or b""), "text/plain", 1_700_000_000_000, body, (), ())
    return partial(on_accept, request=Accept(path, Ballot(round, "n1"), head, NO_BALLOT))


def _step(path: str, round: int, sizes: tuple[int, ...], rng: Random) -> Decide:
    (kind,) = rng.choices(("put", "delete", "promise"), (8, 2, 1))
    if kind == "promise":
        return partial(on_prepare, request=Prepare(path, Ballot(round, "n1")))
    return writing(path, round, rng.randbytes(rng.choice(sizes)) if kind == "put" else None)
