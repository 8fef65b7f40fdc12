"""How long the server waits for clients: for headers and bodies, for the next request, and for answers to be read."""

import asyncio

import pytest

from impl.api.http.body import HIGH_BYTES
from impl.api.native.api import HEALTH
from impl.api.native.inputs import BLOBS
from impl.api.tests.rig import Client, Rig, both_servers, refusal, request_bytes, run
from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.config.limits import HttpLimits
from impl.tests.waiting import WAIT_S, until

LARGE_BYTES = 2 * INLINE_BODY_BYTES_MAX

pytestmark = both_servers


async def later(rig: Rig, seconds: float) -> None:
    """Advance the clock, and let the server check the deadlines of its connections."""
    rig.clock.ahead_s += seconds
    rig.frontend.tick()
    await asyncio.sleep(0)


def test_headers_that_do_not_come_end_the_request(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(f"GET {HEALTH} HTTP/1.1\r\nHost:".encode())
        await until(lambda: any(connection.stream.in_head for connection in rig.connections))
        await later(rig, 15)
        client.send(b" t\r\n")  # an occasional byte does not help
        await asyncio.sleep(0.02)
        await later(rig, 6)
        assert refusal(await client.reply()) == (408, "RequestTimeout")

    run(http_server, scenario)


@pytest.mark.parametrize("size_bytes", [10, LARGE_BYTES], ids=["small", "large"])
def test_a_body_that_stops_coming_ends_the_request_and_writes_nothing(http_server: str, size_bytes: int) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("PUT", BLOBS + "a", bytes(size_bytes))[:-1])
        await until(lambda: any(connection.exchange for connection in rig.connections))
        await asyncio.sleep(0.02)
        await later(rig, 29)
        assert not client.reader._buffer  # type: ignore[attr-defined]
        await later(rig, 22)
        assert refusal(await client.reply()) == (408, "RequestTimeout")
        assert not rig.node.heads

    run(http_server, scenario)


def test_a_slow_body_that_keeps_coming_is_read_to_its_end(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        whole = request_bytes("PUT", BLOBS + "a", bytes(LARGE_BYTES))
        for at in range(0, len(whole), 30_000):
            client.send(whole[at : at + 30_000])
            await asyncio.sleep(0.01)
            await later(rig, 25)
        assert (await client.reply()).status == 201

    run(http_server, scenario)


def test_a_connection_without_requests_is_closed_without_a_response(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        assert (await client.request("GET", HEALTH)).status == 200
        await later(rig, 70)
        assert len(rig.frontend.connections) == 1
        await later(rig, 6)
        assert await client.ends() == b""

    run(http_server, scenario)


def test_a_slow_server_does_not_make_the_request_of_a_client_time_out(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        client.send(request_bytes("PUT", BLOBS + "a", bytes(8 * HIGH_BYTES)))  # enough that the server stops reading
        await until(lambda: bool(rig.node.calls))
        await asyncio.sleep(0.02)
        await later(rig, 1000)
        rig.node.gate.set()
        assert (await client.reply()).status == 201

    run(http_server, scenario)


@pytest.mark.deep
def test_a_client_that_does_not_read_its_response_is_cut_off(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        await client.request("PUT", BLOBS + "a", bytes(64 * 1024 * 1024))
        client.reader._transport.pause_reading()  # type: ignore[attr-defined]
        client.send(request_bytes("GET", BLOBS + "a"))
        await until(lambda: any(not connection.writable.done() for connection in rig.connections))
        await later(rig, 59)
        assert rig.frontend.connections
        await later(rig, 61)
        await until(lambda: not rig.frontend.connections and rig.frontend.in_flight == 0)
        assert rig.node.bodies_closed == 1

    run(http_server, scenario)


class TricklingTransport:
    """The transport of a client that reads its answer very slowly."""

    def __init__(self) -> None:
        self.unsent_bytes = 100_000
        self.is_aborted = False

    def get_write_buffer_size(self) -> int:
        return self.unsent_bytes

    def abort(self) -> None:
        self.is_aborted = True


@pytest.mark.parametrize(("bytes_a_second", "is_cut"), [(1, True), (15, True), (20, False)])
def test_a_client_that_takes_its_response_bit_by_bit_must_take_enough(
    http_server: str, bytes_a_second: int, is_cut: bool
) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        (connection,) = rig.connections
        transport, connection._transport = connection._transport, TricklingTransport()  # type: ignore[assignment]
        trickling = connection._transport
        assert isinstance(trickling, TricklingTransport)
        connection.pause_writing()
        for _ in range(130):
            trickling.unsent_bytes -= bytes_a_second
            await later(rig, 1)
        assert trickling.is_aborted == is_cut
        connection._transport = transport
        connection.resume_writing()

    run(http_server, scenario, HttpLimits(slow_bytes_min=1000))


@pytest.mark.parametrize(("bytes_a_second", "is_cut"), [(1, True), (30, True), (40, False)])
def test_a_body_that_comes_bit_by_bit_must_come_fast_enough(
    http_server: str, bytes_a_second: int, is_cut: bool
) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        whole = request_bytes("PUT", BLOBS + "a", bytes(LARGE_BYTES))
        client.send(whole[:200])
        await until(lambda: any(connection.exchange for connection in rig.connections))
        (connection,) = rig.connections
        stream = connection.exchange.stream if connection.exchange else None
        assert stream is not None
        await until(lambda: stream.waited_for)
        await later(rig, 0)
        sent = stream.received_bytes
        for _ in range(65):
            client.send(bytes(bytes_a_second))
            sent += bytes_a_second
            await until(lambda: stream.received_bytes == sent)  # noqa: B023
            await later(rig, 1)
            if not stream.waited_for:
                break
        if is_cut:
            reply = await client.reply()
            assert refusal(reply) == (408, "RequestTimeout") and b"fewer than 1000 bytes" in reply.body
            assert not rig.node.heads
        else:
            client.send(bytes(LARGE_BYTES - sent))
            assert (await client.reply()).status == 201

    run(http_server, scenario, HttpLimits(slow_bytes_min=1000))


def test_a_client_that_keeps_sending_a_refused_body_is_disconnected(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("PUT", BLOBS + "a", None, {"Content-Length": "100001"}))
        assert refusal(await client.reply()) == (413, "TooLarge")
        for _ in range(14):
            assert len(rig.frontend.connections) == 1
            (connection,) = rig.connections
            before_s = connection._received_s
            await later(rig, 1)
            client.send(b"more")
            await until(lambda: connection._received_s > before_s)  # noqa: B023
        await later(rig, 1.5)
        assert connection._transport.is_closing()

    run(http_server, scenario, HttpLimits(object_bytes_max=100_000))


def test_an_error_in_the_deadline_check_of_one_connection_does_not_disable_other_timeouts(http_server: str) -> None:
    def fail() -> None:
        raise ZeroDivisionError("a bug")

    async def scenario(rig: Rig, client: Client) -> None:
        assert (await client.request("GET", HEALTH)).status == 200
        (broken,) = rig.connections
        broken.check_deadlines = fail  # type: ignore[method-assign]
        async with rig.client() as second:
            assert (await second.request("GET", HEALTH)).status == 200
            rig.clock.ahead_s += 76
            assert await second.ends() == b""
            assert await client.ends() == b""

    run(http_server, scenario)


def test_time_limits_outlast_an_unexpected_error(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        assert (await client.request("GET", HEALTH)).status == 200
        now_ms, rig.clock.now_ms = rig.clock.now_ms, lambda: 1 << 80  # type: ignore[method-assign]  # no date
        await until(lambda: rig.listener.time_limits.errors > 0)
        rig.clock.now_ms = now_ms  # type: ignore[method-assign]
        rig.clock.ahead_s += 76
        assert await client.ends() == b""

    run(http_server, scenario)


def test_a_client_that_reads_slowly_is_not_cut_off(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        size_bytes = 8 * 1024 * 1024
        await client.request("PUT", BLOBS + "a", bytes(size_bytes))
        client.send(request_bytes("GET", BLOBS + "a"))
        await client.reader.readuntil(b"\r\n\r\n")
        left = size_bytes
        while left:
            left -= len(await asyncio.wait_for(client.reader.readexactly(min(left, 512 * 1024)), WAIT_S))
            await later(rig, 55)
        assert (await client.request("GET", HEALTH)).status == 200

    run(http_server, scenario)
