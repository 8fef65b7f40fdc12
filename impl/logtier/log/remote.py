"""A log over TCP: the server of `amberio log serve`, and its client.

A connection begins with a challenge in each direction, which proves that both sides have the secret; it is not
encrypted. Then it carries one call at a time, in frames of a length and MessagePack.
"""

import asyncio
import contextlib
import hmac
import secrets
import struct
from collections.abc import Sequence
from typing import Any, Final, TypeVar

import msgspec
import structlog

from impl.errors import LogUnavailable, OutcomeUnknown
from impl.logtier.log.interface import AppendRequest, FetchedEntries, LogWatermarks, OrderedLog

FRAME_BYTES_MAX: Final = 256 * 1024 * 1024
CONNECTIONS_MAX: Final = 1024
GREETINGS_MAX: Final = 256
"""The limit on unauthenticated connections. The oldest is closed, so idle clients cannot lock nodes out."""
GREETING_S: Final = 5.0
_NONCE_BYTES: Final = 32
_LENGTH: Final = struct.Struct("<I")
_ARGUMENTS: Final[dict[str, Any]] = {
    "append": tuple[list[AppendRequest], int],
    "fetch": tuple[int, int],
    "wait": tuple[int, float],
    "elect": tuple[str, float],
    "release": tuple[int],
    "trim": tuple[int],
    "seed": tuple[int, int, int],
    "missing_files": tuple[()],
}
_BROKEN: Final = (OSError, EOFError, msgspec.DecodeError)

T = TypeVar("T")
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
log = structlog.get_logger(__name__)


class LogServer:
    """Serves a log; `serve` is the callback for `asyncio.start_server`."""

    def __init__(self, served: OrderedLog, secret: str) -> None:
        self._log = served
        self._secret = secret
        self._connections = 0
        self._greeting: dict[asyncio.StreamWriter, None] = {}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if self._connections < CONNECTIONS_MAX:
                await self._admit(reader, writer)
                await self._serve_calls(reader, writer)
        except PermissionError as error:
            log.warning("a client was refused", client=writer.get_extra_info("peername"), reason=str(error))
        except _BROKEN:
            pass  # the client has gone, and knows that the outcome of its call is unknown
        finally:
            writer.close()

    async def _admit(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._greeting) >= GREETINGS_MAX:
            del self._greeting[oldest := next(iter(self._greeting))]
            oldest.close()
        self._greeting[writer] = None
        try:
            await _greet((reader, writer), self._secret, is_server=True)
        finally:
            self._greeting.pop(writer, None)

    async def _serve_calls(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            while not reader.at_eof():
                name, arguments = msgspec.msgpack.decode(await _read(reader), type=tuple[str, msgspec.Raw])
                await _write(writer, await self._respond(name, arguments))
        finally:
            self._connections -= 1

    async def _respond(self, name: str, arguments: msgspec.Raw) -> tuple[str, object]:
        if name not in _ARGUMENTS:
            return "failed", f"this server has no call {name!r}; upgrade it"
        try:
            return "done", await getattr(self._log, name)(*msgspec.msgpack.decode(arguments, type=_ARGUMENTS[name]))
        except LogUnavailable as error:
            return "failed", str(error)
        except OutcomeUnknown as error:
            return "unknown", str(error)


class RemoteLog:
    """See `interface.OrderedLog`. It keeps one connection for each concurrent call, at the peak."""

    def __init__(self, host: str, port: int, secret: str, timeout_s: float) -> None:
        self._host = host
        self._port = port
        self._secret = secret
        self._timeout_s = timeout_s
        self._idle: list[Streams] = []

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        return await self._call(list[int], "append", proposals, bytes_max)

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        return await self._call(FetchedEntries, "fetch", after, bytes_max)

    async def wait(self, after: int, timeout_s: float) -> None:
        await self._call(type(None), "wait", after, timeout_s, more_s=timeout_s)

    async def elect(self, candidate: str, lease_s: float) -> int:
        return await self._call(int, "elect", candidate, lease_s)

    async def release(self, seq: int) -> LogWatermarks:
        return await self._call(LogWatermarks, "release", seq)

    async def trim(self, seq: int) -> LogWatermarks:
        return await self._call(LogWatermarks, "trim", seq)

    async def seed(self, seq: int, token: int, term: int) -> bool:
        return await self._call(bool, "seed", seq, token, term)

    async def missing_files(self) -> list[str]:
        return await self._call(list[str], "missing_files")

    async def close(self) -> None:
        while self._idle:
            self._idle.pop()[1].close()

    async def _call(self, response_type: type[T], name: str, *arguments: object, more_s: float = 0.0) -> T:
        reader, writer = await self._connection()
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(writer.close)
            try:
                async with asyncio.timeout(self._timeout_s + more_s):
                    await _write(writer, (name, arguments))
                    outcome, result = msgspec.msgpack.decode(await _read(reader), type=tuple[str, msgspec.Raw])
            except _BROKEN as error:
                raise OutcomeUnknown(f"the log at {self._host}:{self._port} did not answer: {error!r}") from None
            on_failure.pop_all()
        self._idle.append((reader, writer))
        if outcome != "done":
            raise (LogUnavailable if outcome == "failed" else OutcomeUnknown)(msgspec.msgpack.decode(result, type=str))
        return msgspec.msgpack.decode(result, type=response_type)

    async def _connection(self) -> Streams:
        while self._idle:
            reader, writer = self._idle.pop()
            if not (reader.at_eof() or writer.is_closing()):
                return reader, writer
            writer.close()
        with contextlib.ExitStack() as on_failure:
            try:
                async with asyncio.timeout(self._timeout_s):
                    streams = await asyncio.open_connection(self._host, self._port, limit=2**20)
                    on_failure.callback(streams[1].close)
                    await _greet(streams, self._secret, is_server=False)
            except _BROKEN as error:
                raise LogUnavailable(f"the log at {self._host}:{self._port} cannot be reached: {error!r}") from None
            on_failure.pop_all()
        return streams


async def _greet(streams: Streams, secret: str, *, is_server: bool) -> None:
    """Raises PermissionError unless the other side has the secret.

    The client proves it first. An unauthenticated client gets zeros, as it could test guesses of the secret against a
    real proof.
    """
    (reader, writer), ours = streams, secrets.token_bytes(_NONCE_BYTES)

    def proof(by_server: bool, nonces: bytes) -> bytes:
        return hmac.digest(secret.encode(), b"amberio log 1" + bytes([by_server]) + nonces, "sha256")

    async with asyncio.timeout(GREETING_S):
        writer.write(ours)
        theirs = await reader.readexactly(_NONCE_BYTES)
        own, expected = proof(is_server, theirs + ours), proof(not is_server, ours + theirs)
        if not is_server:
            writer.write(own)
        is_proved = hmac.compare_digest(await reader.readexactly(len(expected)), expected)
        if is_server:
            writer.write(own if is_proved else bytes(len(own)))
        if not is_proved:
            raise PermissionError("the peer has a different secret; give both the same auth.cluster_secret")


async def _read(reader: asyncio.StreamReader) -> bytes:
    (size_bytes,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
    if size_bytes > FRAME_BYTES_MAX:
        raise ConnectionError(f"a frame of {size_bytes} bytes; at most {FRAME_BYTES_MAX} are allowed")
    return await reader.readexactly(size_bytes)


async def _write(writer: asyncio.StreamWriter, message: object) -> None:
    if writer.is_closing():
        raise ConnectionError("the connection is closed")
    encoded = msgspec.msgpack.encode(message)
    writer.writelines((_LENGTH.pack(len(encoded)), encoded))
    await writer.drain()
