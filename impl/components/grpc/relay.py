"""Carries a client's HTTP/2 connection from one of the node's ports to grpcio's server, on the loopback interface.

grpcio cannot take over a socket that was accepted elsewhere. With a relay, gRPC shares the ports, the certificate and
the limits on connections with HTTP. It also records where a connection comes from, which policies may depend on.
"""

import asyncio
from typing import Final

import structlog

from impl.api.http.exchange import tls_version_of
from impl.api.http.frontend import Frontend

LOOPBACK: Final = "127.0.0.1"

log = structlog.get_logger(__name__)


class Relays:
    """The open relays, which forward client connections to grpcio's server on the loopback port `port`.

    `by_peer` maps the peer name that grpcio reports for a call, such as "ipv4:127.0.0.1:50000", to the call's relay.
    """

    def __init__(self, frontend: Frontend, port: int) -> None:
        self.frontend = frontend
        self.port = port
        self.by_peer: dict[str, Relay] = {}

    def take_over(self, transport: asyncio.Transport, source_ip: str, received: bytes) -> None:
        """Start relaying a client connection to grpcio's server, or abort it if there are too many connections.

        `received` holds the bytes that have already been read from the connection.
        """
        relay = Relay(self, transport, source_ip)
        transport.set_protocol(relay)
        if self.frontend.connections.admit(relay):
            relay.open(received)
        else:
            relay.abort()


class Relay(asyncio.Protocol):
    """A client's HTTP/2 connection, whose bytes are forwarded to and from grpcio's server.

    Neither side is read faster than the other side accepts the bytes.
    """

    def __init__(self, relays: Relays, transport: asyncio.Transport, source_ip: str) -> None:
        self.source_ip = source_ip
        self.tls_version = tls_version_of(transport)
        self.is_tls = self.tls_version is not None
        self._relays = relays
        self._frontend = relays.frontend
        self._client = transport
        self._server: asyncio.Transport | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._early = b""
        self._peer = ""
        self._calls = 0
        self._used_s = self._frontend.now_s

    def open(self, received: bytes) -> None:
        """Start connecting to grpcio's server, which will first get the bytes already `received` from the client."""
        self._early = received
        self._client.pause_reading()
        self._connecting = asyncio.create_task(self._connect())

    async def _connect(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            server, _ = await loop.create_connection(lambda: _ServerSide(self._client), LOOPBACK, self._relays.port)
        except OSError as error:
            log.warning("gRPC connection refused", source_ip=self.source_ip, reason=error.strerror)
            self.abort()
            return
        if self._client.is_closing():
            server.abort()
            return
        self._server = server
        self._peer = f"ipv4:{LOOPBACK}:{server.get_extra_info('sockname')[1]}"
        self._relays.by_peer[self._peer] = self
        early, self._early = self._early, b""
        server.write(early)
        self._client.resume_reading()

    def count_calls(self, more: int) -> None:
        """Record that a call on this connection has begun (`more` is 1) or ended (`more` is -1)."""
        self._calls += more
        self._used_s = self._frontend.now_s

    # -- called by the event loop

    def data_received(self, data: bytes) -> None:
        if self._server is None:
            self._early += data
        elif not self._server.is_closing():
            self._server.write(data)

    def pause_writing(self) -> None:
        if self._server is not None and not self._server.is_closing():
            self._server.pause_reading()

    def resume_writing(self) -> None:
        if self._server is not None and not self._server.is_closing():
            self._server.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self._frontend.connections.leave(self)
        if self._relays.by_peer.get(self._peer) is self:  # the port may belong to a newer relay by now
            del self._relays.by_peer[self._peer]
        if self._server is not None:
            self._server.abort()

    # -- called by the frontend (`OpenConnection`)

    @property
    def idle_since_s(self) -> float | None:
        return None if self._calls else self._used_s

    def check_deadlines(self) -> None:
        """Abort the connection if no call is in progress and the client has not read its last responses in time.

        Calls in progress have their own time limits.
        """
        is_stalled = not self._calls and self._frontend.now_s - self._used_s > self._frontend.limits.write_stall_s
        if is_stalled and self._client.get_write_buffer_size():
            self.abort()

    def drain(self) -> None:
        """Do nothing, because grpcio's server itself sends GOAWAY and closes the connection after its last call."""

    def abort(self) -> None:
        self._client.abort()


class _ServerSide(asyncio.Protocol):
    def __init__(self, client: asyncio.Transport) -> None:
        self._client = client

    def data_received(self, data: bytes) -> None:
        if not self._client.is_closing():
            self._client.write(data)

    def pause_writing(self) -> None:
        if not self._client.is_closing():
            self._client.pause_reading()

    def resume_writing(self) -> None:
        if not self._client.is_closing():
            self._client.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self._client.close()
