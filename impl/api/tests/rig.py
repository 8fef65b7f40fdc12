"""Runs the HTTP server over a node double on a real socket, with a client that sends raw bytes."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import cast
from unittest.mock import Mock

import msgspec
import pytest

from impl.api.http.connection import Connection
from impl.api.http.exchange import Operation
from impl.api.http.frontend import Frontend
from impl.api.http.listener import Listener, ServerName, listen
from impl.api.http.router import Router, Upgrade
from impl.api.http.routes import Route
from impl.api.monitoring.metrics import HttpMetrics, ProcessMetrics, frontend_metrics, metrics_route
from impl.api.native.api import HEALTH, NativeApi
from impl.api.tests.double import NodeDouble
from impl.base.environment import RealClock
from impl.base.request_scope import DocumentBudget
from impl.config.limits import HttpLimits
from impl.server.tests.rig import services_over
from impl.tests.waiting import WAIT_S, LoopClock, run_in_idle_time

both_servers = pytest.mark.parametrize("http_server", ["httptools", "tornado"])
"""Runs a test with the accelerator and with Tornado's own server."""


class TestClock(LoopClock):
    """The loop's time plus an offset set by the test. `sleep` is real but short, so that sweeps are frequent."""

    __test__ = False

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def now_ms(self) -> int:
        return int((time.time() + self.ahead_s) * 1000)

    def monotonic_s(self) -> float:
        return super().monotonic_s() + self.ahead_s

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(min(seconds, 0.01))


class Reply(msgspec.Struct):
    status: int
    headers: dict[str, str]
    body: bytes = b""


class Client:
    """An HTTP client on one connection that can send arbitrary bytes."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    def send(self, data: bytes) -> None:
        self.writer.write(data)

    async def request(
        self, method: str, target: str, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> Reply:
        """Send a request with Content-Length, and return the reply."""
        self.send(request_bytes(method, target, body, headers))
        return await self.reply(method)

    async def reply(self, method: str = "GET") -> Reply:
        """Read the next reply. `method` must be given for HEAD, whose replies have a length but no body."""
        head = await asyncio.wait_for(self.reader.readuntil(b"\r\n\r\n"), WAIT_S)
        status_line, *lines = head.decode("latin-1").removesuffix("\r\n\r\n").split("\r\n")
        pairs = [line.partition(": ") for line in lines]
        reply = Reply(int(status_line.split()[1]), {name.lower(): value for name, _, value in pairs})
        assert len(reply.headers) == len(pairs), f"a header came twice: {lines}"
        length = int(reply.headers.get("content-length", "0"))
        if method != "HEAD" and length:
            reply.body = await asyncio.wait_for(self.reader.readexactly(length), WAIT_S)
        return reply

    async def ends(self) -> bytes:
        """Wait until the server closes the connection, and return all unread bytes."""
        return await asyncio.wait_for(self.reader.read(), WAIT_S)

    async def close(self) -> None:
        self.writer.close()
        try:
            await self.writer.wait_closed()
        except OSError:
            pass


class Rig:
    """The HTTP server, its node double, and its clock."""

    def __init__(self, router: Router, listener: Listener, node: NodeDouble, api: NativeApi, clock: TestClock) -> None:
        self.router = router
        self.frontend: Frontend = router.frontend
        self.listener = listener
        self.node = node
        self.api = api
        self.clock = clock

    @asynccontextmanager
    async def client(self, source_ip: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> AsyncIterator[Client]:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self.listener.port, local_addr=(source_ip, 0), ssl=tls
        )
        client = Client(reader, writer)
        try:
            yield client
        finally:
            await client.close()

    @property
    def connections(self) -> list[Connection]:
        """The server's side of the open connections."""
        return [each for each in self.frontend.connections if isinstance(each, Connection)]


@asynccontextmanager
async def serving(
    http_server: str,
    limits: HttpLimits | None = None,
    upgrades: dict[str, Upgrade] | None = None,
    before_bytes: Callable[[], None] = lambda: None,
    operation: Operation | None = None,
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[Rig]:
    """Run the HTTP server "httptools" or "tornado" over a node double, and yield its `Rig`.

    `operation`, if given, handles every GET and PUT instead of the node's API. If `tls` is given, the port uses TLS.
    """
    node, clock = NodeDouble(), TestClock()
    api, metrics = services_over(node).native, HttpMetrics()
    gauges = Mock(spec=["collect"], collect=lambda: frontend_metrics(frontend))
    routes = (*api.routes(), metrics_route((metrics, gauges, ProcessMetrics(RealClock()))))
    if operation is not None:
        routes = (Route("/.*", {"GET": operation, "PUT": operation}),)
    frontend: Frontend = Frontend(
        observer=metrics,
        clock=clock,
        limits=limits or HttpLimits(),
        documents=DocumentBudget(128 * 2**20, wait_s=5),
        before_bytes=before_bytes,
        request_id_prefix="n1-7-",
    )
    router = Router(routes, frontend, upgrades=upgrades, vital=(HEALTH,))
    listener = await listen(router, cast(ServerName, http_server), "127.0.0.1", 0, tls=tls)
    try:
        yield Rig(router, listener, node, api, clock)
    finally:
        node.gate.set()
        await listener.drain(0.2)


Scenario = Callable[[Rig, Client], Awaitable[None]]


def run(
    http_server: str, scenario: Scenario, limits: HttpLimits | None = None, upgrades: dict[str, Upgrade] | None = None
) -> None:
    """Run a test scenario with one client against a fresh node."""

    async def main() -> None:
        async with serving(http_server, limits, upgrades) as rig, rig.client() as client:
            await scenario(rig, client)

    run_in_idle_time(main())


def refusal(reply: Reply) -> tuple[int, str]:
    """Assert that a reply is an error that closes the connection, and return its status and error code."""
    assert reply.headers["connection"] == "close"
    error = msgspec.json.decode(reply.body)["error"]
    assert error["message"] and error["request_id"] == reply.headers["x-amberio-request-id"]
    return reply.status, error["code"]


def request_bytes(method: str, target: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
    lines = [f"{method} {target} HTTP/1.1", "Host: test"]
    if body is not None:
        lines.append(f"Content-Length: {len(body)}")
    lines += [f"{name}: {value}" for name, value in (headers or {}).items()]
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + (body or b"")


def chunked(pieces: list[bytes]) -> bytes:
    return b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces) + b"0\r\n\r\n"
