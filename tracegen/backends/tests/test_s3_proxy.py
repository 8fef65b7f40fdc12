"""The S3 proxy starts no handler once it is closed, so a client's last request cannot reach a later schedule."""

import asyncio
import socket

import pytest

from tracegen.backends.s3.proxy import Connection, Received, S3Proxy


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_connection_that_was_accepted_just_before_the_closing_is_not_served(is_closed: bool) -> None:
    targets = list[str]()

    async def handle(request: Received, _: Connection) -> None:
        targets.append(request.target)

    async def accept() -> None:
        proxy, (client, accepted) = S3Proxy(handle), socket.socketpair()
        with client:
            client.sendall(b"GET /bucket/key HTTP/1.1\r\nHost: bucket\r\n\r\n")
            if is_closed:
                proxy.close()
            await asyncio.get_running_loop().connect_accepted_socket(lambda: Connection(proxy), accepted)
            for _ in range(20):
                await asyncio.sleep(0)
            proxy.close()
            await asyncio.sleep(0)

    asyncio.run(accept())
    assert targets == ([] if is_closed else ["/bucket/key"])
