"""A node's registers on several disks, and a way to break one of them."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import cast

import pytest

from impl.errors import InternalError
from impl.model import Register, slot_of
from impl.storage.disks import Disks, join
from impl.storage.interface import Store
from impl.storage.membership import Configured
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import RegisterStore
from impl.storage.tests.rig import CACHE_BYTES, Remembering, accepting

SLOTS = 64
NODE = "n1"
PATHS = [f"p/{number:03}" for number in range(120)]


def places(directory: Path, *names: str) -> list[Configured]:
    return [Configured(directory / name, 1.0) for name in names]


class Opened:
    """The registers of a node on these disks, from `start` to `kill` or `close`."""

    def __init__(self, configured: Sequence[Configured], tracer: Remembering | None = None) -> None:
        for place in configured:
            place.path.mkdir(exist_ok=True)
        self.stores = [RegisterStore(Sqlite(place.path / "registers.db"), CACHE_BYTES) for place in configured]
        self.tracer = tracer or Remembering()
        try:
            self.node, self.directories = join(NODE, configured, self.stores, SLOTS)
        except BaseException:
            self.kill()
            raise

    async def __aenter__(self) -> Store:
        if not self.node.is_initialised:
            self.node.initialise(1, ())
        self.node.begin()
        self.node.start(asyncio.get_running_loop(), self.tracer)
        return self.node

    async def __aexit__(self, *why: object) -> None:
        await self.node.close()

    def kill(self) -> None:
        for store in self.stores:
            store.abandon()


async def write(node: Store, path: str, round: int = 1, body: bytes = b"x") -> Register:
    return (await node.apply(path, slot_of(path, SLOTS), accepting(path, round, body))).register


def break_disk(node: Store, disk: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """From now on each commit on this disk fails."""
    store = cast(Disks, node)._stores[disk]

    def fail(group: object, prune: int, mark: int) -> float:
        raise InternalError("it is broken, as the test wants it")

    monkeypatch.setattr(store._writer, "_commit", fail)
