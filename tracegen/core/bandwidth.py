"""A link of limited bandwidth that all transfers share fairly, on the event loop's clock, whether real or virtual.

Each direction is a fluid model of TCP's fairness (generalised processor sharing; Parekh and Gallager, 1993): while n
flows have bytes to send, each gets one n-th of the rate. The link only decides when bytes have been sent. Its users
hold the bytes, and add the latency.
"""

import asyncio
import contextvars
import math
from collections import deque
from collections.abc import Callable, Hashable
from typing import Final, NamedTuple, Self

PIECE_BYTES: Final = 16 * 1024
"""The size of the pieces in which a receiver should get a body, so that it sees progress."""
BYTES_PER_MBIT: Final = 125_000
_TICK_S: Final = 1e-6
"""The time by which a piece may be early, so that rounding cannot set a timer for the present again and again."""


def in_pieces(content: bytes) -> list[bytes]:
    """Cut bytes into pieces of at most `PIECE_BYTES`."""
    return [content[at : at + PIECE_BYTES] for at in range(0, len(content), PIECE_BYTES)]


class _Piece(NamedTuple):
    sent_at: float
    """The value of `Channel._served` at which the piece has been sent."""
    size_bytes: int
    on_sent: Callable[[], object]


class Channel:
    """One direction of a `SharedLink`.

    Attributes:
        bytes_per_s: The rate, which is infinite without a limit.
        sent_bytes: The size of all pieces that have been sent.
    """

    def __init__(self, bytes_per_s: float) -> None:
        self.bytes_per_s = bytes_per_s
        self.sent_bytes = 0
        self._flows: dict[Hashable, deque[_Piece]] = {}
        self._served = 0.0
        """The bytes that a flow would have sent by `_served_s` if it had always been busy."""
        self._served_s = 0.0
        self._sent: deque[_Piece] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def lift(self) -> None:
        """End the limit. All queued pieces are sent before this returns, so later bytes cannot overtake them."""
        self.bytes_per_s = math.inf
        self._report()

    def send(self, flow: Hashable, size_bytes: int, on_sent: Callable[[], object]) -> None:
        """Queue a piece behind the others of its flow, such as a connection, and call `on_sent` once it is sent."""
        self._advance()
        queue = self._flows.setdefault(flow, deque())
        queue.append(_Piece((queue[-1].sent_at if queue else self._served) + size_bytes, size_bytes, on_sent))
        self._set_timer()

    def drop(self, flow: Hashable) -> None:
        """Discard the pieces of a flow that have not been sent, and leave its share to the others."""
        if flow in self._flows:
            self._advance()
            self._flows.pop(flow, None)
            self._set_timer()

    async def carry(self, size_bytes: int) -> None:
        """Wait until a piece has been sent as a flow of its own. Cancelling the wait discards the piece."""
        sent = asyncio.Event()
        self.send(sent, size_bytes, sent.set)
        try:
            await sent.wait()
        except asyncio.CancelledError:
            self.drop(sent)
            raise

    def _next(self) -> tuple[Hashable, float]:
        """Return the flow whose piece will be sent first, and when."""
        flow, queue = min(self._flows.items(), key=lambda each: each[1][0].sent_at)
        return flow, self._served_s + max(queue[0].sent_at - self._served, 0) * len(self._flows) / self.bytes_per_s

    def _advance(self) -> None:
        """Bring the model up to the present. A timer that is late therefore costs no bandwidth."""
        now_s = asyncio.get_running_loop().time()
        while self._flows:
            flow, due_s = self._next()
            if due_s > now_s + _TICK_S:
                self._served += max(now_s - self._served_s, 0) * self.bytes_per_s / len(self._flows)
                break
            self._sent.append(piece := self._flows[flow].popleft())
            self._served, self._served_s = piece.sent_at, due_s
            if not self._flows[flow]:
                del self._flows[flow]
        self._served_s = max(now_s, self._served_s)

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._sent or self._flows:
            loop = asyncio.get_running_loop()
            due_s = loop.time() if self._sent else self._next()[1]
            # In the simulator, a callback with the sender's context would end with the sender's node.
            self._timer = loop.call_at(due_s, self._report, context=contextvars.Context())

    def _report(self) -> None:
        self._advance()
        while self._sent:
            piece = self._sent.popleft()
            self.sent_bytes += piece.size_bytes
            piece.on_sent()
        self._set_timer()


class SharedLink:
    """A site's link to the outside, with a rate in bytes per second for each direction, and a round-trip time."""

    def __init__(self, up_bytes_per_s: float, down_bytes_per_s: float, round_trip_s: float = 0.0) -> None:
        self.up, self.down = Channel(up_bytes_per_s), Channel(down_bytes_per_s)
        self.round_trip_s = round_trip_s

    @classmethod
    def in_mbit(cls, up_mbit_per_s: float, down_mbit_per_s: float, round_trip_ms: float) -> Self:
        """Return a link from figures in the units in which providers state them."""
        return cls(up_mbit_per_s * BYTES_PER_MBIT, down_mbit_per_s * BYTES_PER_MBIT, round_trip_ms / 1000)

    def __str__(self) -> str:
        return f"the link carried {self.up.sent_bytes} bytes up and {self.down.sent_bytes} down"

    def lift(self) -> None:
        """End the limits, so that whatever is queued is sent at once."""
        self.round_trip_s = 0.0
        self.up.lift()
        self.down.lift()
