"""A stopping node finishes its requests within a time limit, and accepts no new ones."""

import asyncio

import msgspec
import pytest

from impl.api.native.api import HEALTH
from impl.api.native.inputs import BLOBS
from impl.api.tests.rig import Client, Rig, both_servers, request_bytes, run
from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.tests.waiting import until

LARGE_BYTES = 2 * INLINE_BODY_BYTES_MAX

pytestmark = both_servers


def test_a_node_that_stops_finishes_its_requests_and_accepts_no_new_ones(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        async with rig.client() as idle, rig.client() as second:
            assert (await idle.request("GET", HEALTH)).status == 200
            rig.node.gate.clear()
            client.send(request_bytes("PUT", BLOBS + "a", b"1"))
            second.send(request_bytes("PUT", BLOBS + "b", bytes(LARGE_BYTES)))
            await until(lambda: len(rig.node.calls) == 2)
            port = rig.listener.port
            draining = asyncio.ensure_future(rig.listener.drain(5.0))
            assert await idle.ends() == b""
            with pytest.raises(OSError):
                await asyncio.open_connection("127.0.0.1", port)
            assert not draining.done()
            rig.node.gate.set()
            for writer in (client, second):
                reply = await writer.reply()
                assert (reply.status, reply.headers["connection"]) == (201, "close")
            assert await draining == 0

    run(http_server, scenario)


def test_health_checks_report_that_a_node_is_stopping(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.api.draining = True
        reply = await client.request("GET", HEALTH)
        assert reply.status == 503 and "draining" in msgspec.json.decode(reply.body)["error"]["message"]

    run(http_server, scenario)


def test_a_request_that_does_not_end_in_time_is_cut_when_the_node_stops(http_server: str) -> None:
    async def scenario(rig: Rig, client: Client) -> None:
        rig.node.gate.clear()
        client.send(request_bytes("PUT", BLOBS + "a", b"1"))
        await until(lambda: bool(rig.node.calls))
        assert await rig.listener.drain(0.05) == 1
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await client.reader.readexactly(1)

    run(http_server, scenario)
