"""A client whose request takes long hears from the node, and a throttled body arrives no faster than it is read."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from impl.api.http.body import LOW_BYTES, BodyStream
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.keep_alive import SILENCE_S, UNASKED_SILENCE_S, XML_DECLARATION
from impl.api.tests.rig import Client, Rig, both_servers, chunked, request_bytes, serving
from impl.base.transport import SMALL_BYTES_MAX
from impl.tests.waiting import run_in_idle_time, until

UPLOAD_BYTES = 4 * 1024 * 1024
EXPECT = {"Expect": "100-continue"}

pytestmark = both_servers


async def later(rig: Rig, seconds: float) -> None:
    rig.clock.ahead_s += seconds
    rig.frontend.tick()
    await asyncio.sleep(0)


class SlowOperation:
    """An operation that may respond early, and that ends when `result` is set."""

    def __init__(self, *, may_respond_early: bool) -> None:
        self._early_headers = (("x-early", "yes"),) if may_respond_early else None
        self.has_begun = self.has_body = False
        self.result: asyncio.Future[Response] = asyncio.get_running_loop().create_future()

    async def handle(self, request: Request) -> Response:
        request.early_headers, self.has_begun = self._early_headers, True
        if isinstance(request.body, BodyStream):
            await request.body.read_all(UPLOAD_BYTES)
        self.has_body = True
        return await self.result

    def end(self, status: int, root: bytes) -> None:
        document = b"<?xml version='1.0' encoding='UTF-8'?>\n" + root
        self.result.set_result(Response(status, (("x-late", "yes"),), document, len(document)))


@asynccontextmanager
async def slow_request(
    http_server: str, sent: bytes, *, may_respond_early: bool = True
) -> AsyncIterator[tuple[Rig, Client, SlowOperation]]:
    slow = SlowOperation(may_respond_early=may_respond_early)
    async with serving(http_server, operation=Operation("slow", slow.handle)) as rig, rig.client() as client:
        client.send(sent)
        await until(lambda: slow.has_begun)
        yield rig, client, slow


@pytest.mark.parametrize(("status", "root"), [(200, b"<Result/>"), (412, b"<Error/>")])
def test_a_long_operation_sends_200_and_spaces_before_its_document(http_server: str, status: int, root: bytes) -> None:
    async def main() -> None:
        async with slow_request(http_server, request_bytes("PUT", "/a", b"")) as (rig, client, slow):
            await later(rig, SILENCE_S)
            reply = await client.reply()
            assert (reply.status, reply.headers["x-early"], reply.headers["transfer-encoding"]) == (
                200,
                "yes",
                "chunked",
            )
            await later(rig, 1)
            slow.end(status, root)
            body = await client.ends()
            assert body == chunked([XML_DECLARATION, *[b" "] * max(body.count(b"1\r\n \r\n"), 1), root])

    run_in_idle_time(main())


def test_a_quick_operation_keeps_its_status_and_headers(http_server: str) -> None:
    async def main() -> None:
        async with slow_request(http_server, request_bytes("PUT", "/a", b"")) as (rig, client, slow):
            await later(rig, SILENCE_S / 2)
            slow.end(412, b"<Error/>")
            reply = await client.reply()
            assert (reply.status, reply.headers["x-late"]) == (412, "yes")

    run_in_idle_time(main())


def test_no_response_begins_while_the_request_still_arrives(http_server: str) -> None:
    async def main() -> None:
        async with slow_request(http_server, request_bytes("PUT", "/a", bytes(100_000))[:-1]) as (rig, client, slow):
            await later(rig, 2 * SILENCE_S)
            slow.end(400, b"<Error/>")
            client.send(b"\0")
            assert (await client.reply()).status == 400

    run_in_idle_time(main())


@pytest.mark.parametrize("signs", [0, 1, 9, 10, 21, 22, 40])
@pytest.mark.parametrize(
    ("headers", "every_s"), [(EXPECT, SILENCE_S), ({}, UNASKED_SILENCE_S)], ids=["expect", "plain"]
)
def test_an_upload_that_waits_gets_a_byte_at_a_time_and_then_its_own_status(
    http_server: str, headers: dict[str, str], every_s: float, signs: int
) -> None:
    async def main() -> None:
        sent = request_bytes("PUT", "/a", bytes(100_000), headers)
        async with slow_request(http_server, sent[:-100_000], may_respond_early=False) as (rig, client, slow):
            if headers:
                assert (await client.reply()).status == 100
            client.send(sent[-100_000:])
            await until(lambda: slow.has_body)
            heard = b""
            for _ in range(signs):
                await later(rig, every_s)
                heard += await asyncio.wait_for(client.reader.readexactly(1), 1)
            slow.end(412, b"<Error/>")
            heard += await client.reader.readuntil(b"<Error/>")
            interim = b"HTTP/1.1 100 Continue".ljust(signs) + b"\r\n\r\n" if signs > len("HTTP/1.1 ") else b""
            assert heard.startswith(interim + b"HTTP/1.1 412 ")
            assert (b"connection: close" in heard.lower()) == (signs > 0 and not headers)

    run_in_idle_time(main())


def test_a_client_of_http_1_0_gets_no_interim_response(http_server: str) -> None:
    async def main() -> None:
        sent = request_bytes("PUT", "/a", b"x").replace(b"1.1", b"1.0")
        async with slow_request(http_server, sent, may_respond_early=False) as (rig, client, slow):
            for _ in range(20):
                await later(rig, UNASKED_SILENCE_S)
            slow.end(412, b"<Error/>")
            assert (await client.reply()).status == 412

    run_in_idle_time(main())


@pytest.mark.deep
def test_the_time_for_which_a_client_sends_is_no_silence(http_server: str) -> None:
    async def main() -> None:
        sent = request_bytes("PUT", "/a", bytes(UPLOAD_BYTES))
        async with slow_request(http_server, sent[:100_000], may_respond_early=False) as (rig, client, slow):
            for at in range(100_000, len(sent), 100_000):
                await later(rig, rig.frontend.limits.body_stall_s / 2)
                client.send(sent[at : at + 100_000])
                await asyncio.sleep(0.02)
            slow.end(412, b"<Error/>")
            assert (await client.reply()).status == 412

    run_in_idle_time(main())


@pytest.mark.parametrize(("waited", "status"), [(0.5, 200), (1.5, 408)])
def test_a_stall_begins_when_the_node_waits_for_the_body_again(http_server: str, waited: float, status: int) -> None:
    async def main() -> None:
        streams, is_ready = list[BodyStream](), asyncio.Event()

        async def read_after_other_work(request: Request) -> Response:
            assert isinstance(request.body, BodyStream)
            await request.body.read()
            streams.append(request.body)
            await is_ready.wait()
            await request.body.read_all(UPLOAD_BYTES)
            return Response(200, ())

        operation, sent = Operation("slow", read_after_other_work), request_bytes("PUT", "/a", bytes(100_000))
        async with serving(http_server, operation=operation) as rig, rig.client() as client:
            client.send(sent[:1000])
            await until(lambda: streams)
            await later(rig, 2 * rig.frontend.limits.body_stall_s)
            is_ready.set()
            await until(lambda: streams[0].waited_for)
            await later(rig, waited * rig.frontend.limits.body_stall_s)
            client.send(sent[1000:])
            assert (await client.reply()).status == status

    run_in_idle_time(main())


@pytest.mark.deep
@pytest.mark.parametrize(("headers", "interims"), [(EXPECT, 2), ({}, 1)], ids=["expect", "plain"])
def test_a_throttled_upload_is_not_read_ahead_nor_timed_out_and_gets_signs_of_life(
    http_server: str, headers: dict[str, str], interims: int
) -> None:
    ahead_bytes: list[int] = []

    async def main() -> None:
        async def read_slowly(request: Request) -> Response:
            body = request.body
            assert isinstance(body, BodyStream)
            body.throttle()
            read_bytes = 0
            while piece := await body.read():
                read_bytes += len(piece)
                await asyncio.sleep(0.005)
                await later(rig, 2 * rig.frontend.limits.body_stall_s)
                ahead_bytes.append(body.received_bytes - read_bytes)
            return Response(200, (("x-read", str(read_bytes)),))

        async with serving(http_server, operation=Operation("slow", read_slowly)) as rig, rig.client() as client:
            head, _, body = request_bytes("PUT", "/a", bytes(UPLOAD_BYTES), headers).partition(b"\r\n\r\n")
            client.send(head + b"\r\n\r\n")
            statuses = [(await client.reply()).status] if headers else []
            client.send(body)
            while (reply := await client.reply()).status == 100:
                statuses.append(reply.status)
            assert (len(statuses), reply.status, reply.headers["x-read"]) == (interims, 200, str(UPLOAD_BYTES))

    asyncio.run(main())  # The kernel's timers need real time.
    assert max(ahead_bytes) <= LOW_BYTES + SMALL_BYTES_MAX
