"""Non-blocking reads and writes on a TCP connection, with or without TLS.

`receive` and `send` never wait for the peer, and any thread may call them. The coroutines do wait, and run only on the
event loop. `transport.py` decides which thread makes each call.
"""

import asyncio
import socket
import ssl
import struct
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from impl.base.file_writes import BUFFERS_MAX
from impl.base.framing import FrameAllowance

TLS_RECORD_BYTES: Final = 16 * 1024
"""The maximum size of the plaintext in one TLS record (RFC 8446 section 5.1)."""
TLS_STEP_BYTES: Final = 4 * TLS_RECORD_BYTES
"""The maximum number of bytes that are passed to OpenSSL in one call, because its buffers never shrink."""
TLS_STEP_RECORDS: Final = 64
EMPTY_RECORDS_MAX: Final = 256
BYTES_PER_EMPTY_RECORD: Final = 1024
"""The plaintext that a peer must send for each record without any, such as a KeyUpdate, beyond EMPTY_RECORDS_MAX."""
TLS_CLOSE_S: Final = 30.0
"""The longest time for which a closing TLS connection waits for the peer to close too."""
SHRUNK_BUFFER_BYTES: Final = 64 * 1024
_SO_BUF_LOCK: Final = 72
"""Linux's socket option (since 5.14) that says which buffers the kernel must not resize."""
_RECORD_HEADER: Final = struct.Struct("!3xH")
_SO_MEMINFO: Final = 55
_MEMINFO: Final = struct.Struct("12xI4xI")
"""The fields SK_MEMINFO_SNDBUF and SK_MEMINFO_WMEM_QUEUED of Linux's socket option SO_MEMINFO."""

Received = tuple[bytes, bool]
"""The result of a read: the bytes, which are empty if none have arrived, and whether the input has ended."""


def shrink_receive_buffer(connected: socket.socket, is_shrunk: bool) -> None:
    """Keep a socket's receive buffer small, or let the kernel size it again if `is_shrunk` is false.

    The kernel grows the buffer to megabytes even for a slow reader. Nothing is done on a system that could not undo the
    change, because a small buffer would slow down all later requests of a distant client.
    """
    with suppress(OSError):
        connected.setsockopt(socket.SOL_SOCKET, _SO_BUF_LOCK, 0)
        if is_shrunk:
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SHRUNK_BUFFER_BYTES)


class PlainSocket:
    """A connected socket without encryption. One thread may read while another writes. Methods raise OSError."""

    def __init__(self, connected: socket.socket) -> None:
        self.raw = connected
        self._read_lock = threading.Lock()
        self._write_lock = threading.Lock()

    @property
    def is_closed(self) -> bool:
        return self.raw.fileno() < 0

    async def handshake(self) -> None:
        """Prepare the connection for the first read or write."""
        self.raw.setblocking(False)
        self.raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def receive(self, bytes_max: int) -> Received:
        """Return the bytes that have arrived, up to `bytes_max`."""
        try:
            with self._read_lock:
                content = self.raw.recv(bytes_max)
        except BlockingIOError:
            return b"", False
        return content, not content

    def send(self, pieces: Sequence[bytes | memoryview]) -> int:
        """Send as many bytes as the kernel takes, and return their number. The next call must begin with the rest."""
        try:
            with self._write_lock:
                return self.raw.send(pieces[0]) if len(pieces) == 1 else self.raw.sendmsg(pieces[:BUFFERS_MAX])
        except BlockingIOError:
            return 0

    def free_bytes(self) -> int:
        """Estimate the free space in the kernel's send buffer. Return 0 if the operating system does not report it."""
        with suppress(OSError, struct.error):
            size_bytes, used_bytes = _MEMINFO.unpack(self.raw.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))
            return max(int(size_bytes - used_bytes), 0) // 2  # The kernel needs up to half for itself; see socket(7).
        return 0

    async def readable(self) -> None:
        """Wait until bytes have arrived, or the connection has ended."""
        await self._ready(is_for_writing=False)

    async def writable(self) -> None:
        """Wait until the kernel has space for more bytes, or the connection has ended."""
        await self._ready(is_for_writing=True)

    async def gather(self, size_bytes: int, timeout_s: float) -> None:
        """Wait until about `size_bytes` have arrived in the kernel, but no longer than `timeout_s`."""
        self.raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size_bytes)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.readable()
        self.raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)

    async def end_output(self) -> None:
        """Notify the peer that no more bytes will be sent."""
        self.raw.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Close the socket. A thread's current call ends first, because the file descriptor may be reused at once."""
        with self._read_lock, self._write_lock:
            self.raw.close()

    async def _ready(self, *, is_for_writing: bool) -> None:
        loop = asyncio.get_running_loop()
        add, remove = (loop.add_writer, loop.remove_writer) if is_for_writing else (loop.add_reader, loop.remove_reader)
        ready = asyncio.Event()

        def notify() -> None:
            remove(self.raw.fileno())
            ready.set()

        add(self.raw.fileno(), notify)
        try:
            await ready.wait()
        finally:
            if not ready.is_set() and not self.is_closed:
                remove(self.raw.fileno())


class TlsSocket(PlainSocket):
    """A connected socket with TLS. Renegotiation is not supported.

    `server_name` is the name that the peer's certificate must have, or None if this side is the server.

    OpenSSL does not get the socket itself. It would make system calls for each record, and would not return for as long
    as a peer keeps sending records without plaintext.
    """

    def __init__(self, connected: socket.socket, context: ssl.SSLContext, server_name: str | None = None) -> None:
        super().__init__(connected)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = context.wrap_bio(self._incoming, self._outgoing, server_name is None, server_name)
        self._session_lock = threading.Lock()
        self._unsent = b""  # This ciphertext belongs to the first step of the next `send`.
        self._records = _RecordCounter()
        self._empty_records = FrameAllowance(EMPTY_RECORDS_MAX, BYTES_PER_EMPTY_RECORD)

    async def handshake(self) -> None:
        await super().handshake()
        while not await self._continue_handshake():
            await self.readable()
            ciphertext, is_last = super().receive(TLS_RECORD_BYTES)
            if is_last:
                raise ConnectionResetError("the peer has closed the connection during the TLS handshake")
            for step, _ in self._records.steps(ciphertext):
                self._incoming.write(step)

    def receive(self, bytes_max: int) -> Received:
        """Read up to `bytes_max` of ciphertext, and return the plaintext of the records that it completes."""
        ciphertext, is_last = super().receive(bytes_max)
        records: list[bytes] = []
        for step, begun in self._records.steps(ciphertext):
            decrypted: list[bytes] = []
            with self._session_lock:
                is_last |= self._decrypt(step, decrypted)
            if not self._empty_records.take(begun - len(decrypted), sum(map(len, decrypted))):
                raise ConnectionAbortedError("the peer keeps sending TLS records without application data")
            records += decrypted
        return b"".join(records), is_last

    def send(self, pieces: Sequence[bytes | memoryview]) -> int:
        sent_bytes = 0
        for piece in pieces:
            for start in range(0, len(piece), TLS_STEP_BYTES):
                step = memoryview(piece)[start : start + TLS_STEP_BYTES]
                if not self._unsent:
                    with self._session_lock:
                        self.session.write(step)
                        self._unsent = self._outgoing.read()
                if not self._send_ciphertext():
                    return sent_bytes
                sent_bytes += len(step)
        return sent_bytes

    async def gather(self, size_bytes: int, timeout_s: float) -> None:
        await super().gather(size_bytes - TLS_RECORD_BYTES, timeout_s)  # OpenSSL may have most of a record already.

    async def end_output(self) -> None:
        """Send the alert `close_notify`, and discard all input until the peer closes. No other call may be running.

        Input that reached a closed socket would cause a reset, and the peer would lose what it has not received yet.
        """
        with suppress(ssl.SSLError):  # The peer's own alert has not come yet.
            self.session.unwrap()
        async with asyncio.timeout(TLS_CLOSE_S):
            await self._flush()
            await super().end_output()
            while not super().receive(TLS_STEP_BYTES)[1]:
                await self.readable()

    async def _continue_handshake(self) -> bool:
        """Process the received messages of the handshake, send any reply or alert, and return whether it has ended."""
        try:
            self.session.do_handshake()
        except ssl.SSLWantReadError:
            return False
        finally:
            await self._flush()
        return True

    def _decrypt(self, ciphertext: memoryview, records: list[bytes]) -> bool:
        """Append the plaintext of each complete record to `records`, and return whether the input has ended."""
        self._incoming.write(ciphertext)
        with suppress(ssl.SSLWantReadError):
            while record := self.session.read(TLS_RECORD_BYTES):
                records.append(record)
            return True
        if self._outgoing.pending > TLS_RECORD_BYTES:
            raise ConnectionAbortedError("the peer keeps sending TLS messages that need a reply")
        return False

    async def _flush(self) -> None:
        self._unsent += self._outgoing.read()
        while self._unsent and not self._send_ciphertext():
            await self.writable()

    def _send_ciphertext(self) -> bool:
        """Send as much of `_unsent` as the kernel takes, and return whether that was all."""
        self._unsent = self._unsent[super().send((self._unsent,)) :]
        return not self._unsent


class _RecordCounter:
    """A reader of the headers of incoming TLS records. OpenSSL does not report the records that have no plaintext."""

    def __init__(self) -> None:
        self._header = b""
        self._missing_bytes = 0  # of the record whose header was read last

    def steps(self, ciphertext: bytes) -> Iterator[tuple[memoryview, int]]:
        """Cut the next input into steps for OpenSSL, and yield each with the number of records that begin in it.

        Empty input is one empty step, because the handshake may have left a record with OpenSSL.
        """
        rest = memoryview(ciphertext)
        while True:
            step, at, begun = rest[:TLS_STEP_BYTES], self._missing_bytes, 0
            while at < len(step) and begun < TLS_STEP_RECORDS:
                piece = step[at : at + _RECORD_HEADER.size - len(self._header)]
                self._header, at = self._header + piece, at + len(piece)
                if len(self._header) == _RECORD_HEADER.size:
                    at += _RECORD_HEADER.unpack(self._header)[0]
                    self._header, begun = b"", begun + 1
            step = step[:at]
            self._missing_bytes, rest = at - len(step), rest[len(step) :]
            yield step, begun
            if not rest:
                return
