"""A TCP proxy that imitates the latency and bandwidth of a link to a cloud.

Run it as `python -m ci.bench.cache.link PORT TARGET_PORT`.
"""

import asyncio
import sys
import time
from contextlib import closing, suppress
from typing import Final

ROUND_TRIP_S: Final = 0.030
BYTES_PER_S: Final = 25e6
"""The bandwidth of the link, which applies separately to each connection and direction."""
PIECE_BYTES: Final = 256 * 1024
PIECES_IN_FLIGHT: Final = 16


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    in_flight = asyncio.Queue[tuple[float, bytes]](PIECES_IN_FLIGHT)

    async def receive() -> None:
        sent_s = 0.0
        with suppress(ConnectionError):
            while piece := await reader.read(PIECE_BYTES):
                sent_s = max(sent_s, time.monotonic()) + len(piece) / BYTES_PER_S
                await in_flight.put((sent_s + ROUND_TRIP_S / 2, piece))
        await in_flight.put((0, b""))

    receiving = asyncio.create_task(receive())
    with closing(writer), suppress(ConnectionError):
        while (due := await in_flight.get())[1]:
            await asyncio.sleep(due[0] - time.monotonic())
            writer.write(due[1])
            await writer.drain()
    receiving.cancel()


async def _serve(port: int, target_port: int) -> None:
    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(ROUND_TRIP_S)  # TCP's handshake
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target_port, limit=PIECE_BYTES)
        await asyncio.gather(_carry(reader, far_writer), _carry(far_reader, writer))

    await (await asyncio.start_server(connect, "127.0.0.1", port, limit=PIECE_BYTES)).serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(*map(int, sys.argv[1:])))
