"""Accepts connections in batches, and applies the connection limits from that moment on.

The servers of asyncio and uvloop do neither. They report a TLS connection only after its handshake, so clients that
never begin theirs would bypass all limits, and use up the node's file descriptors. And uvloop accepts one connection
per event loop iteration, so a busy node would build up a long backlog.
"""

import asyncio
import errno
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import structlog

from impl.api.http.connection import Connection
from impl.base import transport
from impl.base.sockets import PlainSocket, TlsSocket

ACCEPT_BATCH: Final = 64
"""The maximum number of connections accepted in one event loop iteration.

Any connections that they displace are closed soon afterwards.
"""
RETRY_S: Final = 1.0
"""The pause after the system could not accept a connection."""
GONE: Final = (errno.EAGAIN, errno.EINTR, errno.ECONNABORTED)
"""The harmless errors of `accept`, which mean that no connection is waiting or that the client has left."""

Take = Callable[[socket.socket, bool], Awaitable[bool]]
"""A function that offers a newly accepted socket to another process.

The second argument says whether the port uses TLS. The result is True if the other process has taken the connection and
has its own descriptor for it.
"""

log = structlog.get_logger(__name__)


class Accepted(asyncio.Transport):
    """A placeholder transport for a connection whose handshake is not complete. It can only be closed."""

    def __init__(self, accepted: socket.socket, address: object) -> None:
        super().__init__({"peername": address})
        self._socket = accepted
        self._is_closing = False

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        """End the connection. The handshake then fails as if the client had gone."""
        self._is_closing = True
        with suppress(OSError):  # the client has gone already
            self._socket.shutdown(socket.SHUT_RDWR)

    abort = close


class Port:
    """An acceptor that serves the connections to some listening sockets, from its creation until it is closed.

    `tls` is None for a port without encryption. If `take` is given, each connection is first offered to it.
    """

    def __init__(
        self,
        new_connection: Callable[[], Connection],
        tls: ssl.SSLContext | None,
        sockets: Sequence[socket.socket],
        take: Take | None = None,
    ) -> None:
        self._take = take
        self._new_connection = new_connection
        self.sockets = tuple(sockets)
        self._tls = tls
        self._loop = asyncio.get_running_loop()
        self._beginning: set[asyncio.Task[None]] = set()
        for listening in self.sockets:
            listening.setblocking(False)
            self._resume(listening)

    def close(self) -> None:
        """Accept no more connections."""
        for listening in self.sockets:
            if listening.fileno() >= 0:
                self._loop.remove_reader(listening)
                listening.close()

    def serve(self, accepted: socket.socket, address: object, tls: ssl.SSLContext | None) -> None:
        """Apply the connection limits to an accepted socket, and start serving it in the background."""
        connection = self._new_connection()
        connection.accepted(Accepted(accepted, address))
        task = self._loop.create_task(self._begin(accepted, connection, tls))
        self._beginning.add(task)
        task.add_done_callback(self._beginning.discard)

    def _resume(self, listening: socket.socket) -> None:
        if listening.fileno() >= 0:
            self._loop.add_reader(listening, self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(ACCEPT_BATCH):
            try:
                accepted, address = listening.accept()
            except OSError as error:
                if error.errno not in GONE:
                    log.error("cannot accept connections", reason=error.strerror, retry_s=RETRY_S)
                    self._loop.remove_reader(listening)
                    self._loop.call_later(RETRY_S, self._resume, listening)
                return
            self.serve(accepted, address, self._tls)

    async def _begin(self, accepted: socket.socket, connection: Connection, tls: ssl.SSLContext | None) -> None:
        """Give a connection its transport, unless another process takes it.

        A TLS handshake may last at most `limits.header_s` seconds.
        """
        accepted.setblocking(False)
        try:
            if self._take is not None and await self._take(accepted, tls is not None):
                accepted.close()
                connection.connection_lost(None)
                return
            async with asyncio.timeout(connection.frontend.limits.header_s):
                await transport.start(connection, PlainSocket(accepted) if tls is None else TlsSocket(accepted, tls))
        except Exception as error:
            connection.connection_lost(error)
            if not isinstance(error, OSError):  # those are up to the client
                log.exception("connection failed", source_ip=connection.source_ip)
