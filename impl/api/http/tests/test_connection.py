"""Requests on a connection: split anywhere, pipelined, or cut short. Both servers behave alike."""

import asyncio

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.api.native.inputs import BLOBS
from impl.api.tests.rig import Client, Rig, both_servers, chunked, refusal, request_bytes, run, serving
from impl.base.errors import Unauthorised
from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.base.transport import BlockTransport
from impl.tests.waiting import WAIT_S, until

LARGE_BYTES = 3 * INLINE_BODY_BYTES_MAX + 17
CHANGING = ("date", "x-amberio-request-id")

pytestmark = both_servers


# -- pieces

pipeline = (
    request_bytes("PUT", BLOBS + "a", b"hello", {"content-type": "text/plain"})
    + request_bytes("GET", BLOBS + "a")
    + request_bytes("PUT", BLOBS + "big", bytes(INLINE_BODY_BYTES_MAX + 1))
    + b"PUT /_/api/v1/blobs/c HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: chunked\r\n\r\n"
    + chunked([b"one", b"two", b"three"])
    + request_bytes("HEAD", BLOBS + "big")
    + request_bytes("GET", BLOBS + "missing")
    + request_bytes("DELETE", BLOBS + "a")
)


@settings(max_examples=25, deadline=None)
@given(cuts=st.lists(st.integers(0, len(pipeline)), max_size=12))
def test_requests_are_answered_alike_however_they_are_split(http_server: str, cuts: list[int]) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        at = 0
        for cut in [*sorted(cuts), len(pipeline)]:
            client.send(pipeline[at:cut])
            at = cut
            await asyncio.sleep(0)
        methods = ("PUT", "GET", "PUT", "PUT", "HEAD", "GET", "DELETE")
        replies = [await client.reply(method) for method in methods]
        assert [reply.status for reply in replies] == [201, 200, 201, 201, 200, 404, 200]
        assert replies[1].body == b"hello" and replies[4].headers["content-length"] == str(INLINE_BODY_BYTES_MAX + 1)
        assert rig.node.heads["c"].size_bytes == 11

    run(http_server, scenario)


def test_requests_may_come_byte_by_byte(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        for byte in request_bytes("PUT", BLOBS + "a", b"hello") + request_bytes("GET", BLOBS + "a"):
            client.send(bytes([byte]))
            await asyncio.sleep(0)
        assert (await client.reply()).status == 201
        assert (await client.reply()).body == b"hello"

    run(http_server, scenario)


# -- many on one connection


def test_a_connection_is_kept_for_the_next_request(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        ids = set()
        for number in range(50):
            put = await client.request("PUT", BLOBS + f"p{number}", b"x")
            assert put.status == 201 and "connection" not in put.headers
            ids.add(put.headers["x-amberio-request-id"])
        assert len(ids) == 50 and len(rig.frontend.connections) == 1

    run(http_server, scenario)


@pytest.mark.parametrize(
    ("version", "sent", "kept"),
    [("1.1", "", True), ("1.1", "close", False), ("1.0", "", False), ("1.0", "keep-alive", True)],
)
def test_the_connection_is_kept_or_closed_as_rfc_9112_requires(
    http_server: str, version: str, sent: str, kept: bool
) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        header = f"Connection: {sent}\r\n" if sent else ""
        client.send(f"GET /_/api/v1/healthz HTTP/{version}\r\nHost: t\r\n{header}\r\n".encode())
        reply = await client.reply()
        assert reply.status == 200
        if kept:
            assert (await client.request("GET", "/_/api/v1/healthz")).status == 200
        else:
            assert reply.headers["connection"] == "close" and await client.ends() == b""

    run(http_server, scenario)


def test_pipelined_requests_are_answered_in_order_however_many(http_server: str) -> None:
    count = 128

    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        for number in range(count):
            client.send(request_bytes("PUT", BLOBS + f"p{number}", b"x" * number))
            client.send(request_bytes("GET", BLOBS + f"p{number}"))
        await until(lambda: bool(rig.node.calls))
        await asyncio.sleep(0.02)
        assert len(rig.node.calls) == 1, "one request of a connection at a time"
        rig.node.gate.set()
        for number in range(count):
            assert (await client.reply()).status == 201
            assert (await client.reply()).body == b"x" * number

    run(http_server, scenario)


def test_a_large_body_in_the_midst_of_a_pipeline_is_read_by_its_own_request(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("PUT", BLOBS + "a", b"1"))
        client.send(request_bytes("PUT", BLOBS + "big", bytes(LARGE_BYTES)))
        client.send(request_bytes("GET", BLOBS + "a"))
        assert [(await client.reply()).status for _ in range(2)] == [201, 201]
        assert (await client.reply()).body == b"1"
        assert rig.node.heads["big"].size_bytes == LARGE_BYTES

    run(http_server, scenario)


def test_pipelined_requests_before_a_malformed_one_are_still_answered(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("PUT", BLOBS + "a", b"1") + b"\x00garbage\r\n\r\n")
        assert (await client.reply()).status == 201
        assert refusal(await client.reply()) == (400, "MalformedRequest")
        assert await client.ends() == b""

    run(http_server, scenario)


def test_a_client_that_only_half_closes_still_gets_its_responses(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        client.send(request_bytes("PUT", BLOBS + "a", b"1") + request_bytes("GET", BLOBS + "a"))
        client.writer.write_eof()
        await until(lambda: bool(rig.node.calls))
        rig.node.gate.set()
        assert (await client.reply()).status == 201
        assert (await client.reply()).body == b"1"
        assert await client.ends() == b""

    run(http_server, scenario)


# -- malformed requests

CHUNKED = b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: chunked\r\n"


@pytest.mark.parametrize(
    ("sent", "wanted"),
    [
        (b"hello\r\n\r\n", (400, "MalformedRequest")),
        (b"\x16\x03\x01\x02\x00\x01\r\n\r\n", (400, "MalformedRequest")),
        (b"GET /_/api/v1/healthz HTTP/1.1\r\n\r\n", (400, "MalformedRequest")),
        (b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", (400, "MalformedRequest")),
        (b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: a/b\r\n\r\n", (400, "MalformedRequest")),
        (b"GET /_/api/v1/healthz HTTP/9.1\r\nHost: a\r\n\r\n", (400, "MalformedRequest")),
        (b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: a\nX: y\r\n\r\n", (400, "MalformedRequest")),
        (b"GET somewhere HTTP/1.1\r\nHost: a\r\n\r\n", (400, "MalformedRequest")),
        (b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: a\r\nbad header\r\n\r\n", (400, "MalformedRequest")),
        (b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nContent-Length: x\r\n\r\n", (400, "MalformedRequest")),
        (b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nContent-Length: -1\r\n\r\n", (400, "MalformedRequest")),
        (
            b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
            (400, "MalformedRequest"),
        ),
        (CHUNKED + b"Content-Length: 3\r\n\r\n0\r\n\r\n", (400, "MalformedRequest")),
        (
            b"PUT /_/api/v1/blobs/a HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: gzip, chunked\r\n\r\n",
            (501, "NotImplemented"),
        ),
        (b"TRACE /_/api/v1/healthz HTTP/1.1\r\nHost: a\r\n\r\n", (405, "MethodNotAllowed")),
    ],
)
def test_a_malformed_request_is_refused_and_nothing_is_done(
    http_server: str, sent: bytes, wanted: tuple[int, str]
) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(sent)
        assert refusal(await client.reply()) == wanted
        assert await client.ends() == b"" and not rig.node.calls

    run(http_server, scenario)


def test_the_form_of_a_target_that_proxies_use_is_understood(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        await client.request("PUT", BLOBS + "a", b"1")
        assert (await client.request("GET", "http://somewhere:80" + BLOBS + "a")).body == b"1"
        assert (await client.request("GET", BLOBS + "a#fragment")).body == b"1"

    run(http_server, scenario)


def test_an_unknown_url_and_a_wrong_method_have_different_errors(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        for target in ("/", "/_/api/v1", "/_/api/v2/blobs/a", "/_/api/v1/blobsx"):
            reply = await client.request("GET", target)
            assert (reply.status, msgspec.json.decode(reply.body)["error"]["code"]) == (404, "NoSuchRoute")
        reply = await client.request("POST", BLOBS + "a", b"x")
        assert (reply.status, reply.headers["allow"]) == (405, "GET, HEAD, PUT, DELETE")
        assert (await client.request("DELETE", "/_/api/v1/healthz")).headers["allow"] == "GET, HEAD"

    run(http_server, scenario)


def test_an_unknown_upgrade_is_ignored(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        upgrade = {"Connection": "Upgrade", "Upgrade": "websocket"}
        assert (await client.request("GET", "/_/api/v1/healthz", headers=upgrade)).status == 200
        assert (await client.request("GET", "/_/api/v1/healthz")).status == 200

    run(http_server, scenario)


@pytest.mark.parametrize("size_bytes", [5, LARGE_BYTES], ids=["small", "large"])
def test_a_request_whose_upgrade_is_ignored_keeps_its_body(http_server: str, size_bytes: int) -> None:
    """Java's HTTP client, and curl with --http2, offer h2c with every request."""

    async def scenario(rig: Rig, client: Client) -> None:
        body = bytes(size_bytes)
        await client.request("PUT", BLOBS + "a", body, {"Connection": "Upgrade", "Upgrade": "h2c"})
        assert (await client.request("GET", BLOBS + "a")).body == body

    run(http_server, scenario)


def test_a_known_upgrade_gets_the_connection_or_its_refusal(http_server: str) -> None:
    async def main() -> None:
        taken: list[tuple[asyncio.Transport, bytes]] = []

        def take(request: object, transport: asyncio.Transport, rest: bytes) -> None:
            if taken:
                raise Unauthorised("not again")
            taken.append((transport, rest))

        upgrade_request = b"GET /internal/v1/rpc HTTP/1.1\r\nHost: t\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\nearly"
        async with serving(http_server, upgrades={"/internal/v1/rpc": take}) as rig:
            async with rig.client() as client:
                client.send(upgrade_request)
                await until(lambda: bool(taken))
                assert taken[0][1] == b"early" and not rig.frontend.connections
                taken[0][0].write(b"another protocol")
                assert await client.reader.readexactly(16) == b"another protocol"
                taken[0][0].close()
            async with rig.client() as client:
                client.send(upgrade_request)
                assert refusal(await client.reply()) == (403, "AccessDenied")

    asyncio.run(main())


# -- bodies


@pytest.mark.parametrize("size_bytes", [5, LARGE_BYTES], ids=["small", "large"])
def test_a_body_cut_short_writes_nothing(http_server: str, size_bytes: int) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        whole = request_bytes("PUT", BLOBS + "a", bytes(size_bytes))
        client.send(whole[:-1])
        client.writer.write_eof()
        assert refusal(await client.reply()) == (400, "IncompleteBody")
        assert not rig.node.heads

    run(http_server, scenario)


@pytest.mark.parametrize("end", [b"", b"0\r\n", b"5\r\nab"])
def test_a_chunked_body_without_its_end_writes_nothing(http_server: str, end: bytes) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(CHUNKED + b"\r\n" + b"3\r\nabc\r\n" + end)
        client.writer.write_eof()
        assert refusal(await client.reply()) == (400, "IncompleteBody")
        assert not rig.node.heads

    run(http_server, scenario)


def test_a_chunk_that_lies_about_its_size_writes_nothing(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(CHUNKED + b"\r\n" + b"3\r\nabcdef\r\n0\r\n\r\n")
        reply = await client.reply()
        assert reply.status == 400 and not rig.node.heads

    run(http_server, scenario)


def test_a_malformed_chunk_gets_one_response_in_the_format_of_the_api(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(CHUNKED + b"\r\n" + b"3\r\nabc\r\nxyz\r\n")
        assert refusal(await client.reply()) == (400, "MalformedRequest")
        assert await client.reader.read() == b"" and not rig.node.heads

    run(http_server, scenario)


def test_blank_lines_between_requests_are_skipped(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        for lines in range(6):
            client.send(b"\r\n" * lines)
            assert (await client.request("GET", BLOBS + "a")).status == 404

    run(http_server, scenario)


def test_http_1_0_never_gets_100_continue(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(b"PUT /_/api/v1/blobs/a HTTP/1.0\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n")
        await until(lambda: bool(rig.frontend.in_flight))
        client.send(b"a")
        assert (await client.reply()).status == 201

    run(http_server, scenario)


def test_a_client_that_vanishes_in_its_upload_leaves_nothing_behind(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        client.send(request_bytes("PUT", BLOBS + "a", bytes(LARGE_BYTES))[:-9])
        await until(lambda: bool(rig.node.calls))
        client.writer.transport.abort()
        await until(lambda: rig.frontend.in_flight == 0 and not rig.frontend.connections)
        assert not rig.node.heads

    run(http_server, scenario)


def test_a_client_that_waits_for_100_continue_gets_it_when_its_body_is_wanted(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        for size_bytes, expect in ((5, "100-continue"), (LARGE_BYTES, "100-Continue")):
            body = bytes(size_bytes)
            head = request_bytes("PUT", BLOBS + "a", body, {"Expect": expect}).removesuffix(body)
            client.send(head)
            assert (await client.reply()).status == 100
            client.send(body)
            assert (await client.reply()).status == 201
            assert rig.node.heads["a"].size_bytes == size_bytes

    run(http_server, scenario)


def test_a_client_that_waits_for_100_continue_is_spared_a_body_that_would_be_refused(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        for target, headers in ((BLOBS + "a/../b", {}), (BLOBS + "a", {"If-Match": 'W/"x"'})):
            async with rig.client() as other:
                headers = {**headers, "Expect": "100-continue", "Content-Length": "1000000"}
                other.send(request_bytes("PUT", target, None, headers))
                reply = await other.reply()
                assert reply.status == 400 and reply.headers["connection"] == "close"
        assert not rig.node.calls

    run(http_server, scenario)


@pytest.mark.parametrize("breaks", ["with an error", "by an early end"])
def test_a_response_that_breaks_half_way_is_cut_and_never_looks_whole(http_server: str, breaks: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        await client.request("PUT", BLOBS + "big", bytes(LARGE_BYTES))
        rig.node.break_after = 2 * INLINE_BODY_BYTES_MAX
        rig.node.ends_early = breaks == "by an early end"
        client.send(request_bytes("GET", BLOBS + "big"))
        head = await client.reader.readuntil(b"\r\n\r\n")
        assert f"content-length: {LARGE_BYTES}".encode() in head.lower()
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await asyncio.wait_for(client.reader.readexactly(LARGE_BYTES), WAIT_S)
        assert rig.frontend.in_flight == 0 and rig.node.bodies_closed == 1

    run(http_server, scenario)


def test_a_body_that_fails_before_its_first_byte_is_a_proper_error(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        await client.request("PUT", BLOBS + "big", bytes(LARGE_BYTES))
        rig.node.break_after = 0
        assert (await client.request("GET", BLOBS + "big")).status == 500
        rig.node.break_after = None
        assert (await client.request("GET", BLOBS + "big")).body == bytes(LARGE_BYTES)

    run(http_server, scenario)


def test_a_client_that_vanishes_in_its_download_lets_go_of_the_body(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        await client.request("PUT", BLOBS + "big", bytes(50 * LARGE_BYTES))
        client.send(request_bytes("GET", BLOBS + "big"))
        await client.reader.readexactly(100)
        client.writer.transport.abort()
        await until(lambda: rig.node.bodies_closed == 1 and rig.frontend.in_flight == 0)

    run(http_server, scenario)


# -- when bytes are sent


def test_events_are_out_before_the_first_byte_of_any_response(
    http_server: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    order: list[str] = []
    real_write = BlockTransport.write

    def write(self: BlockTransport, data: bytes) -> None:
        if bytes(data[:4]) == b"HTTP":
            order.append("answer")
        real_write(self, data)

    async def main() -> None:
        async with serving(http_server, before_bytes=lambda: order.append("flush")) as rig, rig.client() as client:
            for method, target, body in (("PUT", "a", b"x"), ("GET", "a", None), ("GET", "../b", None)):
                await client.request(method, BLOBS + target, body)
            client.send(b"garbage\r\n\r\n")
            await client.reply()

    monkeypatch.setattr(BlockTransport, "write", write)
    asyncio.run(main())
    assert order == ["flush", "answer"] * 4


def test_both_servers_respond_with_the_same_bytes(http_server: str) -> None:
    """Compare every status, header and body, except for the date and the request id."""

    async def replies(of: str) -> list[tuple[int, dict[str, str], bytes]]:
        battery: list[tuple[str, str, bytes | None, dict[str, str]]] = [
            ("PUT", BLOBS + "a", b"hello", {"content-type": "text/plain", "x-amberio-write-id": "w"}),
            ("PUT", BLOBS + "a", b"hello", {"x-amberio-write-id": "w"}),
            ("PUT", BLOBS + "a", b"x", {"If-None-Match": "*"}),
            ("PUT", BLOBS + "a", b"x", {"x-amberio-if-generation": "7"}),
            ("PUT", BLOBS + "empty", b"", {}),
            ("PUT", BLOBS + "big", bytes(LARGE_BYTES), {}),
            *(
                (method, BLOBS + name, None, headers)
                for method in ("GET", "HEAD")
                for name in ("a", "empty", "big", "missing", "..")
                for headers in ({}, {"Range": "bytes=1-2"}, {"Range": "bytes=99999999-"}, {"If-None-Match": "*"})
            ),
            ("GET", "/_/api/v1/blobs?limit=2", None, {}),
            ("GET", "/_/api/v1/blobs?limit=x", None, {}),
            ("GET", "/_/api/v1/healthz", None, {}),
            ("HEAD", "/_/api/v1/healthz", None, {}),
            ("GET", "/_/api/v1/nodes", None, {}),
            ("GET", "/_/api/v1/slots/resolve?path=a", None, {}),
            ("DELETE", BLOBS + "a", None, {"x-amberio-write-id": "d"}),
            ("DELETE", BLOBS + "a", None, {"x-amberio-write-id": "d"}),
            ("DELETE", BLOBS + "missing", None, {}),
            ("GET", BLOBS + "a", None, {}),
            ("PATCH", BLOBS + "a", b"x", {}),
            ("OPTIONS", "/nowhere", None, {}),
            ("GET", BLOBS + "a?version=1", None, {}),
        ]
        collected = []
        async with serving(of) as rig, rig.client() as client:
            for method, target, body, headers in battery:
                reply = await client.request(method, target, body, headers)
                request_id = reply.headers["x-amberio-request-id"].encode()
                kept = {name: value for name, value in reply.headers.items() if name not in CHANGING}
                collected.append((reply.status, kept, reply.body.replace(request_id, b"ID")))
        return collected

    async def main() -> None:
        assert await replies(http_server) == await replies("tornado" if http_server == "httptools" else "httptools")

    asyncio.run(main())
