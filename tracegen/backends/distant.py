"""A program that puts a local TCP server behind a distant link of limited bandwidth, for benchmarks.

Run it as `python -m tracegen.backends.distant PORT TARGET_PORT ROUND_TRIP_S BYTES_PER_S SCOPE`. If the scope is
`shared`, all connections share the bandwidth of each direction. If it is `each`, each connection has that bandwidth.
"""

import asyncio
import socket
import sys
from typing import Final

from tracegen.backends.proxy import HOST, UNSENT_BYTES_MAX, LoopbackWire, Routed
from tracegen.core.bandwidth import SharedLink

SEGMENT_BYTES: Final = 1460
"""Ethernet's TCP payload. With the loopback's, a sender's kernel would accept megabytes that a slow link would not."""


async def serve(port: int, target_port: int, round_trip_s: float, bytes_per_s: float, *, is_shared: bool) -> None:
    """Forward the connections to a local port to another, until cancelled."""
    loop, shared = asyncio.get_running_loop(), SharedLink(bytes_per_s, bytes_per_s)

    def route(_: asyncio.BaseTransport) -> tuple[LoopbackWire, LoopbackWire]:
        link = shared if is_shared else SharedLink(bytes_per_s, bytes_per_s)
        wires = LoopbackWire("site", "cloud"), LoopbackWire("cloud", "site")
        for wire, channel in zip(wires, (link.up, link.down), strict=True):
            wire.delay(round_trip_s / 2, 0, "")
            wire.limit(channel)
        return wires

    async def connect(accepted: socket.socket) -> None:
        await asyncio.sleep(round_trip_s)  # TCP's handshake
        await loop.connect_accepted_socket(lambda: Routed(route, (HOST, target_port)), accepted)

    with socket.create_server((HOST, port)) as listening:
        listening.setblocking(False)
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, UNSENT_BYTES_MAX)
        if is_shared:
            listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(connect((await loop.sock_accept(listening))[0]))


if __name__ == "__main__":
    _, port, target_port, round_trip_s, bytes_per_s, scope = sys.argv
    asyncio.run(
        serve(int(port), int(target_port), float(round_trip_s), float(bytes_per_s), is_shared=scope == "shared")
    )
