"""The transport of HTTP connections and of links between nodes, which moves large blocks off the event loop.

The transports of asyncio and uvloop copy and encrypt every byte on the event loop, so one core limits the whole node.
This one has the same interface, and also handles small messages on the loop. Large blocks are read and written by a few
threads, while the interpreter lock is released.

Threads never wait for a peer, so a slow client cannot occupy them. The event loop does all the waiting:

- To receive, it waits until the kernel holds a block of what the protocol expects (`BlockProtocol`).
- To send, it waits until the kernel has free space, and then lets the protocol write that much more than usual.

Connections take turns, one block at a time, and at most BLOCKS_MAX blocks are in transit in a process.
"""

import asyncio
import contextvars
import os
import socket
import ssl
from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Any, Final

from impl.base.sockets import PlainSocket, TlsSocket
from impl.base.threads import CORES, Threads

BLOCK_BYTES: Final = 2 * 1024 * 1024
"""The size of a block, which is the amount that a thread receives or sends in one call."""
BLOCKS_MAX: Final = 16
SMALL_BYTES_MAX: Final = 128 * 1024
"""The maximum size of a read on the event loop. Handing so small a read to a thread would cost more than it saves."""
BURST_BYTES_MAX: Final = 1024 * 1024 + SMALL_BYTES_MAX
"""The number of bytes that the event loop may send by itself after the peer has last sent something.

For example, the loop sends all of a response of 1 MiB, which is faster than using a thread. Threads send the rest of a
longer response.
"""
GATHER_S: Final = 0.02
"""The longest time for which received bytes wait in the kernel for the rest of their block."""
WRITE_BUFFER_BYTES: Final = 64 * 1024
"""The default for the amount that may wait for a slow peer before the protocol must stop writing."""

_threads: Final = Threads("sockets", CORES)


class BlockProtocol(asyncio.Protocol):
    """A protocol that can receive large blocks. A block may still be delivered after `pause_reading`."""

    def expected_bytes(self) -> int:
        """Return how many bytes the peer is about to send, as far as the protocol has memory for them, or else 0.

        A number that is too high delays the delivery by up to GATHER_S.
        """
        raise NotImplementedError


async def connect(protocol: asyncio.Protocol, host: str, port: int, tls: ssl.SSLContext | None) -> None:
    """Connect to a server, and give `protocol` a `BlockTransport` for the connection. Raises OSError.

    The event loop resolves the name and tries each address. Its own transport is then discarded, together with any
    bytes that it has read. The server must therefore send nothing until it has received a request.
    """
    loop = asyncio.get_running_loop()
    dialled, _ = await loop.create_connection(asyncio.Protocol, host, port)
    try:
        connected = socket.socket(fileno=os.dup(dialled.get_extra_info("socket").fileno()))
    finally:
        dialled.abort()
    await start(protocol, PlainSocket(connected) if tls is None else TlsSocket(connected, tls, host))


async def start(protocol: asyncio.Protocol, connected: PlainSocket) -> None:
    """Complete the handshake on a socket, and give the protocol its transport.

    If this function fails with OSError or is cancelled, the socket is closed and the protocol has not been called.
    """
    try:
        await connected.handshake()
        transport = BlockTransport(connected, protocol)
    except BaseException:
        connected.close()
        raise
    protocol.connection_made(transport)
    transport.receive_now()  # A request may have arrived together with the end of the handshake.


class BlockTransport(asyncio.Transport):
    """An `asyncio.Transport` for a socket whose handshake is complete. Written bytes must not be changed afterwards."""

    def __init__(self, connected: PlainSocket, protocol: asyncio.Protocol) -> None:
        self._is_tls = isinstance(connected, TlsSocket)
        raw, session = connected.raw, connected.session if isinstance(connected, TlsSocket) else None
        super().__init__({"peername": raw.getpeername(), "ssl_object": session, "socket": raw})
        self._socket = connected
        self._descriptor = raw.fileno()
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()  # A request must not inherit the variables of the one before it.
        self._receiving: asyncio.Task[None] | None = None
        self._sending: asyncio.Task[None] | None = None
        self._unsent: list[bytes | memoryview] = []
        self._unsent_bytes = 0
        self._burst_bytes = 0
        self._buffer_bytes = WRITE_BUFFER_BYTES
        self._window_bytes = 0  # What the protocol may write beyond `_buffer_bytes`, because the kernel will take it.
        self._is_reading_paused = self._is_writing_paused = False
        self._has_input_ended = self._has_output_ended = self._is_closing = False
        self._watch_input()

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    # -- receiving

    def is_reading(self) -> bool:
        return not (self._is_reading_paused or self._has_input_ended or self._is_closing)

    def pause_reading(self) -> None:
        self._is_reading_paused = True
        self._watch_input()

    def resume_reading(self) -> None:
        self._is_reading_paused = False
        self._watch_input()

    def _watch_input(self) -> None:
        """Have the event loop call `receive_now` if input is wanted and no task is receiving blocks."""
        if self._receiving is not None or self._is_closing:
            return
        if self.is_reading():
            self._context.copy().run(self._loop.add_reader, self._descriptor, self.receive_now)
        else:
            self._loop.remove_reader(self._descriptor)

    def receive_now(self) -> None:
        """Deliver the bytes that have arrived, or start the task that receives blocks."""
        try:
            if self._next_block_bytes():
                self._loop.remove_reader(self._descriptor)
                self._receiving = self._spawn(self._receive_blocks)
                return
            received = self._socket.receive(SMALL_BYTES_MAX)
            # uvloop reports a reset only once, and a read returns the bytes before it instead of the error.
            error_number = self._socket.raw.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            self._deliver(*received)
            if error_number:
                raise OSError(error_number, os.strerror(error_number))
        except Exception as error:
            self._end(error)

    def _next_block_bytes(self) -> int:
        """Return the size of the block to receive next, or 0 if the protocol expects no large one."""
        expected_bytes = self._protocol.expected_bytes() if isinstance(self._protocol, BlockProtocol) else 0
        return min(expected_bytes, BLOCK_BYTES) if expected_bytes > SMALL_BYTES_MAX and self.is_reading() else 0

    async def _receive_blocks(self) -> None:
        while size_bytes := self._next_block_bytes():
            await self._socket.gather(size_bytes, GATHER_S)
            async with _turns(self._loop):
                if not await self._receive_block():
                    break
        self._receiving = None
        self._watch_input()

    async def _receive_block(self) -> bool:
        """Deliver the bytes that have arrived, if the protocol still has memory for them. Return whether any were."""
        if not (size_bytes := self._next_block_bytes()):
            return False
        content, is_last = await self._loop.run_in_executor(_threads, self._socket.receive, size_bytes)
        self._deliver(content, is_last)
        return bool(content)

    def _deliver(self, content: bytes, is_last: bool) -> None:
        if content and not self._is_closing:
            self._burst_bytes = 0
            self._protocol.data_received(content)
        if is_last and not self._is_closing:
            self._has_input_ended = True
            self._watch_input()
            if not self._protocol.eof_received() or self._is_tls:
                self.close()

    # -- sending

    def write(self, data: bytes | memoryview) -> None:  # type: ignore[override]  # A bytearray could change.
        if self._is_closing or self._has_output_ended or not data:
            return
        if self._sending is None:
            self._burst_bytes += len(data)
            try:
                sent_bytes = self._socket.send((data,)) if self._burst_bytes <= BURST_BYTES_MAX else 0
            except OSError as error:
                self._end(error)
                return
            if sent_bytes == len(data):
                return
            data, self._sending = data[sent_bytes:], self._spawn(self._send_blocks)
        self._unsent.append(data)
        self._unsent_bytes += len(data)
        self._control_flow()

    def get_write_buffer_size(self) -> int:
        return self._unsent_bytes

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the amount that may wait for a slow peer. Writing resumes at the same amount, so `low` is ignored."""
        self._buffer_bytes = WRITE_BUFFER_BYTES if high is None else high

    async def _send_blocks(self) -> None:
        while self._unsent:
            async with _turns(self._loop):
                is_kernel_full = await self._send_block()
            if is_kernel_full:
                await self._socket.writable()
        if self._has_output_ended:
            await self._finish_output()
        self._sending = None

    async def _send_block(self) -> bool:
        """Let the protocol fill the kernel's free space, and send it all. Return whether some bytes did not fit."""
        self._window_bytes = min(self._socket.free_bytes(), BLOCK_BYTES)
        self._control_flow()
        await asyncio.sleep(0)  # A writer that has just been resumed runs now.
        self._window_bytes, offered_bytes = 0, self._unsent_bytes
        sent_bytes = await self._loop.run_in_executor(_threads, self._socket.send, tuple(self._unsent))
        self._forget_sent(sent_bytes)
        self._control_flow()
        return sent_bytes < offered_bytes

    def _forget_sent(self, sent_bytes: int) -> None:
        self._unsent_bytes -= sent_bytes
        whole = 0
        while sent_bytes and sent_bytes >= len(self._unsent[whole]):
            sent_bytes -= len(self._unsent[whole])
            whole += 1
        del self._unsent[:whole]
        if sent_bytes:
            self._unsent[0] = memoryview(self._unsent[0])[sent_bytes:]

    def _control_flow(self) -> None:
        is_full = self._unsent_bytes > self._buffer_bytes + self._window_bytes
        if is_full != self._is_writing_paused:
            self._is_writing_paused = is_full
            if is_full:
                self._protocol.pause_writing()
            else:
                self._protocol.resume_writing()

    # -- closing

    def can_write_eof(self) -> bool:
        return not self._is_tls

    def write_eof(self) -> None:
        assert not self._is_tls, "TLS connections cannot be half closed"
        self._end_output()

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self.pause_reading()
        self._is_closing = True
        self._end_output()

    def abort(self) -> None:
        self._end(None)

    def _end_output(self) -> None:
        self._has_output_ended = True
        if self._sending is None and not self._socket.is_closed:
            self._sending = self._spawn(self._send_blocks)

    async def _finish_output(self) -> None:
        """Complete a call of `write_eof` or `close`, now that all bytes have been sent."""
        if self._is_closing and self._receiving is not None:
            await self._receiving
        await self._socket.end_output()
        if self._is_closing:
            self._end(None)

    def _end(self, error: Exception | None) -> None:
        """Close the socket without sending anything more, and notify the protocol."""
        if error is not None and not isinstance(error, OSError):
            self._loop.call_exception_handler({"message": "a connection's protocol failed", "exception": error})
        if self._socket.is_closed:
            return
        self._is_closing, self._unsent, self._unsent_bytes = True, [], 0
        for task in (self._receiving, self._sending):
            if task is not None:
                task.cancel()
        self._receiving = self._sending = None
        self._loop.remove_reader(self._descriptor)
        self._loop.remove_writer(self._descriptor)
        self._socket.close()
        self._loop.call_soon(self._notify_lost, error, context=self._context.copy())

    def _notify_lost(self, error: Exception | None) -> None:
        protocol, self._protocol = self._protocol, asyncio.Protocol()  # This ends a reference cycle.
        protocol.connection_lost(error)

    def _spawn(self, transfer: Callable[[], Awaitable[None]]) -> asyncio.Task[None]:
        async def guarded() -> None:
            try:
                await transfer()
            except Exception as error:
                self._end(error)

        return self._loop.create_task(guarded(), context=self._context.copy())


@lru_cache(maxsize=8)
def _turns(loop: asyncio.AbstractEventLoop) -> asyncio.Semaphore:
    """Return the semaphore that limits an event loop's connections to BLOCKS_MAX blocks in transit."""
    return asyncio.Semaphore(BLOCKS_MAX)
