"""A client whose request takes long hears from the node, and a throttled body arrives no faster than it is read."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from impl.api.http.body import LOW_BYTES, BodyStream
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.keep_alive import REPEATS_MAX, SILENCE_S, XML_DECLARATION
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

    def __init__(self) -> None:
        self.has_begun = False
        self.result: asyncio.Future[Response] = asyncio.get_running_loop().create_future()

    async def handle(self, request: Request) -> Response:
        request.early_headers, self.has_begun = (("x-early", "yes"),), True
        if isinstance(request.body, BodyStream):
            await request.body.read_all(UPLOAD_BYTES)
        return await self.result

    def end(self, status: int, root: bytes) -> None:
        document = b"<?xml version='1.0' encoding='UTF-8'?>\n" + root
        self.result.set_result(Response(status, (("x-late", "yes"),), document, len(document)))


@asynccontextmanager
async def slow_request(http_server: str, sent: bytes) -> AsyncIterator[tuple[Rig, Client, SlowOperation]]:
    slow = SlowOperation()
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


@pytest.mark.parametrize(("headers", "interims"), [(EXPECT, 1 + REPEATS_MAX), ({}, 0)], ids=["expect", "plain"])
def test_a_throttled_upload_is_not_read_ahead_nor_timed_out_and_repeats_continue_if_asked(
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
