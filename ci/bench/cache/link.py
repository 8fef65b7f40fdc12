"""A TCP proxy that imitates the latency and bandwidth of a link to a cloud.

Run it as `python -m ci.bench.cache.link PORT TARGET_PORT [BYTES_PER_S]`. With the last argument, all connections share
that bandwidth in each direction, and take turns. Without it, each connection has a bandwidth of its own.
"""

import asyncio
import socket
import sys
import time
from contextlib import closing, suppress
from typing import Final

ROUND_TRIP_S: Final = 0.030
BYTES_PER_S: Final = 25e6
"""The bandwidth of each connection and direction, unless the link is shared."""
PIECE_BYTES: Final = 256 * 1024
PIECES_IN_FLIGHT: Final = 16
TURN_S: Final = 0.005
"""The time for which a connection has a shared link to itself."""
AHEAD_S: Final = 0.02
"""The time by which a connection may book a shared link in advance, so that a late timer does not leave it idle."""


class _Wire:
    """One direction of a link, which sends one piece at a time."""

    def __init__(self, shared_bytes_per_s: int) -> None:
        self.is_shared = bool(shared_bytes_per_s)
        self._bytes_per_s = shared_bytes_per_s or BYTES_PER_S
        self.piece_bytes = max(int(shared_bytes_per_s * TURN_S), 4096) if self.is_shared else PIECE_BYTES
        self._free_at_s = 0.0

    def book(self, size_bytes: int) -> float:
        """Queue a piece, and return the monotonic time at which it will have been sent."""
        self._free_at_s = max(self._free_at_s, time.monotonic()) + size_bytes / self._bytes_per_s
        return self._free_at_s


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, wire: _Wire) -> None:
    in_flight = asyncio.Queue[tuple[float, bytes]](PIECES_IN_FLIGHT)

    async def receive() -> None:
        with suppress(ConnectionError):
            while piece := await reader.read(wire.piece_bytes):
                sent_s = wire.book(len(piece))
                await in_flight.put((sent_s + ROUND_TRIP_S / 2, piece))
                if wire.is_shared:
                    await asyncio.sleep(sent_s - AHEAD_S - time.monotonic())
        await in_flight.put((0, b""))

    receiving = asyncio.create_task(receive())
    with closing(writer), suppress(ConnectionError):
        while (due := await in_flight.get())[1]:
            await asyncio.sleep(due[0] - time.monotonic())
            writer.write(due[1])
            await writer.drain()
    receiving.cancel()


async def _serve(port: int, target_port: int, shared_bytes_per_s: int = 0) -> None:
    shared = _Wire(shared_bytes_per_s), _Wire(shared_bytes_per_s)
    piece_bytes = shared[0].piece_bytes

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        up, down = shared if shared_bytes_per_s else (_Wire(0), _Wire(0))
        await asyncio.sleep(ROUND_TRIP_S)  # TCP's handshake
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target_port, limit=piece_bytes)
        await asyncio.gather(_carry(reader, far_writer, up), _carry(far_reader, writer, down))

    listening = socket.create_server(("127.0.0.1", port))
    if shared_bytes_per_s:  # With the loopback's sizes, the kernel would swallow megabytes that a real link would not.
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, max(2 * piece_bytes, 32 * 1024))
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    await (await asyncio.start_server(connect, sock=listening, limit=piece_bytes)).serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(*map(int, sys.argv[1:])))
