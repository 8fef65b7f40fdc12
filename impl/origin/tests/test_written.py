"""Written bodies become exactly their object's pages, whichever items are lost, and never hold a write up for long."""

import asyncio
import random
from contextlib import closing
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.budget import Budget
from impl.base.environment import RealRandom
from impl.origin.cache.calls.common import Body, Key
from impl.origin.cache.calls.pages import RenameProvisional
from impl.origin.cache.pages.blocks import Blocks
from impl.origin.cache.pages.written import ProvisionalItems, WrittenPages, _Item
from impl.tests.waiting import run_in_idle_time, until

KEY = Key("bucket", "origin", "k")
PAGE_BYTES = 16


class InMemory(ProvisionalItems):
    """Items in a dictionary, and a record of the pages that they become."""

    def __init__(self, whole: bytes, block_bytes: int = 4 * PAGE_BYTES) -> None:
        self.items: dict[Key, bytes] = {}
        self.cached: list[tuple[int, bytes]] = []
        self.copied_bytes = 0
        self.is_up = asyncio.Event()
        self.is_up.set()
        calls, budget = AsyncMock(spawn=asyncio.create_task, nodes=tuple), Budget(10**6, "bytes")
        pages = Mock(calls=calls, budget=budget, put=self._cache, page_bytes=PAGE_BYTES, block_bytes=block_bytes)
        calls.ask_first = self._rename
        super().__init__(pages, Mock(is_aligned=partial(Blocks.is_aligned, pages)), Mock())
        client = Mock(call=AsyncMock(return_value=(Mock(etag="whole", extent=lambda: (None, len(whole))), b"")))
        self.written = WrittenPages(self, Mock(current_client=AsyncMock(return_value=client)), RealRandom())

    async def put(self, item: _Item, content: bytes) -> None:
        await self.is_up.wait()
        self.items[item.name] = content

    async def take(self, item: _Item) -> bytes:
        await self.is_up.wait()
        content = self.items.pop(item.name, b"")
        self.copied_bytes += 0 if "receipt" in item.name.key else len(content)
        return content

    async def _rename(self, nodes: object, call: RenameProvisional, response_type: object) -> bool:
        await self.is_up.wait()
        await self._cache(call.body, call.start, content := self.items.pop(call.name, b""))
        assert len(content) in (0, call.stop - call.start)
        return bool(content)

    async def _cache(self, body: Body, start: int, content: bytes) -> None:
        for at in range(start + -start % PAGE_BYTES, start + len(content), PAGE_BYTES):
            if len(page := content[at - start :][:PAGE_BYTES]) == min(PAGE_BYTES, body.size_bytes - at):
                self.cached.append((at, page))


@given(st.lists(st.integers(0, 150), min_size=1, max_size=6), st.sets(st.integers(0, 20), max_size=3))
def test_lost_items_leave_gaps_but_never_wrong_pages(sizes: list[int], lost: set[int]) -> None:
    async def check() -> None:
        parts = [*map(random.Random(1).randbytes, sizes)]
        cache = InMemory(whole := b"".join(parts))
        for number, part in enumerate(parts, 1):
            with closing(cache.written.begin(KEY, len(part), "upload", number)) as body:
                await body.add(part[:7])
                await body.add(part[7:])
                await body.confirm_part(number, "etag")
        cache.items = dict(item for at, item in enumerate(cache.items.items()) if at not in lost)
        await cache.written.complete(KEY, "upload", [(at + 1, "etag") for at in range(len(parts))], "whole")
        pages = {(at, whole[at : at + PAGE_BYTES]) for at in range(0, len(whole), PAGE_BYTES)}
        assert set(cache.cached) <= pages if lost else set(cache.cached) == pages

    run_in_idle_time(check())


@given(st.integers(1, 300), st.integers(1, 300))
def test_only_pages_that_two_equal_parts_share_are_copied(part_bytes: int, last_bytes: int) -> None:
    async def check() -> None:
        cache, sizes = InMemory(b""), {1: part_bytes, 3: min(last_bytes, part_bytes), 2: part_bytes}
        for number, size_bytes in sizes.items():
            with closing(cache.written.begin(KEY, size_bytes, "upload", number)) as body:
                await body.add(bytes(size_bytes))
                await body.confirm_part(number, "etag")
        await cache.written.complete(KEY, "upload", [(number, "etag") for number in (1, 2, 3)], "whole")
        assert sum(len(page) for _, page in cache.cached) == sum(sizes.values())
        assert cache.copied_bytes <= (2 * PAGE_BYTES if part_bytes % PAGE_BYTES else 0)

    run_in_idle_time(check())


def test_a_cache_that_hangs_delays_a_write_only_once_and_holds_only_one_chunk(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        cache = InMemory(b"", block_bytes=400_000)
        cache.is_up.clear()
        async with asyncio.timeout(0.5):  # only idle time counts
            with closing(cache.written.begin(KEY, 10**6)) as body:
                await body.add(bytes(10**6))
                await body.confirm_object("whole")
        async with asyncio.timeout(0.5):
            await cache.written.complete(KEY, "upload", [(1, "etag")], "whole")
        assert cache.pages.budget.held_bytes == 100_000
        cache.is_up.set()
        await until(lambda: cache.pages.budget.held_bytes == 0)

    monkeypatch.setattr("impl.origin.cache.pages.written.WAIT_S_MIN", 0.1)
    run_in_idle_time(check())
