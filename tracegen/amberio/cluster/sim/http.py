"""The simulator's HTTP server: passes a request to a node's router, as Tornado would after parsing it.

A client sends and reads a large body in one piece, slowly, or only in part.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from tornado.httputil import HTTPConnection, HTTPHeaders, RequestStartLine, ResponseStartLine

from impl.api.http.headers import ParsedHeaders
from impl.api.http.router import ClientSocket, Router
from impl.base.model import INLINE_BODY_BYTES_MAX
from tracegen.amberio.cluster.sim.small_limits import PIECE_BYTES
from tracegen.core.cluster import Response

PAUSES_S: Final = (0.0, 0.0, 0.002, 0.07)
"""The choices for a client's pause between pieces of a body. The longest lets a node reclaim the body's memory."""
HANGS_UP_SHARE: Final = 0.05


@dataclass(frozen=True)
class Transfer:
    """The manner in which a simulated client sends and receives the bodies of one request.

    Attributes:
        pause_s: The client's pause after each piece of a large body.
        hangs_up: Whether the client disconnects before the end of a large body.
    """

    pause_s: float = 0.0
    hangs_up: bool = False

    def cuts_short(self, body: bytes | None) -> bool:
        """Return whether the client disconnects before it has sent all of this request body."""
        return self.hangs_up and body is not None and len(body) > INLINE_BODY_BYTES_MAX


def draw_transfer(rng: random.Random | None) -> Transfer:
    """Draw a client's pauses for one request, and whether it disconnects. If `rng` is None, it does neither."""
    return Transfer() if rng is None else Transfer(rng.choice(PAUSES_S), rng.random() < HANGS_UP_SHARE)


class SimRequest(HTTPConnection, ClientSocket):
    """An HTTP request to a simulated node, which also stands in for the connection that carries it.

    Attributes:
        result: A future of the response. It holds "cut" if the connection broke, and "late" if the client timed out.
    """

    def __init__(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, transfer: Transfer
    ) -> None:
        self.stream = self.client_socket = self
        self._loop = asyncio.get_running_loop()
        self.result: asyncio.Future[Response | Literal["cut", "late"]] = self._loop.create_future()
        self._start_line = RequestStartLine(method, target, "HTTP/1.1")
        self._headers = {b"host": b"localhost", **_encoded(headers)}
        if body is not None:
            self._headers[b"content-length"] = b"%d" % len(body)
        self._body = body or b""
        self._transfer = transfer
        self._pieces: list[bytes] = []
        self._ended = asyncio.Event()

    def __str__(self) -> str:
        return " ".join(self._start_line)

    def resolve(self, result: Response | Literal["cut", "late"]) -> None:
        """Give the client this result, unless it has one already."""
        if not self.result.done():
            self.result.set_result(result)

    async def serve(self, router: Router) -> None:
        """Deliver the request, and wait until the node is done with it. Call it in the node's context."""
        self._exchange = exchange = router.start_request(self, self)
        exchange.headers_received(self._start_line, ParsedHeaders(self._headers))
        unsent, transfer = self._body, self._transfer
        is_paced = transfer != Transfer() and len(unsent) > INLINE_BODY_BYTES_MAX
        while is_paced and len(unsent) > PIECE_BYTES and not self._ended.is_set():
            exchange.data_received(unsent[:PIECE_BYTES])
            unsent = unsent[PIECE_BYTES:]
            await asyncio.sleep(transfer.pause_s)
        if transfer.cuts_short(self._body):
            self.abort()
        else:
            exchange.data_received(unsent)
            exchange.finish()
        await self._ended.wait()

    def set_close_callback(self, callback: Callable[[], None] | None) -> None:
        """Ignore the callback, because `abort` notifies the request's handler directly."""

    def write_headers(
        self, start_line: RequestStartLine | ResponseStartLine, headers: HTTPHeaders, chunk: bytes | None = None
    ) -> "asyncio.Future[None]":
        assert isinstance(start_line, ResponseStartLine)
        self._head = start_line.code, _encoded(headers.get_all())
        self._pieces.append(chunk or b"")
        return self._after(0)

    def write(self, chunk: bytes) -> "asyncio.Future[None]":
        self._pieces.append(bytes(chunk))
        if not self._transfer.hangs_up:
            return self._after(self._transfer.pause_s)
        self._loop.call_later(self._transfer.pause_s, self.abort)
        return self._loop.create_future()

    def finish(self) -> None:
        self.resolve(Response(*self._head, b"".join(self._pieces)))

    def set_exchange(self, exchange: object) -> None:
        if exchange is None:
            self._ended.set()

    def abort(self) -> None:
        self.resolve("cut")
        self._exchange.on_connection_close()

    close = abort

    def _after(self, delay_s: float) -> "asyncio.Future[None]":
        future = self._loop.create_future()
        if delay_s:
            self._loop.call_later(delay_s, lambda: None if future.done() else future.set_result(None))
        else:
            future.set_result(None)
        return future


def _encoded(headers: Iterable[tuple[str, str]]) -> dict[bytes, bytes]:
    return {name.lower().encode(): value.encode("latin-1") for name, value in headers}
