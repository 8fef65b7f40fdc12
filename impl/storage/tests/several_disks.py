"""A node's registers on several disks, and a way to break one of them."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from impl.base.errors import InternalError
from impl.base.model import Register, slot_of
from impl.storage.disk_labels import ConfiguredDisk
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import Store
from impl.storage.tests.rig import CACHE_BYTES, Remembering, accepting

SLOTS = 64
NODE = "n1"
PATHS = [f"p/{number:03}" for number in range(120)]


def places(directory: Path, *names: str) -> list[ConfiguredDisk]:
    return [ConfiguredDisk(directory / name, 1.0) for name in names]


class Opened:
    """A store on several disks. `async with` starts and closes it, and `kill` abandons it as a crash would."""

    def __init__(self, configured: Sequence[ConfiguredDisk], tracer: Remembering | None = None) -> None:
        for place in configured:
            place.path.mkdir(exist_ok=True)
        options = StoreOptions(NODE, CACHE_BYTES, SLOTS)
        self.disks = [DataDisk(Sqlite(place.path / "registers.db"), options, place.weight) for place in configured]
        self.tracer = tracer or Remembering()
        try:
            self.node = Store(self.disks, options)
            self.directories = tuple(disk.directory for disk in self.node.disks.by_slot)
        except BaseException:
            self.kill()
            raise

    async def __aenter__(self) -> Store:
        if not self.node.records.is_initialised:
            self.node.records.initialise(1, ())
        self.node.records.begin()
        self.node.start(asyncio.get_running_loop(), self.tracer)
        return self.node

    async def __aexit__(self, *why: object) -> None:
        await self.node.close()

    def kill(self) -> None:
        for disk in self.disks:
            disk.abandon()


async def write(node: Store, path: str, round: int = 1, body: bytes = b"x") -> Register:
    return (await node.registers.apply(path, slot_of(path, SLOTS), accepting(path, round, body))).register


def break_disk(node: Store, disk: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make every further commit on a disk fail."""

    def fail(group: object, prune: int, mark: int) -> float:
        raise InternalError("it is broken, as the test wants it")

    monkeypatch.setattr(node.registers._commits[node.disks.by_number[disk]], "_write", fail)
