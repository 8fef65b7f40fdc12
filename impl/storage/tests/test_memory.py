"""The engine `memory` restarts like a node that has lost its disk, and stays within its memory budget."""

import asyncio
from pathlib import Path

import pytest

from impl.base.environment import RealDisk
from impl.base.errors import DiskFull
from impl.base.model import UNPROMISED
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.layout import DiskLayout
from impl.storage.memory import MemoryDisk, MemoryQuota
from impl.storage.parts import PartStore, sha256
from impl.storage.reserve import Reserve
from impl.storage.slot_files import SlotFiles
from impl.storage.store import Store
from impl.storage.tests.engines import one_disk, play, slot
from impl.storage.tests.rig import accepting, opened
from impl.storage.tests.test_conformance_pages import deleting


def test_a_restarted_node_has_lost_its_disk_and_still_counts_its_starts(tmp_path: Path) -> None:
    async def write(store: Store) -> None:
        await store.registers.apply("p", slot("p"), accepting("p", 1))

    async def read(store: Store) -> None:
        assert store.records.incarnation == 2 and await store.registers.read("p") == UNPROMISED

    play(lambda directory, cache_bytes: one_disk("memory", directory, cache_bytes), tmp_path, write, read)
    again = one_disk("memory", tmp_path, 0)
    assert not again.records.is_initialised and again.records.is_lost(slot("p"))
    assert [file.name for file in tmp_path.iterdir()] == ["incarnation"]


def test_a_budget_that_is_used_up_refuses_writes_and_takes_deletes(tmp_path: Path) -> None:
    budget = MemoryQuota(1 << 20)
    reserve = Reserve(tmp_path, lambda _: budget)
    reserve.keep()

    async def scenario() -> None:
        engine = open_engine("memory", tmp_path, EngineOptions(RealDisk(), budget))
        async with opened(tmp_path, engine=engine, reserve=reserve) as store:
            for body in (bytes(60_000), b""):
                with pytest.raises(DiskFull):
                    for path in (f"{len(body)}/{number}" for number in range(100)):
                        await store.registers.apply(path, 1, accepting(path, 1, body))
            for path in ("never written", "60000/0", "60000/1"):
                await store.registers.apply(path, 1, deleting(path, 2))
            await store.registers.apply("more", 1, accepting("more", 1, bytes(60_000)))

    asyncio.run(scenario())


def test_parts_take_their_share_of_the_budget_until_they_are_discarded(tmp_path: Path) -> None:
    budget, first, second = MemoryQuota(150_000), b"1" * 100_000, b"2" * 100_000

    async def scenario() -> None:
        parts = PartStore(SlotFiles(DiskLayout(tmp_path), MemoryDisk(budget)))
        await parts.put(1, sha256([first]), [first])
        with pytest.raises(DiskFull):
            await parts.put(1, sha256([second]), [second])
        assert await parts.get(1, sha256([first])) == first and await parts.names([0, 1]) == [(1, sha256([first]))]
        parts.uses.seen((), [(1, sha256([first]))], 0.0)
        assert await parts.discard(1, sha256([first]))
        await parts.close()

    asyncio.run(scenario())
    assert budget.free_bytes() == budget.total_bytes() and not any(tmp_path.iterdir())
