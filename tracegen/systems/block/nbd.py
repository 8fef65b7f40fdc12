"""A small NBD client with many requests in flight, whose connection can be cut at any moment.

libnbd's bindings are not on PyPI. This speaks the protocol's baseline: fixed newstyle, NBD_OPT_GO, simple replies.
"""

import asyncio
import struct
from collections.abc import Collection
from typing import Final
from urllib.parse import parse_qs, unquote, urlsplit

from checker.systems.blocks import BlockRequest
from tracegen.systems.block.load import DeviceError, span_of

PORT: Final = 10809
GREETING: Final = b"NBDMAGICIHAVEOPT"
OPTION: Final = struct.Struct("!8sII")
OPTION_REPLY: Final = struct.Struct("!QIII")
REQUEST: Final = struct.Struct("!IHHQQI")
REPLY: Final = struct.Struct("!IIQ")
REQUEST_MAGIC, REPLY_MAGIC, OPTION_REPLY_MAGIC = 0x25609513, 0x67446698, 0x3E889045565A9
GO, ACK, INFO, ERROR = 7, 1, 3, 2**31
COMMANDS: Final = {"read": 0, "write": 1, "flush": 3, "trim": 4, "zero": 6}
FLAGS: Final = {"flush": 4, "fua": 8, "trim": 32, "zero": 64, "multi-conn": 256}
_BROKEN: Final = (OSError, asyncio.IncompleteReadError, struct.error)


class NbdDevice:
    """An NBD connection to a block device, which can have many requests in flight. Use `connect` to open one."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, flags: int) -> None:
        self.abilities: Collection[str] = {"read", "write", *(name for name, bit in FLAGS.items() if flags & bit)}
        self._writer = writer
        self._waiting: dict[int, tuple[int, asyncio.Future[bytes | None]]] = {}
        self._receiving = asyncio.create_task(self._receive(reader))

    @classmethod
    async def connect(cls, uri: str) -> "NbdDevice":
        """Open and return a connection to `nbd://HOST[:PORT]/EXPORT` or `nbd+unix:///EXPORT?socket=PATH`.

        Raises:
            DeviceError: The connection or the handshake failed.
        """
        parts = urlsplit(uri)
        try:
            if parts.scheme == "nbd+unix":
                reader, writer = await asyncio.open_unix_connection(parse_qs(parts.query).get("socket", [""])[0])
            else:
                reader, writer = await asyncio.open_connection(parts.hostname, parts.port or PORT)
            try:
                return cls(reader, writer, await _handshake(reader, writer, unquote(parts.path[1:]).encode()))
            except BaseException:
                writer.close()
                raise
        except (*_BROKEN, ValueError) as error:
            raise DeviceError(str(error)) from None

    async def execute(self, request: BlockRequest, content: bytes) -> bytes:
        if self._writer.is_closing():
            raise DeviceError("the connection is closed")
        start, length = span_of(request)
        reply = asyncio.Future[bytes | None]()
        self._waiting[request.number] = length if request.kind == "read" else 0, reply
        header = REQUEST.pack(REQUEST_MAGIC, request.fua, COMMANDS[request.kind], request.number, start, length)
        self._writer.write(header + content)
        if (response := await asyncio.shield(reply)) is None:
            raise DeviceError("an error, or no reply")
        return response

    async def cut(self) -> None:
        """Drop the connection without a disconnect request. Requests in flight fail with `DeviceError`."""
        self._writer.transport.abort()
        await self._receiving

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        try:
            while (header := REPLY.unpack(await reader.readexactly(REPLY.size)))[0] == REPLY_MAGIC:
                _, error, cookie = header
                length, reply = self._waiting[cookie]
                reply.set_result(None if error else await reader.readexactly(length))
                del self._waiting[cookie]
        except (*_BROKEN, KeyError):
            pass  # the requests that still wait report it
        self._writer.transport.abort()
        for _, reply in self._waiting.values():
            reply.set_result(None)


async def _handshake(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, name: bytes) -> int:
    """Choose an export, and return its transmission flags."""
    if not (await reader.readexactly(len(GREETING) + 2)).startswith(GREETING):
        raise DeviceError("it is not a newstyle NBD server")
    wanted = struct.pack(f"!I{len(name)}sH", len(name), name, 0)
    writer.write(struct.pack("!I", 1) + OPTION.pack(GREETING[8:], GO, len(wanted)) + wanted)
    flags = kind = 0
    while kind != ACK:
        *_, kind, length = OPTION_REPLY.unpack(await reader.readexactly(OPTION_REPLY.size))
        payload = await reader.readexactly(length)
        if kind & ERROR:
            raise DeviceError(
                f"the export is refused with error {kind - ERROR}: {payload.decode(errors='backslashreplace')}"
            )
        if kind == INFO and not any(payload[:2]):
            flags = int.from_bytes(payload[10:12])
    return flags
