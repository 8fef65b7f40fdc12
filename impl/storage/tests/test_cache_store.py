"""The store of clean data: what it may return, and how large it may get."""

import asyncio
import tempfile
from pathlib import Path
from unittest.mock import Mock

import apsw
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.config.limits import ADVANCED_DEFAULTS
from impl.config.schema import KIB, MIB
from impl.environment import RealDisk
from impl.storage.cache_file import CacheFile, Name
from impl.storage.cache_store import CacheStore

NAMES = [Name("origin", key) for key in (b"a", b"b")]


@given(st.lists(st.tuples(st.sampled_from(("put", "delete", "get", "wait")), st.sampled_from(NAMES)), min_size=20))
def test_a_read_finds_the_last_value_that_was_put_before_it_began(steps: list[tuple[str, Name]]) -> None:
    async def run(store: CacheStore) -> None:
        latest: dict[Name, bytes | None] = dict.fromkeys(NAMES)

        async def read(name: Name) -> None:
            assert latest[name] == (await store.get([name])).get(name)

        async with asyncio.TaskGroup() as reads:
            for number, (step, name) in enumerate(steps):
                if step == "get":
                    reads.create_task(read(name))
                    await asyncio.sleep(0)
                elif step == "wait":
                    await store.usage("origin")
                else:
                    latest[name] = b"%d" % number if step == "put" else None
                    store.put({name: latest[name]})
        await store.close()

    with tempfile.TemporaryDirectory() as home:
        asyncio.run(run(CacheStore(Path(home, "cache.db"), RealDisk(), MIB, lambda: True, ADVANCED_DEFAULTS)))


def test_an_item_that_was_reported_as_gone_does_not_come_back_from_memory(tmp_path: Path) -> None:
    """A list invalidates only the entries that it finds."""

    async def run(store: CacheStore) -> None:
        await store.put({NAMES[0]: b"old"})
        assert await store.get(NAMES[:1])
        await store.put({NAMES[1]: b"empties the file"})
        assert (await store.get(NAMES), await store.get(NAMES[:1])) == ({}, {})
        await store.close()

    has_space = Mock(side_effect=[True, OSError("the disk fails")])
    asyncio.run(run(CacheStore(tmp_path / "cache.db", RealDisk(), MIB, has_space, ADVANCED_DEFAULTS)))


@pytest.mark.parametrize(("key_bytes", "value_bytes"), [(8, 0), (1024, 1), (8, 4200), (8, 64 * KIB)])
def test_the_limit_holds_whatever_the_items_are_and_a_scan_spares_those_in_use(
    key_bytes: int, value_bytes: int
) -> None:
    connection, limit_bytes = apsw.Connection(":memory:"), 512 * KIB
    file, used, value = CacheFile(connection), NAMES[0], bytes(value_bytes)
    file.change({used: value}, {}, limit_bytes, is_durable=False)
    for number in range(3 * limit_bytes // (key_bytes + value_bytes + 100)):
        scanned = Name("origin", b"%0*d" % (key_bytes, number))
        file.change({scanned: value}, {used: 1} if number < 2 else {}, limit_bytes, is_durable=False)
    assert file.evicted_bytes and len(connection.serialize("main")) <= 1.2 * limit_bytes
    assert file.get([used]) == {used: value}
