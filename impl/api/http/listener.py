"""The listening sockets: opens them, ticks the frontend, and drains the connections on shutdown."""

import asyncio
import errno
import resource
import socket
import ssl
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, Literal

import structlog

from impl.api.http.accelerator import accelerator
from impl.api.http.accepting import Port, Take
from impl.api.http.connection import Connection, Http2Server
from impl.api.http.frontend import SWEEP_S, Frontend
from impl.api.http.router import Router
from impl.api.http.tornado_server import tornado_server
from impl.base.background import BackgroundTask, every
from impl.base.errors import ConfigError

ServerName = Literal["httptools", "tornado"]
SERVERS: Final = {"httptools": accelerator, "tornado": tornado_server}
BACKLOG: Final = 1024
DRAIN_POLL_S: Final = 0.02
FILES_BESIDE: Final = 1024
"""The number of file descriptors needed besides those of clients: databases, parts, links, reserved connections."""

log = structlog.get_logger(__name__)


class Listener:
    """An open port, and optionally others for TLS and gRPC, whose connections share a `Frontend`.

    `time_limits` is the background task that enforces the connections' timeouts. It starts with the listener.
    """

    def __init__(
        self,
        frontend: Frontend,
        new_connection: Callable[..., Connection],
        name: str,
        tls: ssl.SSLContext | None,
        sockets: list[socket.socket],
        take: Take | None = None,
    ) -> None:
        self._take = take
        self._frontend = frontend
        self._new_connection = new_connection
        self._ports = [Port(self._new_connection, tls, sockets, take)]
        self.time_limits = BackgroundTask(
            f"time limits at {name}", self._tick, every(frontend.clock, SWEEP_S), waits_first=True
        )
        self.time_limits.start()

    @property
    def port(self) -> int:
        """The number of the main port. If port 0 was requested, this is the number that the system chose."""
        port: int = self._ports[0].sockets[0].getsockname()[1]
        return port

    async def add_tls(self, host: str, port: int, tls: ssl.SSLContext) -> None:
        """Open an additional port for TLS. Raise ConfigError if it cannot be opened."""
        self._ports.append(Port(self._new_connection, tls, await _open("tls_bind_addr", host, port), self._take))

    async def add_grpc(self, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        """Open an additional port that serves only HTTP/2. Raise ConfigError if it cannot be opened."""
        sockets = await _open("grpc_bind_addr", host, port)
        self._ports.append(Port(partial(self._new_connection, is_http2=True), tls, sockets))

    def adopt(self, accepted: socket.socket, tls: ssl.SSLContext | None) -> None:
        """Serve a connection that another process has accepted."""
        try:
            address = accepted.getpeername()
        except OSError:  # the client has gone
            accepted.close()
        else:
            self._ports[0].serve(accepted, address, tls)

    def hand_over(self) -> list[socket.socket]:
        """Stop accepting connections, and return the main port's sockets for another listener.

        The port stays open, so no client is refused meanwhile. This listener still serves the connections that it has.
        """
        sockets = [each.dup() for each in self._ports[0].sockets]
        self._ports[0].close()
        return sockets

    def close_after_responses(self) -> None:
        """Keep serving, but close each connection after its next response, so that clients move to another node."""
        self._frontend.draining = True

    async def drain(self, drain_s: float, is_urgent: Callable[[], bool] = lambda: False) -> int:
        """Stop accepting connections, let requests finish, and return how many connections had to be aborted.

        The wait ends after `drain_s` seconds, or as soon as `is_urgent` returns true.
        """
        frontend = self._frontend
        self.close_after_responses()
        for port in self._ports:
            port.close()
        for connection in tuple(frontend.connections):
            connection.drain()
        deadline_s = frontend.clock.monotonic_s() + drain_s
        while frontend.connections and frontend.clock.monotonic_s() < deadline_s and not is_urgent():
            await frontend.clock.sleep(DRAIN_POLL_S)
        left = tuple(frontend.connections)
        for connection in left:
            connection.abort()
        await self.time_limits.close()
        return len(left)

    async def _tick(self) -> None:
        self._frontend.tick()


async def listen(
    router: Router,
    server: ServerName,
    host: str,
    port: int,
    name: str = "bind_addr",
    tls: ssl.SSLContext | None = None,
    http2: Http2Server | None = None,
    take: Take | None = None,
    replaces: Listener | None = None,
) -> Listener:
    """Open a port, and return the listener that serves a router's requests on it.

    Args:
        name: The setting that holds the address, for messages.
        tls: The TLS context, or None for plain HTTP.
        http2: The function that takes over HTTP/2 connections, if they are served.
        take: The function that offers each new connection to another process, if there is one.
        replaces: The listener that has this port open already, if there is one. The new listener takes the port over.

    Raises:
        ConfigError: The port cannot be opened. The message names the address and says what to do.
    """
    _allow_files(router.frontend.limits.connections_max + FILES_BESIDE)
    new_connection = partial(Connection, router, SERVERS[server](router), http2)
    sockets = await _open(name, host, port) if replaces is None else replaces.hand_over()
    return Listener(router.frontend, new_connection, name, tls, sockets, take)


def listener_without_port(router: Router, server: ServerName) -> Listener:
    """Return a listener that opens no port, and serves only the connections passed to its `adopt` method."""
    return Listener(router.frontend, partial(Connection, router, SERVERS[server](router)), "a worker", None, [])


def check_address(name: str, host: str, port: int) -> None:
    """Raise ConfigError if `listen` could not use an address. `name` is the setting to name in the message.

    A port that is in use passes, because the node itself may be running. The call blocks while the host is looked up.
    """
    try:
        for family, _, _, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # a node that starts now can still bind
                probe.bind(address)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise _unusable(name, host, port, error) from None


def _allow_files(wanted: int) -> None:
    """Raise the limit on open files, so that idle clients cannot keep the node from opening its own."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < allowed:
        resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    if allowed < wanted:
        log.warning(
            "the open file limit is low",
            allowed=hard,
            wanted=wanted,
            hint="raise ulimit -n or lower limits.connections_max",
        )


async def _open(name: str, host: str, port: int) -> list[socket.socket]:
    try:
        return await _bound(host, port)
    except OSError as error:
        raise _unusable(name, host, port, error) from None


def _unusable(name: str, host: str, port: int, error: OSError) -> ConfigError:
    if isinstance(error, socket.gaierror):
        return ConfigError(f"{name} {host}:{port}: the host is not known ({error.strerror}); use an address")
    if error.errno == errno.EADDRINUSE:
        hint = f"is in use: another process listens there; stop it (`ss -ltnp 'sport = :{port}'`) or use another port"
    elif error.errno == errno.EACCES:
        hint = "may not be opened by this user; use a port above 1023"
    elif error.errno == errno.EADDRNOTAVAIL:
        hint = "is not an address of this machine; use one that is, or 0.0.0.0"
    else:
        hint = f"cannot be opened: {error.strerror}"
    return ConfigError(f"{name} {host}:{port} {hint}")


async def _bound(host: str, port: int) -> list[socket.socket]:
    """Open and return a listening socket for each address of the host."""
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    with ExitStack() as opened:
        sockets = [
            opened.enter_context(socket.create_server(address, family=family, backlog=BACKLOG))
            for family, address in dict.fromkeys((family, address) for family, _, _, _, address in found)
        ]
        opened.pop_all()
    return sockets
