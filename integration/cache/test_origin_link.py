"""One node's requests to an origin, in virtual time: bandwidth caps, and an origin that is silent."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import Any, cast
from unittest.mock import Mock

import pytest

from impl.base import metrics
from impl.base.environment import RealClock
from impl.base.errors import OriginUnavailable
from impl.config.schema import KIB, MIB
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.bucket.s3 import S3Bucket
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.link import PROBE_EVERY_S, SILENT_AFTER_S, OriginLink
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.client.transport import HttpRequest, Transport, TransportError
from impl.tests.moved import assert_moved
from tracegen.backends.sim.loop import SimLoop

PIECE = bytes(256 * KIB)
TIMEOUT_S = 30
READ = OriginRequest("GET", "k")


class Clock(RealClock):
    def monotonic_s(self) -> float:
        return asyncio.get_running_loop().time()


async def mebibyte() -> AsyncIterator[bytes]:
    for _ in range(MIB // len(PIECE)):
        yield PIECE


@dataclass
class Reply:
    body: AsyncIterator[bytes]
    headers: dict[str, str]
    status: int = 200

    async def read(self) -> bytes:
        return await anext(self.body, b"")

    def close(self) -> None:
        pass


class Wire:
    """An origin with unlimited bandwidth. `transfers` has the time and size of each piece, for each body."""

    def __init__(self, **caps: Any) -> None:
        self.clock, self.is_silent, self.requests = Clock(), False, 0
        self.is_refusing, self.latency_s = False, 0.0
        self.transfers: list[list[tuple[float, int]]] = []
        origin = Origin("id", Location("bucket"), **caps)
        self.client = OriginClient(origin, None, OriginLink(self.clock), cast(Transport, self), self.clock)

    async def send(self, request: HttpRequest) -> Reply:
        self.requests += 1
        await asyncio.sleep(self.latency_s)
        if self.is_refusing:
            raise TransportError("the connection is refused", was_sent=False)
        if self.is_silent:
            await asyncio.sleep(TIMEOUT_S)
            raise TransportError("it did not answer in time", was_sent=True)
        if not isinstance(request.body, bytes):
            await self._record(request.body)
        return Reply(
            mebibyte(), {"content-length": str(MIB), "last-modified": "Wed, 01 Jan 2025 00:00:00 GMT", "etag": "e"}
        )

    async def upload(self) -> None:
        await self.client.open(OriginRequest("PUT", "k", body=mebibyte()))

    async def download(self) -> None:
        await self._record((await self.client.open(READ)).pieces())

    async def _record(self, body: AsyncIterator[bytes]) -> None:
        self.transfers.append([(self.clock.monotonic_s(), len(piece)) async for piece in body])


def run(main: Callable[[], Awaitable[None]]) -> None:
    loop = SimLoop()
    try:
        loop.run_until_complete(main())
    finally:
        loop.run_until_complete(asyncio.sleep(TIMEOUT_S + 1))  # Probes outlive the requests that started them.
        loop.let_go()


@pytest.mark.parametrize("direction", ["upload", "download"])
@pytest.mark.parametrize("bytes_per_s", [64 * KIB, 4 * MIB])
def test_transfers_share_a_cap_and_none_is_idle_for_long(direction: str, bytes_per_s: int) -> None:
    """S3 ends an upload that has been idle for 20 seconds."""
    wire, idle_s = Wire(**{f"{direction}_bytes_per_s": bytes_per_s}), 100

    async def main() -> None:
        await asyncio.sleep(idle_s)  # this earns no credit
        await asyncio.gather(*(getattr(wire, direction)() for _ in range(32)))

    run(main)
    total_bytes = 0
    for at_s, size_bytes in sorted(piece for transfer in wire.transfers for piece in transfer):
        total_bytes += size_bytes
        assert total_bytes / bytes_per_s == pytest.approx(at_s - idle_s, abs=0.2)
    assert total_bytes == 32 * MIB
    assert max(after[0] - before[0] for each in wire.transfers for before, after in pairwise(each)) < 5


def test_a_read_that_has_timed_out_is_not_repeated() -> None:
    wire = Wire()
    wire.is_silent = True
    with pytest.raises(OriginUnavailable):
        run(wire.download)
    assert wire.requests == 1


def test_reads_do_not_pile_up_at_a_silent_origin_and_its_return_is_noticed() -> None:
    async def main() -> None:
        wire, reads = Wire(), []
        wire.is_silent = True
        for _ in range(20 * 2 * TIMEOUT_S):
            reads.append(asyncio.ensure_future(wire.download()))
            await asyncio.sleep(1 / 20)
        assert sum(not read.done() for read in reads) <= TIMEOUT_S + 1
        assert_moved(wire.client.link, metrics.ORIGIN_IN_FLIGHT, metrics.ORIGIN_CIRCUIT_OPEN)
        wire.is_silent = False
        await asyncio.sleep(1)
        await wire.download()
        await asyncio.gather(wire.download(), wire.download())
        await asyncio.gather(*reads, return_exceptions=True)

    run(main)


@pytest.mark.parametrize(("first", "after_s"), [("download", 6), ("download", 100), ("upload", 100)])
def test_no_write_is_sent_to_an_origin_that_is_known_to_be_silent_until_it_returns(first: str, after_s: int) -> None:
    async def main() -> None:
        wire = Wire()
        wire.is_silent = True
        unanswered = asyncio.gather(getattr(wire, first)(), return_exceptions=True)
        await asyncio.sleep(after_s)
        with pytest.raises(OriginUnavailable, match="nothing was written"):
            await asyncio.wait_for(wire.upload(), PROBE_EVERY_S)
        wire.is_silent = False
        await asyncio.sleep(PROBE_EVERY_S)
        await wire.upload()
        before = wire.requests
        await wire.upload()
        assert wire.requests == before + 1
        await unanswered

    run(main)


@pytest.mark.parametrize("direction", ["upload", "download"])
@pytest.mark.parametrize("gives_up_s", [2 * SILENT_AFTER_S, None])
def test_a_sequential_client_waits_for_one_probe_of_a_silent_origin(direction: str, gives_up_s: float | None) -> None:
    async def main() -> None:
        wire = Wire()
        wire.is_silent = True
        await asyncio.gather(asyncio.wait_for(wire.download(), gives_up_s), return_exceptions=True)
        for _ in range(100):
            with pytest.raises(OriginUnavailable):
                await getattr(wire, direction)()
        assert wire.requests == 2

    run(main)


def test_the_first_request_succeeds_when_connections_are_no_longer_refused() -> None:
    async def main() -> None:
        wire = Wire()
        wire.is_refusing = True
        for _ in range(100):
            await asyncio.sleep(PROBE_EVERY_S)
            await asyncio.gather(wire.download(), return_exceptions=True)
        wire.is_refusing = False
        await wire.upload()

    run(main)


def test_a_slow_origin_gets_all_requests() -> None:
    async def main() -> None:
        wire = Wire()
        wire.latency_s = 4 * SILENT_AFTER_S
        await wire.download()
        waiting = asyncio.ensure_future(wire.download())
        await asyncio.sleep(2 * SILENT_AFTER_S)
        await asyncio.gather(wire.upload(), wire.download(), waiting)
        assert wire.requests == 4

    run(main)


def test_a_request_for_the_wrong_region_is_repeated_in_the_right_one() -> None:
    hosts = []

    async def nothing() -> AsyncIterator[bytes]:
        yield b""

    async def send(request: HttpRequest) -> Reply:
        hosts.append(request.headers["host"])
        return Reply(nothing(), {"x-amz-bucket-region": "eu-west-1"}, 204 if "eu-west-1" in request.url else 301)

    async def main() -> None:
        client = dataclasses.replace(Wire().client, transport=Mock(send=send))
        bucket = S3Bucket(client.origin, partial(asyncio.sleep, 0, client))
        await bucket.delete_object("a", None)
        await bucket.delete_object("b", None)

    run(main)
    assert [host.split(".")[2] for host in hosts] == ["us-east-1", "eu-west-1", "eu-west-1"]
