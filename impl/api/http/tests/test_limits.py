"""The HTTP server limits the size and number of requests and connections, and the memory that they use."""

import asyncio
import select
from contextlib import AsyncExitStack

import pytest

from impl.api.http.body import HIGH_BYTES
from impl.api.http.exchange import Operation, Request, Response
from impl.api.native.api import HEALTH
from impl.api.native.inputs import BLOBS
from impl.api.tests.rig import Client, Rig, both_servers, chunked, refusal, request_bytes, run, serving
from impl.base.errors import DiskFull
from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.base.transport import WRITE_BUFFER_BYTES, BlockTransport
from impl.config.limits import HttpLimits
from impl.tests.waiting import run_in_idle_time, until

LARGE_BYTES = 2 * INLINE_BODY_BYTES_MAX

pytestmark = both_servers


# -- sizes


def padded(header_bytes: int) -> bytes:
    """Return a request with `header_bytes` of headers as the server counts them: names, values, 4 bytes a line."""
    used = len("Host") + len("t") + 4 + len("x-pad") + 4
    pad = "p" * (header_bytes - used)
    return f"GET {HEALTH} HTTP/1.1\r\nHost: t\r\nx-pad: {pad}\r\n\r\n".encode()


def test_headers_up_to_their_bound_are_read_and_beyond_it_refused(http_server: str) -> None:
    limits = HttpLimits(header_bytes_max=2000)

    async def scenario(rig: Rig, client: Client) -> None:
        client.send(padded(2000))
        assert (await client.reply()).status == 200
        client.send(padded(2001))
        assert refusal(await client.reply()) == (431, "HeaderTooLarge")
        assert await client.ends() == b""

    run(http_server, scenario, limits)


def test_many_short_headers_are_bounded_like_a_long_one(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(f"GET {HEALTH} HTTP/1.1\r\nHost: t\r\n".encode() + b"a: b\r\n" * 6000 + b"\r\n")
        assert refusal(await client.reply()) == (431, "HeaderTooLarge")

    run(http_server, scenario)


def test_a_header_line_without_an_end_is_bounded_too(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(f"GET {HEALTH} HTTP/1.1\r\nHost: t\r\nx-pad: ".encode())
        for _ in range(200):
            client.send(b"p" * 1000)
            await asyncio.sleep(0)
        assert refusal(await client.reply()) == (431, "HeaderTooLarge")

    run(http_server, scenario)


def test_a_long_url_is_refused(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("GET", HEALTH + "?" + "q" * 9000))
        assert refusal(await client.reply()) == (400, "InvalidArgument")

    run(http_server, scenario)


def test_a_body_over_its_bound_is_refused_before_it_is_sent(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("PUT", BLOBS + "a", None, {"Content-Length": "100001"}))
        assert refusal(await client.reply()) == (413, "TooLarge")
        assert not rig.node.calls

    run(http_server, scenario, HttpLimits(object_bytes_max=100_000))


def test_a_chunked_body_over_its_bound_is_refused_when_it_gets_there(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        head = b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: chunked\r\n\r\n"
        client.send(head + chunked([bytes(100_000)]))
        assert (await client.reply()).status == 201
        client.send(head + chunked([bytes(60_000), bytes(40_001)]))
        assert (await client.reply()).status == 413
        assert rig.node.heads["a"].generation == 1

    run(http_server, scenario, HttpLimits(object_bytes_max=100_000))


@pytest.mark.deep
def test_a_client_sends_no_faster_than_its_body_is_read(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        size_bytes = 64 * 1024 * 1024
        client.send(request_bytes("PUT", BLOBS + "a", bytes(size_bytes)))
        await asyncio.sleep(0.2)
        (connection,) = rig.connections
        stream = connection.exchange.stream if connection.exchange else None
        assert stream is not None
        # plus what the parser was holding when the limit was exceeded
        assert stream.received_bytes <= HIGH_BYTES + 512 * 1024
        rig.node.gate.set()
        assert (await client.reply()).status == 201
        assert rig.node.heads["a"].size_bytes == size_bytes

    run(http_server, scenario)


# -- numbers


def test_the_connection_that_is_idle_for_longest_is_closed_for_a_new_one(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        async with rig.client() as second, rig.client() as third:
            for one in (client, second, third, second):
                assert (await one.request("GET", HEALTH)).status == 200
            async with rig.client() as fourth:
                assert (await fourth.request("GET", BLOBS + "a")).status == 404
                assert await client.ends() == b""
                async with rig.client() as fifth:
                    assert (await fifth.request("GET", BLOBS + "a")).status == 404
                    assert await third.ends() == b""
                    assert (await second.request("GET", HEALTH)).status == 200

    run(http_server, scenario, HttpLimits(connections_max=3))


def test_reloaded_limits_apply_to_open_connections(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        assert (await client.request("GET", HEALTH)).status == 200
        rig.frontend.set_limits(HttpLimits(connections_max=1, object_bytes_max=1))
        async with rig.client() as second:
            assert (await second.request("GET", HEALTH)).status == 200
            assert await client.ends() == b""
            assert (await second.request("PUT", BLOBS + "a", b"two")).status == 413

    run(http_server, scenario)


def test_an_address_over_its_connection_limit_displaces_only_its_own_connections(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        assert (await client.request("GET", HEALTH)).status == 200
        async with rig.client("127.0.0.2") as other, rig.client("127.0.0.2") as second:
            assert {(await one.request("GET", HEALTH)).status for one in (other, second)} == {200}
            async with rig.client("127.0.0.2") as third:
                assert (await third.request("GET", HEALTH)).status == 200
                assert await other.ends() == b""
                assert (await client.request("GET", HEALTH)).status == 200

    run(http_server, scenario, HttpLimits(connections_per_address_max=2))


def test_when_no_connection_is_idle_a_new_one_must_slow_down_except_for_health_checks_and_nodes(
    http_server: str,
) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        client.send(request_bytes("PUT", BLOBS + "a", b"1"))
        await until(lambda: bool(rig.node.calls))
        async with rig.client() as second, rig.client() as third, rig.client() as node:
            assert (await second.request("GET", HEALTH)).status == 200
            reply = await third.request("GET", BLOBS + "b")
            assert refusal(reply) == (503, "SlowDown")
            assert (reply.headers["retry-after"], reply.headers["x-amberio-outcome"]) == ("1", "failed")
            node.send(b"GET /rpc HTTP/1.1\r\nHost: t\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n")
            assert await node.reader.readexactly(2) == b"hi"
        rig.node.gate.set()
        assert (await client.reply()).status == 201

    def take(request: Request, transport: asyncio.Transport, leftover: bytes) -> None:
        transport.write(b"hi")
        transport.close()

    run(http_server, scenario, HttpLimits(connections_max=1), {"/rpc": take})


def test_too_many_requests_at_once_are_refused_with_slow_down_and_nothing_is_done(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        async with rig.client() as second, rig.client() as third:
            client.send(request_bytes("PUT", BLOBS + "a", b"1"))
            second.send(request_bytes("PUT", BLOBS + "b", b"1"))
            await until(lambda: len(rig.node.calls) == 2)
            reply = await third.request("PUT", BLOBS + "c", b"1")
            assert (reply.status, reply.headers["x-amberio-outcome"], reply.headers["retry-after"]) == (
                503,
                "failed",
                "1",
            )
            assert len(rig.node.calls) == 2
            rig.node.gate.set()
            assert {(await client.reply()).status, (await second.reply()).status} == {201}
            assert (await third.request("PUT", BLOBS + "c", b"1")).status == 201, "the connection goes on"

    run(http_server, scenario, HttpLimits(requests_max=2))


def waiting_for_clients(rig: Rig) -> int:
    """Return the number of requests that wait for their clients to read or send more."""
    return sum(each.exchange.waiting_since_s is not None for each in rig.connections if each.exchange)


@pytest.mark.deep
def test_a_slow_reader_is_disconnected_to_admit_a_client_with_fewer_requests(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        await client.request("PUT", BLOBS + "huge", bytes(64 * 1024 * 1024))
        async with AsyncExitStack() as stack:
            greedy = [await stack.enter_async_context(rig.client("127.0.0.2")) for _ in range(4)]
            for number, reader in enumerate(greedy[:3]):
                reader.reader._transport.pause_reading()  # type: ignore[attr-defined]
                reader.send(request_bytes("GET", BLOBS + "huge"))
                await until(lambda: waiting_for_clients(rig) > number)  # noqa: B023
            assert (await greedy[3].request("GET", BLOBS + "a")).status == 503, "it has most requests itself"
            assert (await client.request("GET", BLOBS + "a")).status == 404
            await until(lambda: len(rig.frontend.connections) == 4 and waiting_for_clients(rig) >= 2)
            assert waiting_for_clients(rig) == rig.frontend.in_flight == 2, "one is enough"

    run(http_server, scenario, HttpLimits(requests_max=3))


def test_the_slowest_sender_loses_its_place_to_a_client_with_fewer_requests(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        async with rig.client("127.0.0.2") as slowest, rig.client("127.0.0.2") as second:
            for number, sender in enumerate((slowest, second)):
                whole = request_bytes("PUT", f"{BLOBS}{number}", bytes(LARGE_BYTES))
                sender.send(whole[:200])
                await until(lambda: waiting_for_clients(rig) > number)  # noqa: B023
                rig.clock.ahead_s += 1
                rig.frontend.tick()
            assert (await client.request("PUT", BLOBS + "a", b"1")).status == 201
            assert refusal(await slowest.reply()) == (503, "SlowDown")
            second.send(whole[200:])
            assert (await second.reply()).status == 201

    run(http_server, scenario, HttpLimits(requests_max=2))


def test_a_request_that_only_waits_for_the_node_is_never_cut_for_another(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        async with rig.client("127.0.0.2") as first, rig.client("127.0.0.2") as second:
            for number, writer in enumerate((first, second)):
                writer.send(request_bytes("PUT", f"{BLOBS}{number}", b"1"))
            await until(lambda: len(rig.node.calls) == 2)
            assert (await client.request("PUT", BLOBS + "a", b"1")).status == 503
            rig.node.gate.set()
            assert {(await first.reply()).status, (await second.reply()).status} == {201}

    run(http_server, scenario, HttpLimits(requests_max=2))


# -- memory


def test_a_request_is_not_begun_before_its_client_has_read_the_last_response(http_server: str) -> None:
    count, response = 400, bytes(60_000)
    was_writable: list[bool] = []

    async def scenario() -> None:
        async def serve(request: Request) -> Response:
            was_writable.extend(connection.writable.done() for connection in rig.connections)
            return Response(200, (), response, len(response))

        async with serving(http_server, operation=Operation("large", serve)) as rig, rig.client() as client:
            client.reader._transport.pause_reading()  # type: ignore[attr-defined]
            client.send(request_bytes("GET", "/") * count)
            await until(lambda: was_writable)
            (connection,) = rig.connections
            transport = connection._transport
            assert isinstance(transport, BlockTransport)
            # Writing also pauses while a thread sends a block, so only the kernel shows that the client is stalled.
            # Its buffer need not be full: the kernel wakes a writer only once a third of the buffer is free.
            kernel = select.poll()
            kernel.register(transport._socket.raw, select.POLLOUT)
            await until(lambda: not kernel.poll(0) and not connection.writable.done())
            await until(lambda: transport.get_write_buffer_size() < WRITE_BUFFER_BYTES + 2 * len(response))
            assert len(was_writable) < count
            client.reader._transport.resume_reading()  # type: ignore[attr-defined]
            for _ in range(count):
                assert (await client.reply()).body == response
            assert was_writable == [True] * count

    run_in_idle_time(scenario())


@pytest.mark.deep
def test_bodies_that_wait_to_be_read_have_one_bound_together(http_server: str) -> None:
    clients, body_bytes, read_bytes = 20, 2 * HIGH_BYTES, 256 * 1024
    limits = HttpLimits(unread_bytes_max=HIGH_BYTES)

    async def scenario(rig: Rig, client: Client) -> None:
        async with AsyncExitStack() as stack:
            rig.node.gate.clear()
            senders = [await stack.enter_async_context(rig.client()) for _ in range(clients)]
            for number, sender in enumerate(senders):
                sender.send(request_bytes("PUT", f"{BLOBS}{number}", bytes(body_bytes)))
            await until(lambda: len(rig.node.calls) == clients)
            await asyncio.sleep(0.05)
            assert rig.frontend.unread.bytes < HIGH_BYTES + clients * 1.1 * read_bytes
            rig.node.gate.set()
            assert {(await sender.reply()).status for sender in senders} == {201}
        assert rig.frontend.unread.bytes == 0

    run(http_server, scenario, limits)


@pytest.mark.parametrize("fate", ["refused", "closed"])
def test_an_unread_body_releases_its_memory_when_its_request_ends(http_server: str, fate: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        client.send(request_bytes("PUT", BLOBS + "a", bytes(LARGE_BYTES)))
        await until(lambda: rig.frontend.unread.bytes > LARGE_BYTES)
        if fate == "closed":
            await client.close()
        rig.node.failure = DiskFull("no space")
        rig.node.gate.set()
        if fate == "refused":
            assert (await client.reply()).status == 507
        await until(lambda: rig.frontend.unread.bytes == 0)

    run(http_server, scenario)


def test_a_connection_is_read_again_after_a_full_body_was_refused(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        client.send(request_bytes("PUT", BLOBS + "a", bytes(HIGH_BYTES)))
        await until(lambda: rig.frontend.unread.bytes > HIGH_BYTES)
        rig.node.failure = DiskFull("no space")
        rig.node.gate.set()
        assert (await client.reply()).status == 507
        client.send(f"GET {HEALTH} HTTP/1.1\r\nHost: t\r\n\r\n".encode())
        assert (await client.reply()).status == 200

    run(http_server, scenario)
