"""NBD's transmission phase. Requests run concurrently, and all connections to a volume share its one cache."""

import asyncio
import struct
from collections.abc import Sequence
from enum import Enum, IntEnum, auto
from typing import Final, NamedTuple

from impl.base.errors import AmberioError, InvalidArgument, RangeNotSatisfiable
from impl.components.volumes.block.serving import SMALL_BYTES, Connection, ProtocolViolation
from impl.components.volumes.catalog import Snapshot
from impl.components.volumes.disk import STATUS_BYTES_MAX, Export, VolumeDevice
from impl.components.volumes.errors import VolumeDenied
from impl.components.volumes.gateway import Gateway
from impl.components.volumes.log.runs import alternating
from impl.components.volumes.operations import Operations

PAYLOAD_BYTES_MAX: Final = 32 * 1024 * 1024
REQUESTS_MAX: Final = 64
"""The maximum number of requests in progress on one connection. At the limit, the connection is not read."""

REQUEST_MAGIC, EXTENDED_REQUEST_MAGIC = 0x25609513, 0x21E41C71
SIMPLE_MAGIC, STRUCTURED_MAGIC, EXTENDED_MAGIC = 0x67446698, 0x668E33EF, 0x6E8A278C
HAS_FLAGS, READ_ONLY, SEND_FLUSH, SEND_FUA, SEND_TRIM, SEND_WRITE_ZEROES = 1, 2, 4, 8, 32, 64
SEND_DF, CAN_MULTI_CONN, SEND_RESIZE, SEND_CACHE, SEND_FAST_ZERO = 128, 256, 512, 1024, 2048
FUA, NO_HOLE, DF, REQ_ONE, FAST_ZERO, PAYLOAD_LEN = 1, 2, 4, 8, 16, 32
NONE, OFFSET_DATA, BLOCK_STATUS, BLOCK_STATUS_EXT, ERROR = 0, 1, 5, 6, 2**15 + 1
EPERM, EIO, EINVAL, ENOSPC = 1, 5, 22, 28
HOLE_OF_ZEROS, DIRTY = 3, 1

Chunk = tuple[int, bytes, bytes]
"""A chunk of a structured reply: its type, its encoded fields, and any bytes that were read from the volume."""


class Replies(Enum):
    """The format of requests and replies that was negotiated."""

    SIMPLE = auto()
    STRUCTURED = auto()
    EXTENDED = auto()


class Command(IntEnum):
    """The request types of NBD's transmission phase."""

    READ = 0
    WRITE = 1
    DISCONNECT = 2
    FLUSH = 3
    TRIM = 4
    CACHE = 5
    WRITE_ZEROES = 6
    BLOCK_STATUS = 7
    RESIZE = 8


_FLAGS_BESIDE_FUA: Final[dict[int, int]] = {
    Command.READ: DF,
    Command.WRITE: PAYLOAD_LEN,
    Command.WRITE_ZEROES: NO_HOLE | FAST_ZERO,  # a log cannot reserve space, so zeros are always a hole
    Command.BLOCK_STATUS: REQ_ONE,
}


class _Request(NamedTuple):
    magic: int
    flags: int
    command: int
    cookie: int
    start: int
    length: int


def flags_of(export: Export, replies: Replies) -> int:
    """Return the NBD transmission flags that tell a client which commands and features an export supports."""
    flags = HAS_FLAGS | SEND_FLUSH | CAN_MULTI_CONN | SEND_CACHE | (0 if replies is Replies.SIMPLE else SEND_DF)
    if export.is_read_only:
        return flags | READ_ONLY
    flags |= SEND_FUA | SEND_TRIM | SEND_WRITE_ZEROES | SEND_FAST_ZERO
    return flags | (SEND_RESIZE if export.volume.resizable else 0)


class Transmission:
    """The transmission phase of one NBD connection, which executes the client's requests on an open volume.

    `contexts` lists the negotiated metadata contexts, indexed by their ids. Each is the snapshot with which a dirty
    bitmap compares, or None for `base:allocation`.
    """

    def __init__(
        self,
        connection: Connection,
        gateway: Gateway,
        disk: VolumeDevice,
        replies: Replies,
        contexts: Sequence[Snapshot | None],
    ) -> None:
        self._connection = connection
        self._operations = Operations(gateway)
        self._disk = disk
        self._replies = replies
        self._contexts = contexts

    async def run(self) -> None:
        """Answer requests until the client disconnects."""
        connection, number = self._connection, 0
        while (request := await self._next()).command != Command.DISCONNECT:
            has_payload = request.command == Command.WRITE or (
                self._replies is Replies.EXTENDED and request.flags & PAYLOAD_LEN
            )
            if has_payload and request.length > PAYLOAD_BYTES_MAX:
                raise ProtocolViolation(
                    f"an NBD payload of {request.length} bytes; at most {PAYLOAD_BYTES_MAX} are allowed"
                )
            number += 1  # cookies need not be unique
            if request.length > SMALL_BYTES and (has_payload or request.command == Command.READ):
                connection.start(number, self._serve_large(request, bool(has_payload), received := asyncio.Event()))
                await received.wait()
            else:  # it needs no memory of the budget, so the next request can be read at once
                payload = await connection.receive(request.length) if has_payload else b""
                connection.start(number, self._respond(request, payload))
        await asyncio.gather(*connection.requests.values())

    async def _next(self) -> _Request:
        connection = self._connection
        while len(connection.requests) >= REQUESTS_MAX:
            await asyncio.wait(connection.requests.values(), return_when=asyncio.FIRST_COMPLETED)
        await connection.writer.drain()
        is_extended = self._replies is Replies.EXTENDED
        magic, shape = (EXTENDED_REQUEST_MAGIC, "!IHHQQQ") if is_extended else (REQUEST_MAGIC, "!IHHQQI")
        request = _Request(*struct.unpack(shape, await connection.receive(struct.calcsize(shape))))
        if request.magic != magic:
            raise ProtocolViolation(f"an NBD request begins with {request.magic:#x}")
        return request

    async def _serve_large(self, request: _Request, has_payload: bool, received: asyncio.Event) -> None:
        async with self._connection.reserved(min(request.length, PAYLOAD_BYTES_MAX)):
            payload = await self._connection.receive(request.length) if has_payload else b""
            received.set()
            await self._respond(request, payload)

    async def _respond(self, request: _Request, payload: bytes) -> None:
        try:
            code, chunks = 0, await self._execute(request, payload) or [(NONE, b"", b"")]
        except AmberioError as error:
            code, text = _code_of(error, request), str(error)[:200].encode()
            chunks = [(ERROR, struct.pack("!IH", code, len(text)) + text, b"")]
        if self._replies is Replies.SIMPLE:
            self._connection.send(struct.pack("!IIQ", SIMPLE_MAGIC, code, request.cookie), chunks[0][2])
            return
        for number, (kind, fields, content) in enumerate(chunks, 1):
            is_last, length = number == len(chunks), len(fields) + len(content)
            if self._replies is Replies.EXTENDED:
                header = struct.pack("!IHHQQQ", EXTENDED_MAGIC, is_last, kind, request.cookie, request.start, length)
            else:
                header = struct.pack("!IHHQI", STRUCTURED_MAGIC, is_last, kind, request.cookie, length)
            self._connection.send(header + fields, content)

    async def _execute(self, request: _Request, payload: bytes) -> list[Chunk]:
        disk, start, end = self._disk, request.start, request.start + request.length
        if request.flags & ~(FUA | _FLAGS_BESIDE_FUA.get(request.command, 0)):
            raise InvalidArgument(f"command {request.command} cannot have the flags {request.flags:#x}")
        match request.command:
            case Command.READ if 0 < request.length <= PAYLOAD_BYTES_MAX:
                return [(OFFSET_DATA, struct.pack("!Q", start), await disk.read(start, end))]
            case Command.BLOCK_STATUS if self._contexts and start < end <= disk.size_bytes:
                return [await self._status(request, number) for number in range(len(self._contexts))]
            case Command.WRITE:
                await disk.write(start, payload, is_durable=bool(request.flags & FUA))
            case Command.TRIM | Command.WRITE_ZEROES:
                await disk.discard(start, end, is_durable=bool(request.flags & FUA))
            case Command.FLUSH:
                await disk.flush()
            case Command.CACHE:
                await disk.prefetch(start, end)
            case Command.RESIZE if not request.length:
                await self._resize(start)
            case _:
                raise InvalidArgument(f"command {request.command} with the length {request.length} is not possible")
        return []

    async def _resize(self, size_bytes: int) -> None:
        volume = await self._disk.refresh()
        if self._disk.is_read_only or not volume.resizable:
            raise VolumeDenied(f"clients may not resize {volume.name}; see `amberio volumes set --resizable`")
        await self._operations.configure(volume.name, size_bytes=size_bytes)
        await self._disk.refresh()

    async def _status(self, request: _Request, context: int) -> Chunk:
        start, end = request.start, request.start + min(request.length, STATUS_BYTES_MAX)
        if (since := self._contexts[context]) is None:
            found, states = await self._disk.allocated(start, end), (HOLE_OF_ZEROS, 0)
        else:
            found, states = await self._disk.changed(since, start, end), (0, DIRTY)
        extents = [(high - low, states[is_found]) for low, high, is_found in alternating(found, start, end)]
        if request.flags & REQ_ONE:
            del extents[1:]
        if self._replies is Replies.EXTENDED:
            listed = b"".join(struct.pack("!QQ", *extent) for extent in extents)
            return BLOCK_STATUS_EXT, struct.pack("!II", context, len(extents)) + listed, b""
        return BLOCK_STATUS, struct.pack("!I", context) + b"".join(struct.pack("!II", *each) for each in extents), b""


def _code_of(error: AmberioError, request: _Request) -> int:
    if isinstance(error, RangeNotSatisfiable):
        return ENOSPC if request.command in (Command.WRITE, Command.WRITE_ZEROES) else EINVAL
    if isinstance(error, InvalidArgument):
        return EINVAL
    return EPERM if isinstance(error, VolumeDenied) else EIO
