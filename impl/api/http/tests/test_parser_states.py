"""In every state, the parser limits how much it reads and how long it waits; trailers change no header."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise
from typing import Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.api.http.body import BodyStream
from impl.api.http.connection import Connection
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.listener import SERVERS
from impl.api.tests.rig import Rig, both_servers, serving
from impl.base.transport import BLOCK_BYTES
from impl.config.limits import HttpLimits
from impl.tests.waiting import until

CHUNKED: Final = (
    b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n"
)
LIMITS: Final = HttpLimits(header_bytes_max=4096, request_line_bytes_max=1024)
BYTES_MAX: Final = 32 * 1024
"""A harmless amount of input that exceeds the test's limit for every state of the parser."""
ENDLESS: Final = {
    "blank lines before a request": (b"", b"\r\n"),
    "URL": (b"GET /", b"a"),
    "blanks after the URL": (b"GET / ", b" "),
    "name of a header": (b"GET / HTTP/1.1\r\n", b"a"),
    "value of a header": (b"GET / HTTP/1.1\r\na: ", b"b"),
    "blanks before a value": (b"GET / HTTP/1.1\r\na:", b" "),
    "headers": (b"GET / HTTP/1.1\r\n", b"a: b\r\n"),
    "size of a chunk": (CHUNKED, b"0"),
    "extension of a chunk": (CHUNKED + b"5;", b"a"),
    "value of an extension": (CHUNKED + b"5;a=", b"b"),
    "extensions of chunks": (CHUNKED, b"1;" + b"a" * 500 + b"\r\nb\r\n"),
    "name of a trailer": (CHUNKED + b"0\r\n", b"a"),
    "value of a trailer": (CHUNKED + b"0\r\na: ", b"b"),
    "trailers": (CHUNKED + b"0\r\n", b"a: b\r\n"),
}


class Socket:
    """A fake transport that records the bytes that the server writes, and whether it was closed."""

    def __init__(self) -> None:
        self.is_closed = False
        self.written = b""

    def get_extra_info(self, name: str) -> object:
        return ("127.0.0.1", 1) if name == "peername" else None

    def write(self, data: bytes) -> None:
        self.written += data

    def close(self) -> None:
        self.is_closed = True

    abort = close

    def is_closing(self) -> bool:
        return self.is_closed

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None: ...
    def pause_reading(self) -> None: ...
    def resume_reading(self) -> None: ...
    def get_write_buffer_size(self) -> int:
        return 0


def connected(rig: Rig, http_server: str) -> tuple[Connection, Socket]:
    connection, socket = Connection(rig.router, SERVERS[http_server](rig.router)), Socket()
    connection.connection_made(socket)  # type: ignore[arg-type]  # all of a transport that is used here
    return connection, socket


def run(scenario: Callable[[Rig], Awaitable[None]]) -> None:
    async def serve() -> None:
        async with serving("httptools", LIMITS) as rig:
            await scenario(rig)

    asyncio.run(serve())


@pytest.mark.deep
@both_servers
@pytest.mark.parametrize("state", ENDLESS)
def test_a_state_of_the_parser_that_gets_bytes_without_end_ends_the_connection(http_server: str, state: str) -> None:
    begin, more = ENDLESS[state]

    @settings(max_examples=4, deadline=None)
    @given(piece_bytes=st.sampled_from([1, 7, 1000, BYTES_MAX]))
    def holds(piece_bytes: int) -> None:
        async def scenario(rig: Rig) -> None:
            connection, socket = connected(rig, http_server)
            connection.data_received(begin)
            endless = more * (BYTES_MAX // len(more) + 1)
            for at in range(0, BYTES_MAX, piece_bytes):
                connection.data_received(endless[at : at + piece_bytes])
                await asyncio.sleep(0)
                if connection.is_closed:
                    break
            await until(lambda: socket.written.startswith(b"HTTP/1.1 4"))
            assert connection.is_closed and (b"Connection: close" in socket.written or http_server == "tornado")
            assert not rig.node.heads

        run(scenario)

    holds()


@pytest.mark.deep
@both_servers
@pytest.mark.parametrize("state", ENDLESS)
def test_a_state_of_the_parser_that_gets_a_byte_now_and_then_ends_the_connection(http_server: str, state: str) -> None:
    begin, more = ENDLESS[state]

    async def scenario(rig: Rig) -> None:
        connection, socket = connected(rig, http_server)
        connection.data_received(begin)
        for second in range(200):
            await asyncio.sleep(0)
            rig.clock.ahead_s += 1
            rig.frontend.tick()
            connection.data_received(more[second % len(more) :][:1])
            if connection.is_closed or socket.is_closed:
                return
        pytest.fail("it may go on so for ever")

    run(scenario)


names = st.from_regex(r"[A-Za-z][A-Za-z-]{0,20}", fullmatch=True)
trailers = st.dictionaries(names | st.sampled_from(["Authorization", "Content-Type", "x-amz-acl", "Host"]), names)


@settings(max_examples=20, deadline=None)
@given(trailers=trailers, is_late=st.booleans())
def test_trailers_never_change_the_headers_of_a_request(trailers: dict[str, str], is_late: bool) -> None:
    async def scenario() -> None:
        seen: list[dict[bytes, bytes]] = []

        async def handle(request: Request) -> Response:
            seen.append(dict(request.headers))
            await request.body.read_all(10)  # type: ignore[union-attr]  # a chunked body is a stream
            seen.append(dict(request.headers))
            return Response(204)

        async with serving("httptools", operation=Operation("seen", handle)) as rig, rig.client() as client:
            client.send(CHUNKED + b"1\r\na\r\n")
            if is_late:
                await until(lambda: bool(seen))
            client.send(b"0\r\n" + "".join(f"{name}: {value}\r\n" for name, value in trailers.items()).encode())
            client.send(b"\r\n")
            assert (await client.reply()).status == 204
        sent = {b"host": b"t", b"content-type": b"text/plain", b"transfer-encoding": b"chunked"}
        assert seen == [sent, sent]

    asyncio.run(scenario())


SMUGGLED: Final = b"GET /smuggled HTTP/1.1\r\nHost: t\r\n\r\n" * 2500


@settings(max_examples=30, deadline=None)
@given(
    sizes=st.lists(st.integers(0, len(SMUGGLED)), min_size=2, max_size=3),
    cuts=st.lists(st.integers(0, 2 * len(SMUGGLED)), max_size=6),
    more=st.sampled_from([b"", b"Connection: upgrade\r\nUpgrade: h2c\r\n"]),
)
def test_a_body_ends_at_its_length_however_the_bytes_arrive(sizes: list[int], cuts: list[int], more: bytes) -> None:
    async def scenario() -> None:
        bodies: list[bytes] = []

        async def handle(request: Request) -> Response:
            body = request.body
            bodies.append(body if isinstance(body, bytes) else await body.read_all(len(SMUGGLED)))
            return Response(204)

        head = b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\n%bContent-Length: %d\r\n\r\n"
        sent = b"".join(head % (more, size) + SMUGGLED[:size] for size in sizes)
        async with serving("httptools", operation=Operation("seen", handle)) as rig:
            connection, socket = connected(rig, "httptools")
            for start, stop in pairwise(sorted({0, len(sent), *(cut % len(sent) for cut in cuts)})):
                connection.data_received(sent[start:stop])
                await asyncio.sleep(0)
            await until(lambda: socket.written.count(b"HTTP/1.1 ") >= len(sizes))
            assert bodies == [SMUGGLED[:size] for size in sizes] and connection.stream.is_idle
            connection.connection_lost(None)

    asyncio.run(scenario())


def test_a_body_with_a_length_is_not_copied() -> None:
    async def scenario() -> None:
        read: list[bytes] = []

        async def handle(request: Request) -> Response:
            read.append(await request.body.read())  # type: ignore[union-attr]  # a long body is a stream
            return Response(204)

        async with serving("httptools", operation=Operation("seen", handle)) as rig:
            connection, _ = connected(rig, "httptools")
            connection.data_received(b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1000000\r\n\r\n")
            connection.data_received(SMUGGLED)
            await until(lambda: bool(read))
            assert read[0] is SMUGGLED
            connection.connection_lost(None)

    asyncio.run(scenario())


@pytest.mark.parametrize("http_server", SERVERS)
@pytest.mark.parametrize("is_chunked", [False, True])
def test_blocks_are_expected_only_once_the_body_is_read_and_while_memory_is_free(
    http_server: str, is_chunked: bool
) -> None:
    size_header = b"Transfer-Encoding: chunked\r\nx-amz-decoded-content-length" if is_chunked else b"Content-Length"
    block = b"%x\r\n%b\r\n" % (BLOCK_BYTES, bytes(BLOCK_BYTES)) if is_chunked else bytes(BLOCK_BYTES)

    async def scenario() -> None:
        authorized, sizes = asyncio.Event(), list[int]()

        async def handle(request: Request) -> Response:
            await authorized.wait()
            while piece := await request.body.read():  # type: ignore[union-attr]  # a long body is a stream
                sizes.append(len(piece))
            return Response(204)

        limits = HttpLimits(unread_bytes_max=BLOCK_BYTES + 1000)
        async with serving(http_server, limits, operation=Operation("seen", handle)) as rig:
            first, second = connections = [connected(rig, http_server)[0] for _ in range(2)]
            for each in connections:
                each.data_received(
                    b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\n%b: %d\r\n\r\n" % (size_header, 3 * BLOCK_BYTES)
                )
            await until(lambda: rig.frontend.in_flight == 2)
            assert first.expected_bytes() == 0
            authorized.set()
            await until(lambda: first.expected_bytes() == second.expected_bytes() == 3 * BLOCK_BYTES)
            for each in connections:
                each.data_received(block)
            await until(lambda: sum(sizes) == 2 * BLOCK_BYTES)
            second.data_received(b"1\r\nx\r\n" if is_chunked else b"x")
            await until(lambda: sizes == [BLOCK_BYTES, BLOCK_BYTES, 1])
            assert first.expected_bytes() == 0, "both readers may still hold their blocks"
            second.connection_lost(None)
            await until(lambda: first.expected_bytes() == 2 * BLOCK_BYTES)
            first.connection_lost(None)
            await until(lambda: rig.frontend.unread.bytes == 0)

    asyncio.run(scenario())


@pytest.mark.parametrize("announced_bytes", [1, 2])
def test_a_connection_ends_after_a_chunked_body_that_is_shorter_than_announced(announced_bytes: int) -> None:
    async def scenario() -> None:
        async with serving("httptools") as rig:
            connection, socket = connected(rig, "httptools")
            head = CHUNKED[:-2] + b"x-amz-decoded-content-length: %d\r\n\r\n" % announced_bytes
            connection.data_received(head + b"1\r\nx\r\n0\r\n\r\n")
            await until(lambda: bool(socket.written))
            assert socket.is_closed == (announced_bytes > 1)
            connection.connection_lost(None)

    asyncio.run(scenario())


@pytest.mark.gate
@pytest.mark.parametrize("http_server", SERVERS)
@pytest.mark.parametrize(
    ("chunk_bytes", "count", "status"), [(1, 8000, 204), (128, 10_000, 204), (1, 10_000, 400), (1, 40_000, 400)]
)
def test_a_body_may_have_only_a_fixed_number_of_tiny_chunks(
    http_server: str, chunk_bytes: int, count: int, status: int
) -> None:
    async def scenario() -> None:
        streams: list[BodyStream] = []

        async def handle(request: Request) -> Response:
            assert isinstance(request.body, BodyStream)
            streams.append(request.body)
            await request.body.read_all(BLOCK_BYTES)
            return Response(204)

        async with serving(http_server, operation=Operation("seen", handle)) as rig:
            connection, socket = connected(rig, http_server)
            connection.data_received(
                CHUNKED + b"%x\r\n%b\r\n" % (chunk_bytes, bytes(chunk_bytes)) * count + b"0\r\n\r\n"
            )
            await until(lambda: bool(socket.written))
            assert socket.written.startswith(b"HTTP/1.1 %d" % status)
            assert streams[0].received_bytes == (chunk_bytes * count if status == 204 else 8256)
            connection.connection_lost(None)

    asyncio.run(scenario())
