"""The S3 proxy starts no handler once it is closed, so a client's last request cannot reach a later schedule."""

import asyncio
import socket

import pytest

from tracegen.backends.s3.proxy import Connection, Received, S3Proxy


@pytest.mark.parametrize("turns", range(8))
def test_a_request_is_handled_before_the_closing_or_never(turns: int) -> None:
    async def handle(_: Received, connection: Connection) -> None:
        handled.append(asyncio.current_task())
        connection.reset()

    async def close_after_turns() -> set[object]:
        proxy = S3Proxy(handle)
        await proxy.open()
        with socket.create_connection(proxy.address) as client:
            client.sendall(b"GET /bucket/key HTTP/1.1\r\nHost: bucket\r\n\r\n")
            for _ in range(turns):
                await asyncio.sleep(0)
            proxy.close()
            known = {*proxy.handlers, *handled}
            for _ in range(20):
                await asyncio.sleep(0)
        return known

    handled: list[object] = []
    assert asyncio.run(close_after_turns()) >= set(handled)
