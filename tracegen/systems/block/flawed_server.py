"""An NBD server that breaks one promise on purpose, to show that `tracegen block` notices.

    python -m tracegen.systems.block.flawed_server PORT [FLAW]

Its disk is in memory, behind a write cache. The end of a connection stands for a loss of power.
"""

import asyncio
import contextlib
import random
import struct
import sys
from typing import Final

from tracegen.systems.block import nbd
from tracegen.systems.block.load import BLOCK_BYTES, SECTOR_BYTES

SIZE_BYTES: Final = 1024 * 1024
SLIP_SHARE: Final = 0.1
FLAWS: Final = {
    "ignores-flush": "flush",
    "ignores-fua": "fua",
    "reads-past-its-cache": "reads-see-writes",
    "answers-errors-with-zeros": "reads-see-writes",
    "replays-its-cache-late": "reads-never-go-back",
    "misdirects-writes": "no-block-from-nowhere",
    "tears-sectors": "no-block-from-nowhere",
    "tears-blocks": "atomic-blocks",
    "reorders-writes": "prefix",
    "serves-unflushed-data": "stable-reads",
    "ignores-trim": "trim-zeroes",
}
"""A mapping from each flaw to the guarantee that it breaks. A flawless server keeps all except write-through."""
_KINDS: Final = {number: kind for kind, number in nbd.COMMANDS.items()}


class FlawedServer:
    """An in-memory NBD server with a deliberate bug from `FLAWS`, or with none if `flaw` is "".

    The server handles one connection at a time.
    """

    def __init__(self, flaw: str = "") -> None:
        self._lie = flaw
        self._rng = random.Random(0)
        self._disk = bytearray(SIZE_BYTES)
        self._cache: list[tuple[int, bytes]] = []
        self._late: list[tuple[int, bytes]] = []
        self._turn = asyncio.Lock()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one NBD connection, and simulate a loss of power when it ends."""
        async with self._turn:
            with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError), contextlib.closing(writer):
                await _greet(reader, writer)
                while not writer.is_closing():
                    _, fua, command, cookie, start, size = nbd.REQUEST.unpack(
                        await reader.readexactly(nbd.REQUEST.size)
                    )
                    content = await reader.readexactly(size) if _KINDS[command] == "write" else bytes(size)
                    response = self._execute(_KINDS[command], start, content, fua)
                    writer.write(nbd.REPLY.pack(nbd.REPLY_MAGIC, 0, cookie) + response)
            self._lose_power()

    def _execute(self, kind: str, start: int, content: bytes, fua: bool) -> bytes:
        if self._lie == f"ignores-{kind}":
            return b""
        if kind == "read":
            return content if self._slips("answers-errors-with-zeros") else self._read(start, start + len(content))
        self._cache += [*self._late, (start + BLOCK_BYTES * self._slips("misdirects-writes"), content)]
        self._late = []
        if kind == "flush" or (fua and self._lie != "ignores-fua"):
            self._write_back()
        return b""

    def _read(self, start: int, end: int) -> bytes:
        if self._lie in ("serves-unflushed-data", "ignores-flush", "ignores-fua"):
            return bytes(_with(self._disk.copy(), self._cache)[start:end])
        is_cached = any(at < end and start < at + len(content) for at, content in self._cache)
        if is_cached and self._lie != "reads-past-its-cache":
            self._write_back()
        return bytes(self._disk[start:end])

    def _write_back(self) -> None:
        _with(self._disk, self._cache)
        self._cache = []

    def _lose_power(self) -> None:
        survivors = self._cache[: self._rng.randint(0, len(self._cache))]
        match self._lie:
            case "reorders-writes":
                survivors = self._cache[1::2]
            case "tears-blocks":
                survivors = [(start, content[:SECTOR_BYTES]) for start, content in self._cache]
            case "tears-sectors":
                survivors = [(start, content[: SECTOR_BYTES // 2]) for start, content in self._cache]
            case "replays-its-cache-late":
                survivors, self._late = [], self._cache
        self._cache = survivors
        self._write_back()

    def _slips(self, flaw: str) -> bool:
        return self._lie == flaw and self._rng.random() < SLIP_SHARE


def _with(disk: bytearray, writes: list[tuple[int, bytes]]) -> bytearray:
    for start, content in writes:
        disk[start : start + len(content)] = content
    return disk


async def _greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(nbd.GREETING + b"\0\1")
    *_, length = nbd.OPTION.unpack_from(await reader.readexactly(4 + nbd.OPTION.size), 4)
    await reader.readexactly(length)
    export = struct.pack("!HQH", 0, SIZE_BYTES, 1 + sum(nbd.FLAGS.values()) - nbd.FLAGS["multi-conn"])
    for kind, payload in ((nbd.INFO, export), (nbd.ACK, b"")):
        writer.write(nbd.OPTION_REPLY.pack(nbd.OPTION_REPLY_MAGIC, nbd.GO, kind, len(payload)) + payload)


async def _main(port: str = "", flaw: str = "") -> None:
    if not port.isdigit() or flaw not in ("", *FLAWS):
        sys.exit(f"usage: python -m tracegen.systems.block.flawed_server PORT [{' | '.join(FLAWS)}]")
    await (await asyncio.start_server(FlawedServer(flaw).serve, "127.0.0.1", int(port))).serve_forever()


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(_main(*sys.argv[1:3]))
