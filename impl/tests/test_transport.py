"""The block transport on real TCP connections, with and without TLS, under both event loops."""

import asyncio
import contextvars
import random
import socket
import struct
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import pytest

from impl.base import transport
from impl.base.sockets import PlainSocket, Received, TlsSocket
from impl.base.transport import BLOCK_BYTES, BLOCKS_MAX, BURST_BYTES_MAX, SMALL_BYTES_MAX, BlockProtocol, BlockTransport
from impl.tests.connections import LOOPS, OURS, THEIRS
from impl.tests.waiting import until

PIECE_BYTES: Final = 256 * 1024
BODY: Final = random.Random(1).randbytes(3 * BLOCK_BYTES + 12345)
REQUEST: Final = contextvars.ContextVar("request", default="")


class End(BlockProtocol):
    """One end of a connection, which expects `total_bytes` and records what happens."""

    transport: BlockTransport
    raw: socket.socket

    def __init__(self) -> None:
        self.total_bytes = 0
        self.received = bytearray()
        self.events: list[str] = []
        self.requests: set[str] = set()
        self.writable = asyncio.Event()
        self.writable.set()

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def expected_bytes(self) -> int:
        return self.total_bytes - len(self.received)

    def data_received(self, data: bytes) -> None:
        self.received += data
        self.requests.add(REQUEST.get())

    def eof_received(self) -> None:
        self.events.append("eof")

    def connection_lost(self, exc: Exception | None) -> None:
        self.events.append("lost")

    def pause_writing(self) -> None:
        self.writable.clear()

    def resume_writing(self) -> None:
        self.writable.set()

    async def send(self, body: bytes, sizes: Sequence[int] = (PIECE_BYTES,)) -> None:
        rest = memoryview(body)
        while rest:
            self.transport.write(rest[: (size_bytes := random.choice(sizes))])
            rest = rest[size_bytes:]
            await self.writable.wait()


Connect = Callable[[], Awaitable[tuple[End, End]]]
Scenario = Callable[[Connect], Awaitable[None]]
Run = Callable[[Scenario], None]


@pytest.fixture(params=[f"{loop}-{kind}" for loop in LOOPS for kind in ("plain", "tls")])
def run(request: pytest.FixtureRequest) -> Run:
    """Return a function that runs a scenario, whose argument opens a connection and returns both of its ends."""
    loop_name, kind = request.param.split("-")
    ends: list[End] = []

    async def connect() -> tuple[End, End]:
        with socket.create_server(("127.0.0.1", 0)) as port:
            near, far = socket.create_connection(port.getsockname()), port.accept()[0]
        one, other = End(), End()
        sockets = [PlainSocket(near), PlainSocket(far)]
        if kind == "tls":
            sockets = [TlsSocket(near, THEIRS, "far"), TlsSocket(far, OURS)]
        one.raw, other.raw = (each.raw for each in sockets)
        await asyncio.gather(*map(transport.start, (one, other), sockets))
        ends.extend((one, other))
        return one, other

    async def main(scenario: Scenario) -> None:
        errors: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        await asyncio.wait_for(scenario(connect), 60)
        for end in ends:
            end.transport.abort()
        await asyncio.sleep(0)
        assert errors == []
        assert all(end.events.count("lost") == 1 and end.raw.fileno() < 0 for end in ends)

    def run_on_loop(scenario: Scenario) -> None:
        with asyncio.Runner(loop_factory=LOOPS[loop_name]) as runner:
            runner.run(main(scenario))

    return run_on_loop


@pytest.fixture
def bytes_on_loop(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Return a counter of the bytes that the event loop's own thread has sent and received."""
    counts: Counter[str] = Counter()

    def counted(name: str, call: Callable[..., int | Received]) -> Callable[..., int | Received]:
        def count(*arguments: object) -> int | Received:
            result = call(*arguments)
            if threading.current_thread().name != "sockets":
                counts[name] += result if isinstance(result, int) else len(result[0])
            return result

        return count

    for name in ("send", "receive"):
        monkeypatch.setattr(PlainSocket, name, counted(name, getattr(PlainSocket, name)))
    return counts


def test_writes_of_any_size_arrive_in_order_in_both_directions_at_once(run: Run) -> None:
    async def scenario(connect: Connect) -> None:
        one, other = await connect()
        one.total_bytes = len(BODY)
        one.raw.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)  # Many writes are then partial.
        sizes = (0, 1, 100, 20_000, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 1_000_000)
        await asyncio.gather(one.send(BODY, sizes), other.send(BODY[::-1], sizes))
        await until(lambda: len(one.received) == len(other.received) == len(BODY))
        assert (other.received == BODY, one.received == BODY[::-1]) == (True, True)

    run(scenario)


def test_the_event_loop_moves_small_messages_but_no_blocks(run: Run, bytes_on_loop: Counter[str]) -> None:
    async def scenario(connect: Connect) -> None:
        one, other = await connect()
        bytes_on_loop.clear()
        await other.send(b"request")
        await until(lambda: one.received == b"request")
        assert bytes_on_loop["send"] == bytes_on_loop["receive"] >= len(b"request")
        bytes_on_loop.clear()
        other.total_bytes = len(BODY)
        await one.send(BODY)
        await until(lambda: len(other.received) == len(BODY))
        assert bytes_on_loop["send"] <= BURST_BYTES_MAX and bytes_on_loop["receive"] < 2 * SMALL_BYTES_MAX

    run(scenario)


def test_stalled_peers_hold_neither_threads_nor_turns_nor_blocks(run: Run) -> None:
    async def scenario(connect: Connect) -> None:
        stalled = [await connect() for _ in range(2 * BLOCKS_MAX)]
        for ours, theirs in stalled:
            ours.raw.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)
            ours.total_bytes = len(BODY)
            theirs.transport.pause_reading()
            theirs.transport.write(b"a start")
        downloads = [asyncio.create_task(ours.send(BODY)) for ours, _ in stalled]
        await until(lambda: all(ours.received == b"a start" and not ours.writable.is_set() for ours, _ in stalled))
        one, other = await connect()
        other.total_bytes = len(BODY)
        await one.send(BODY)
        await until(lambda: len(other.received) == len(BODY))
        assert not any(download.done() for download in downloads)
        await until(lambda: all(ours.transport.get_write_buffer_size() < 2 * PIECE_BYTES for ours, _ in stalled))

    run(scenario)


def test_close_sends_all_that_was_written(run: Run) -> None:
    async def scenario(connect: Connect) -> None:
        one, other = await connect()
        other.total_bytes = 2 * len(BODY)
        one.transport.write(BODY)
        one.transport.close()
        await until(lambda: other.events == ["eof", "lost"] and one.events == ["lost"])
        assert len(other.received) == len(BODY)

    run(scenario)


@pytest.mark.parametrize("run", ["uvloop-tls"], indirect=True)
def test_late_input_does_not_cut_off_the_output_of_a_closed_tls_connection(run: Run) -> None:
    async def scenario(connect: Connect) -> None:
        one, other = await connect()
        other.transport.pause_reading()
        one.transport.write(BODY[:PIECE_BYTES])
        one.transport.close()
        await until(lambda: not one.transport.get_write_buffer_size())
        other.transport.write(b"late")
        other.transport.resume_reading()
        await until(lambda: "lost" in one.events and "lost" in other.events)
        assert len(other.received) == PIECE_BYTES

    run(scenario)


@pytest.mark.parametrize("activity", ["idle", "receiving", "sending"])
def test_a_reset_is_noticed_even_if_bytes_come_before_it(run: Run, activity: str) -> None:
    async def scenario(connect: Connect) -> None:
        one, other = await connect()
        other.transport.pause_reading()
        one.total_bytes = len(BODY) if activity == "receiving" else 0
        if activity == "sending":
            one.transport.pause_reading()
            one.transport.write(4 * BODY)
            await until(lambda: one.transport.get_write_buffer_size() < 4 * len(BODY))
        other.transport.write(b"last words")
        other.raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        other.transport.abort()
        await until(lambda: "lost" in one.events)

    run(scenario)


def test_an_abort_at_any_moment_does_not_affect_the_next_user_of_the_file_descriptor(run: Run) -> None:
    async def scenario(connect: Connect) -> None:
        for iterations in range(12):
            one, other = await connect()
            await one.send(b"hello")
            await until(lambda end=other: end.received == b"hello")  # type: ignore[misc]
            one.total_bytes = other.total_bytes = len(BODY)
            one.transport.write(BODY)
            other.transport.write(BODY)
            for _ in range(iterations):
                await asyncio.sleep(0)
            one.transport.abort()
            other.transport.abort()

    run(scenario)


def test_input_is_not_delivered_in_the_context_of_whoever_resumed_it(run: Run) -> None:
    async def scenario(connect: Connect) -> None:
        one, other = await connect()
        one.transport.pause_reading()
        REQUEST.set("an earlier request")
        one.transport.resume_reading()
        await other.send(b"the next request")
        await until(lambda: bool(one.received))
        assert one.requests == {""}

    run(scenario)
