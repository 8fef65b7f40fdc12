"""NBD's handshake: TLS, the format of replies, metadata contexts, and the choice of an export."""

import asyncio
import ssl
import struct
from contextlib import AsyncExitStack
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from impl.base.errors import AmberioError, NeverWritten
from impl.components.volumes.block.nbd.transmission import PAYLOAD_BYTES_MAX, Replies, Transmission, flags_of
from impl.components.volumes.block.serving import ANONYMOUS, HANDSHAKE_S, Connection, ProtocolViolation
from impl.components.volumes.catalog import Snapshot
from impl.components.volumes.disk import Export, VolumeDevice
from impl.components.volumes.errors import VolumeConflict, VolumeDenied
from impl.components.volumes.gateway import Gateway
from impl.components.volumes.log.journal import BLOCK_BYTES, SECTOR_BYTES

OPTION_MAGIC: Final = b"IHAVEOPT"
REPLY_MAGIC: Final = 0x3E889045565A9
FIXED_NEWSTYLE, NO_ZEROES = 1, 2
INFO_EXPORT, INFO_BLOCK_SIZE = 0, 3
OPTION_BYTES_MAX: Final = 16 * 1024
ALLOCATION: Final = "base:allocation"
DIRTY_BITMAP: Final = "qemu:dirty-bitmap:"
"""The prefix of the metadata contexts that report where the exported snapshot differs from another snapshot.

The other snapshot's name follows the prefix. QEMU's namespace is used because backup tools know it.
"""


class Option(IntEnum):
    """The codes of the options that an NBD client may send during the handshake."""

    EXPORT_NAME = 1
    ABORT = 2
    LIST = 3
    STARTTLS = 5
    INFO = 6
    GO = 7
    STRUCTURED_REPLY = 8
    LIST_META_CONTEXT = 9
    SET_META_CONTEXT = 10
    EXTENDED_HEADERS = 11


class Reply(IntEnum):
    """The types of the server's replies to NBD options. Error types have the highest bit set."""

    ACK = 1
    SERVER = 2
    INFO = 3
    META_CONTEXT = 4
    UNSUPPORTED = 2**31 + 1
    POLICY = 2**31 + 2
    INVALID = 2**31 + 3
    TLS_REQUIRED = 2**31 + 5
    UNKNOWN = 2**31 + 6
    SHUTDOWN = 2**31 + 7
    EXTENDED_HEADERS_REQUIRED = 2**31 + 10


_WITHOUT_PAYLOAD: Final = (Option.LIST, Option.STARTTLS, Option.STRUCTURED_REPLY, Option.EXTENDED_HEADERS)
_REFUSALS: Final[dict[type, Reply]] = {
    NeverWritten: Reply.UNKNOWN,
    VolumeDenied: Reply.POLICY,
    VolumeConflict: Reply.POLICY,
}


@dataclass(frozen=True)
class NbdServer:
    """The NBD server of a node, which offers each volume and snapshot as an export.

    `tls` must require a client certificate. If `is_anonymous` is true, clients may also connect without TLS.
    """

    gateway: Gateway
    tls: ssl.SSLContext | None = None
    is_anonymous: bool = False

    async def serve(self, connection: Connection) -> None:
        """Serve one NBD connection, from its handshake until the client disconnects."""
        async with AsyncExitStack() as opened:
            async with asyncio.timeout(HANDSHAKE_S):
                transmission = await _Handshake(self, connection, opened).run()
            if transmission is not None:
                connection.logged_in()
                opened.callback(connection.abort)
                await transmission.run()


class _Handshake:
    def __init__(self, server: NbdServer, connection: Connection, opened: AsyncExitStack) -> None:
        self._server = server
        self._gateway = server.gateway
        self._connection = connection
        self._opened = opened
        self._client = ANONYMOUS
        self._option = 0
        self._replies = Replies.SIMPLE
        self._contexts: dict[str, list[Snapshot | None]] = {}
        self._result: Transmission | None = None

    async def run(self) -> Transmission | None:
        """Answer options until the client chooses an export.

        Return its `Transmission`, or None if the client aborts.
        """
        connection = self._connection
        connection.send(b"NBDMAGIC", OPTION_MAGIC, struct.pack("!H", FIXED_NEWSTYLE | NO_ZEROES))
        flags = int.from_bytes(await connection.receive(4))
        if flags & ~(FIXED_NEWSTYLE | NO_ZEROES):
            raise ProtocolViolation(f"unknown NBD client flags: {flags:#x}")
        while self._result is None and self._option != Option.ABORT:
            await connection.writer.drain()
            magic, self._option, length = struct.unpack("!8sII", await connection.receive(16))
            if magic != OPTION_MAGIC or length > OPTION_BYTES_MAX:
                raise ProtocolViolation("a malformed NBD option")
            payload = await connection.receive(length)
            if self._option == Option.EXPORT_NAME:
                await self._export_name(payload, padding=b"" if flags & NO_ZEROES else bytes(124))
                continue
            try:
                await self._respond(payload)
            except struct.error:
                self._reply(Reply.INVALID, b"the option is cut short")
            except UnicodeDecodeError:
                self._reply(Reply.INVALID, b"the name is not UTF-8")
            except AmberioError as error:
                self._reply(_REFUSALS.get(type(error), Reply.SHUTDOWN), str(error).encode())
        return self._result

    @property
    def _needs_tls(self) -> bool:
        return self._client == ANONYMOUS and not self._server.is_anonymous

    async def _respond(self, payload: bytes) -> None:
        match self._option:
            case Option.ABORT:
                self._reply(Reply.ACK)
            case option if self._needs_tls and option != Option.STARTTLS:
                self._reply(Reply.TLS_REQUIRED, b"use nbds:// with a client certificate")
            case option if payload and option in _WITHOUT_PAYLOAD:
                self._reply(Reply.INVALID, b"this option has no payload")
            case Option.STARTTLS:
                await self._start_tls()
            case Option.LIST:
                for volume in await self._gateway.visible(self._client):
                    self._reply(Reply.SERVER, struct.pack("!I", len(volume.name)) + volume.name.encode())
                self._reply(Reply.ACK)
            case Option.STRUCTURED_REPLY if self._replies is Replies.EXTENDED:
                self._reply(Reply.EXTENDED_HEADERS_REQUIRED)
            case Option.STRUCTURED_REPLY | Option.EXTENDED_HEADERS:
                self._replies = Replies.EXTENDED if self._option == Option.EXTENDED_HEADERS else Replies.STRUCTURED
                self._reply(Reply.ACK)
            case Option.SET_META_CONTEXT if self._replies is Replies.SIMPLE:
                self._reply(Reply.INVALID, b"ask for structured replies first")
            case Option.LIST_META_CONTEXT | Option.SET_META_CONTEXT:
                await self._meta_contexts(payload)
            case Option.INFO | Option.GO:
                await self._describe(_text(payload)[0])
            case _:
                self._reply(Reply.UNSUPPORTED)

    async def _start_tls(self) -> None:
        if self._server.tls is None or self._client != ANONYMOUS:
            self._reply(Reply.POLICY if self._server.tls is None else Reply.INVALID, b"TLS is off, or begun already")
            return
        if vars(self._connection.reader)["_buffer"]:  # asyncio would pass it on as if it had come through TLS
            raise ProtocolViolation("plain text follows STARTTLS")
        writer = self._connection.writer
        writer.transport.pause_reading()  # type: ignore[attr-defined]  # it is a socket's, and so can read
        self._reply(Reply.ACK)
        await writer.start_tls(self._server.tls)
        subject = dict(pair for names in writer.get_extra_info("peercert")["subject"] for pair in names)
        self._client = f"tls:{subject.get('commonName', '')}"
        self._replies, self._contexts = Replies.SIMPLE, {}

    async def _meta_contexts(self, payload: bytes) -> None:
        is_set = self._option == Option.SET_META_CONTEXT
        if is_set:
            self._contexts = {}
        name, rest = _text(payload)
        queries, (count,), rest = [], struct.unpack_from("!I", rest), rest[4:]
        for _ in range(count):
            query, rest = _text(rest)
            queries.append(query)
        export = await self._gateway.find(name, self._client)
        offered: dict[str, Snapshot | None] = {ALLOCATION: None}
        if export.snapshot is not None:
            snapshots = await self._gateway.catalog.snapshots(export.volume)
            offered |= {DIRTY_BITMAP + each.name: each for each in snapshots.values()}
        prefixes = () if is_set else tuple(query for query in queries if query.endswith(":")) if queries else ("",)
        chosen = [context for context in offered if context in queries or context.startswith(prefixes)]
        for number, context in enumerate(chosen):
            self._reply(Reply.META_CONTEXT, struct.pack("!I", number if is_set else 0) + context.encode())
        if is_set:
            self._contexts = {name: [offered[context] for context in chosen]}
        self._reply(Reply.ACK)

    async def _describe(self, name: str) -> None:
        export = await self._gateway.find(name, self._client)
        if self._option == Option.GO:
            await self._open(name, export)
        self._reply(Reply.INFO, struct.pack("!HQH", INFO_EXPORT, export.size_bytes, flags_of(export, self._replies)))
        self._reply(Reply.INFO, struct.pack("!HIII", INFO_BLOCK_SIZE, SECTOR_BYTES, BLOCK_BYTES, PAYLOAD_BYTES_MAX))
        self._reply(Reply.ACK)

    async def _export_name(self, payload: bytes, padding: bytes) -> None:
        """Open the export that the legacy NBD_OPT_EXPORT_NAME names. It has no error reply, so errors are raised."""
        if self._needs_tls or self._replies is Replies.EXTENDED:
            raise ProtocolViolation("NBD_OPT_EXPORT_NAME without TLS, or with extended headers")
        try:
            name = payload.decode()
        except UnicodeDecodeError:
            raise ProtocolViolation("an NBD export name that is not UTF-8") from None
        export = await self._gateway.find(name, self._client)
        await self._open(name, export)
        self._connection.send(struct.pack("!QH", export.size_bytes, flags_of(export, self._replies)), padding)

    async def _open(self, name: str, export: Export) -> None:
        disk: VolumeDevice = await self._opened.enter_async_context(self._gateway.open(export))
        self._result = Transmission(self._connection, self._gateway, disk, self._replies, self._contexts.get(name, []))

    def _reply(self, kind: Reply, payload: bytes = b"") -> None:
        self._connection.send(struct.pack("!QIII", REPLY_MAGIC, self._option, kind, len(payload)), payload)


def _text(payload: bytes) -> tuple[str, bytes]:
    """Split a payload into its leading length-prefixed string and the rest.

    Raises struct.error if the payload is too short, and UnicodeDecodeError if the string is not UTF-8.
    """
    (length,) = struct.unpack_from("!I", payload)
    (text,) = struct.unpack_from(f"{length}s", payload, 4)
    return text.decode(), payload[4 + length :]
