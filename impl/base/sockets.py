"""Non-blocking reads and writes on a TCP connection, with or without TLS, which any thread may make.

No call here waits for the peer. A call moves what the kernel has, or has space for, and returns. `transport.py` decides
which thread makes it.
"""

import asyncio
import os
import socket
import ssl
import struct
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from typing import Final

from impl.base.file_writes import BUFFERS_MAX

TLS_RECORD_BYTES: Final = 16 * 1024
"""The maximum size of the plaintext in one TLS record (RFC 8446 section 5.1)."""
TLS_WRITE_BYTES: Final = 4 * TLS_RECORD_BYTES
"""The most that OpenSSL gets in one call. It reports no progress until it has sent all, which time limits wait for."""
_SO_MEMINFO: Final = 55
_MEMINFO: Final = struct.Struct("12xI4xI")
"""The fields SK_MEMINFO_SNDBUF and SK_MEMINFO_WMEM_QUEUED of Linux's socket option SO_MEMINFO."""

Received = tuple[bytes, bool]
"""The result of a read: the bytes, which are empty if none have arrived, and whether the input has ended."""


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
        """Return about how many bytes `send` would take now, or 0 if the operating system does not say."""
        with suppress(OSError, struct.error):
            size_bytes, used_bytes = _MEMINFO.unpack(self.raw.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))
            return max(int(size_bytes - used_bytes), 0)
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

    def end_output(self) -> None:
        """Notify the peer that no more bytes will be sent."""
        self.raw.shutdown(socket.SHUT_WR)

    def interrupt(self) -> None:
        """End the connection, but keep its file descriptor. To all other methods, the peer then seems to have gone."""
        with suppress(OSError):  # It has really gone.
            socket.socket.shutdown(self.raw, socket.SHUT_RDWR)  # The method of SSLSocket would switch TLS off.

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
    """A connected socket with TLS. Reads and writes exclude each other, because they share OpenSSL's state.

    `server_name` is the name that the peer's certificate must have, or None if this side is the server. Renegotiation
    is not supported.
    """

    raw: ssl.SSLSocket

    def __init__(self, connected: socket.socket, context: ssl.SSLContext, server_name: str | None = None) -> None:
        super().__init__(
            context.wrap_socket(
                connected, server_side=server_name is None, server_hostname=server_name, do_handshake_on_connect=False
            )
        )

    async def handshake(self) -> None:
        await super().handshake()
        while True:
            try:
                return self.raw.do_handshake()
            except ssl.SSLWantReadError:
                await self.readable()
            except ssl.SSLWantWriteError:
                await self.writable()
            except ssl.SSLError:
                with suppress(OSError):  # Closing with unread input is a reset, which would discard OpenSSL's alert.
                    os.read(self.raw.fileno(), TLS_RECORD_BYTES)
                raise

    def receive(self, bytes_max: int) -> Received:
        """Return the plaintext of the records that have arrived, up to the one that reaches `bytes_max`.

        Only whole records are read, because the event loop would not notice a rest that stays inside OpenSSL.
        """
        records: list[bytes] = []
        records_max = bytes_max // 1024 + 1  # A hostile peer may send one byte in each.
        with self._read_lock, self._write_lock, suppress(ssl.SSLWantReadError):
            while bytes_max > 0 and len(records) < records_max:
                if not (record := self.raw.recv(TLS_RECORD_BYTES)):
                    return b"".join(records), True
                records.append(record)
                bytes_max -= len(record)
        return b"".join(records), False

    def send(self, pieces: Sequence[bytes | memoryview]) -> int:
        total_bytes = 0
        is_one_record = len(pieces) == 1 and len(pieces[0]) <= TLS_RECORD_BYTES
        with self._write_lock, nullcontext() if is_one_record else self._corked(), suppress(ssl.SSLWantWriteError):
            for piece in pieces:
                rest = memoryview(piece)
                while rest:
                    sent_bytes = self.raw.send(rest[:TLS_WRITE_BYTES])
                    total_bytes += sent_bytes
                    rest = rest[sent_bytes:]
        return total_bytes

    async def gather(self, size_bytes: int, timeout_s: float) -> None:
        await super().gather(size_bytes - TLS_RECORD_BYTES, timeout_s)  # OpenSSL may have most of a record already.

    def end_output(self) -> None:
        """Send the alert `close_notify`, without waiting for the peer's. Only `close` may be called afterwards."""
        with self._write_lock, suppress(ssl.SSLWantReadError, ssl.SSLWantWriteError):
            self.raw.unwrap()

    @contextmanager
    def _corked(self) -> Iterator[None]:
        """Have Linux combine the writes in this context into large packets. OpenSSL writes each record separately."""
        if not hasattr(socket, "TCP_CORK"):
            yield
            return
        self.raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        yield
        self.raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
