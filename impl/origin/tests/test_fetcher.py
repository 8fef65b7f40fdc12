"""Fetches of whole parts and verifications wait for their turn on the link, unless a client waits for them."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from unittest.mock import AsyncMock, Mock

from impl.base.model import Head, PartRef
from impl.base.request_scope import DocumentBudget, request_scope
from impl.base.requester import ARRIVAL, Arrival
from impl.origin.exclusive.reading.fetcher import Fetcher
from impl.origin.remote.bucket.interface import Fetched
from impl.origin.remote.client.admission import TransferLimit
from impl.storage.parts import sha256
from impl.tests.waiting import LoopClock, run_in_idle_time

PART = bytes(1024 * 1024)
REF = PartRef(sha256([PART]), len(PART))


class HeldOrigin:
    """An origin whose objects consist of three parts. Each request takes one permit of `responses` to end."""

    def __init__(self) -> None:
        self.requested: list[str] = []
        self.responses = asyncio.Semaphore(0)
        tier = Mock(is_directory=False, key_of=str, origin_bucket=Mock(get=self._get, part_bytes=lambda _: len(PART)))
        tier.monitor.link.downloads = TransferLimit(LoopClock(), has_deadlines=False)
        self.fetcher = Fetcher(Mock(holding=AsyncMock(return_value=tier)))
        self._head = Head(1, False, "etag", 3 * len(PART), "a/b", 0, None, (REF,) * 3, (), is_imported=True, origin="o")

    def fetch(self, path: str) -> Awaitable[bytes]:
        source = self.fetcher.source(path, self._head)
        assert source is not None
        return source(REF)

    async def fetch_for_client(self, path: str) -> bytes:
        ARRIVAL.set(Arrival(0, "GET"))  # The response has begun, as while any body is read.
        with request_scope(DocumentBudget(len(PART), wait_s=1)):
            return await self.fetch(path)

    async def verify(self, path: str) -> None:
        await self.fetcher.verify(path, self._head)

    async def _request(self, key: str) -> bytes:
        self.requested.append(key)
        await self.responses.acquire()
        return PART

    async def _get(self, key: str, start: int = 0, stop: int = 3 * len(PART), if_match: str | None = None) -> Fetched:
        async def chunks(first: bytes) -> AsyncIterator[bytes]:
            yield first
            for _ in range(start + len(PART), stop, len(PART)):
                yield await self._request(key)

        return Fetched(Mock(), start, stop, chunks(await self._request(key)))

    async def finish(self, *work: Awaitable[object]) -> None:
        for _ in range(10):
            self.responses.release()
        await asyncio.gather(*work)


def test_background_fetches_wait_for_each_other_but_not_once_a_client_needs_them() -> None:
    async def main() -> None:
        origin = HeldOrigin()
        repairs = [asyncio.ensure_future(origin.fetch(path)) for path in ("a", "b", "c")]
        await asyncio.sleep(0.1)
        assert origin.requested == ["a"]
        reads = [asyncio.ensure_future(origin.fetch_for_client(path)) for path in ("c", "d")]
        await asyncio.sleep(0.1)
        assert origin.requested == ["a", "c", "d"]
        await origin.finish(*repairs, *reads)
        assert origin.requested == ["a", "c", "d", "b"]

    run_in_idle_time(main())


def test_a_cancelled_fetch_gives_up_its_turn() -> None:
    async def main() -> None:
        origin = HeldOrigin()
        first, second, third = (asyncio.ensure_future(origin.fetch(path)) for path in ("a", "b", "c"))
        await asyncio.sleep(0.1)
        second.cancel()
        first.cancel()
        await asyncio.sleep(0.1)
        assert origin.requested == ["a", "c"]
        await origin.finish(third)

    run_in_idle_time(main())


def test_verifications_of_large_bodies_take_turns() -> None:
    async def main() -> None:
        origin = HeldOrigin()
        work = [asyncio.ensure_future(origin.verify(path)) for path in ("a", "b")]
        for count in range(1, 7):
            await asyncio.sleep(0.1)
            assert len(origin.requested) == count
            origin.responses.release()
        await asyncio.gather(*work)
        assert origin.requested == ["a", "b"] * 3

    run_in_idle_time(main())
