"""A queued fetch is kept only while a reader on some node waits for it, and a reader survives losing its memory."""

import asyncio
import random
from collections.abc import Awaitable
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.budget import Budget
from impl.base.errors import Overloaded
from impl.config.limits import AdvancedSettings
from impl.origin.cache.calls.common import Body
from impl.origin.cache.calls.pages import PagesRead, ReadPages
from impl.origin.cache.calls.transport import NodeCalls
from impl.origin.cache.pages import blocks
from impl.origin.cache.pages.blocks import Blocks, Pieces
from impl.origin.cache.pages.pages import Pages
from impl.origin.remote.client.admission import TransferLimit
from impl.tests.waiting import LoopClock, run_in_idle_time
from impl.tracing.tracer import NoTrace

PAGE_BYTES = AdvancedSettings().cache_page_bytes


class TwoNodes:
    """A reading node, and a second node that fetches for it from an origin that responds once `is_up` is set."""

    def __init__(self) -> None:
        self.is_up = asyncio.Event()
        self.fetched: list[str] = []
        context = Mock(settings=Mock(advanced=AdvancedSettings()), peers=Mock(call_cache=self._send))
        context.topology.others = ("n2",)
        self._calls = NodeCalls[ReadPages](context, lambda call: self.blocks.read(call))
        calls = Mock(ask_first=self._calls.ask_first, spawn=self._calls.spawn, by_preference=lambda _: ["n2"])
        store = AsyncMock(is_pinned=lambda *_: False, read=AsyncMock(return_value={}))
        downloads = TransferLimit(LoopClock(), has_deadlines=False)
        self.blocks: Blocks = Blocks(
            store, calls, self._fetch, lambda _: downloads, AdvancedSettings(), NoTrace(), PAGE_BYTES
        )
        self._pages = Pages(context, calls, Budget(1, "bytes"), self.blocks)

    def read(self, key: str, origin_id: str = "slow") -> asyncio.Task[None]:
        return asyncio.create_task(self._pages.prefetch(Body("bucket", origin_id, key, "etag", PAGE_BYTES), 0, 1))

    def _send(self, node: str, payload: bytes, timeout_s: float, *, is_brief: bool) -> Awaitable[tuple[bytes, bytes]]:
        return asyncio.shield(self._calls.serve(payload))  # a cancellation does not reach another node

    async def _fetch(self, body: Body, start: int, stop: int) -> Pieces:
        await self.is_up.wait()
        self.fetched.append(body.key)
        yield bytes(stop - start)


def test_a_queued_fetch_is_dropped_when_its_last_reader_has_left(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        nodes = TwoNodes()
        *leaving, staying = map(nodes.read, ("begun", "abandoned", "shared", "shared"))
        await asyncio.sleep(blocks.REPEAT_S)
        for reader in leaving:
            reader.cancel()
        await asyncio.sleep(2 * blocks.WANTED_S)
        nodes.is_up.set()
        await staying
        assert nodes.fetched == ["begun", "shared"]

    for name, value in {"REPEAT_S": 0.01, "WANTED_S": 0.02}.items():
        monkeypatch.setattr(blocks, name, value)
    run_in_idle_time(check())


def test_the_queue_of_one_origin_leaves_space_for_another(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        nodes = TwoNodes()
        readers = [*map(nodes.read, "abcdefgh"), nodes.read("a", "other")]
        with pytest.raises(Overloaded):
            await asyncio.wait_for(readers.pop(7), 1)
        nodes.is_up.set()
        await asyncio.gather(*readers)

    monkeypatch.setattr(blocks, "PENDING_PAGES_MAX", 8)
    run_in_idle_time(check())


def test_a_reader_that_loses_its_memory_after_the_first_page_continues_from_the_stored_block() -> None:
    content, budget = random.Random(1).randbytes(12 * PAGE_BYTES), Budget(1, "bytes")
    store = AsyncMock(read_spans=AsyncMock(return_value=[]))
    calls = Mock(node_id="n1", by_preference=lambda _: ["n1"])
    calls.ask_first = AsyncMock(return_value=PagesRead(content[:PAGE_BYTES], is_hit=False))
    own = Blocks(store, calls, Mock(), Mock(), AdvancedSettings(), NoTrace(), PAGE_BYTES)

    async def check() -> None:
        pages = Pages(Mock(settings=Mock(advanced=AdvancedSettings())), calls, budget, own)
        pieces = pages.read(Body("bucket", "origin", "key", "etag", len(content)), 0, len(content))
        first = await anext(pieces)
        await (other := budget.loan(lambda: False)).take(1, 10)
        other.give_back()
        store.read_spans.side_effect = lambda _, spans, is_hit: [content[span.start : span.stop] for span in spans]
        assert b"".join([first, *[piece async for piece in pieces]]) == content

    run_in_idle_time(check())
