"""A query never takes the empty disk that has replaced a failed one for a disk without rows."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from impl.base.errors import NotReady
from impl.storage.disks import DataDisk
from impl.storage.queries import Queries
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import Store
from impl.storage.tests.several_disks import PATHS, SLOTS, Opened, places, write

QUERIES: dict[str, Callable[[Queries], Awaitable[object]]] = {
    "scan": lambda queries: queries.scan("", None, len(PATHS)),
    "at": lambda queries: queries.at(PATHS),
    "known_page": lambda queries: queries.known_page(range(SLOTS), None, len(PATHS)),
}


async def replace_disk(store: Store, old: DataDisk, database: Path) -> None:
    slots = store.disks.slots_of(old)
    old.fail("it was unplugged")
    await store.close_disk(old)
    await store.records.share(store.disks.numbers.listed, 2)
    empty = DataDisk(Sqlite(database), store.options)
    empty.number = old.number
    empty.write_before_start(store.records.first_batch(2, slots))
    store.disks.set_behind(slots, True)
    store.attach(empty)


@pytest.mark.parametrize("name", QUERIES)
def test_a_query_fails_if_a_disk_is_replaced_while_it_waits_for_another(name: str, tmp_path: Path) -> None:
    async def run() -> None:
        async with Opened(places(tmp_path, "a", "b")) as store:
            await asyncio.gather(*(write(store, path) for path in PATHS))
            (failing, slow), may_read = store.disks.all, threading.Event()
            slow.in_reader(lambda _: may_read.wait(60))
            query = asyncio.ensure_future(QUERIES[name](store.queries))
            for _ in range(3):  # These reads queue up behind the query's own.
                await failing.in_reader(lambda _: None)
            await replace_disk(store, failing, tmp_path / "empty.db")
            may_read.set()
            with pytest.raises(NotReady, match="was replaced"):
                await query

    asyncio.run(run())
