"""Decides how many transfers a node runs at once in one direction of the link to an origin.

Transfers that share a link slow each other down. Too few leave a fast or distant link idle. Too many make each of them
miss its deadline, and make a client's request wait behind all of them. So the limit follows the *slowdown*: a
transfer's time, divided by the best time that was seen for its size. While the link has room, that ratio stays near 1,
and the limit grows. Once the link is full, it rises with each further transfer, also with those of other nodes, and the
limit shrinks. The nodes of a site therefore need no agreement. TCP Vegas treats packets in the same way.
"""

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Final

from impl.base.environment import Clock

LIMIT_MAX: Final = 48
GROW_BELOW: Final = 1.5
SHRINK_ABOVE: Final = 2.2
"""The limit grows with each transfer whose slowdown is below GROW_BELOW, and shrinks with each above SHRINK_ABOVE."""
NOISE_S: Final = 0.05
"""The time by which a transfer may be late without counting as slowed down, because an origin's own delay varies."""
LONG_S: Final = 30.0
"""The time of a transfer beyond which the limit shrinks in any case, so that all of them meet their deadlines."""
SMALL_BYTES: Final = 256 * 1024
"""The size up to which a client's transfer never waits. Background transfers may have this much in flight together."""
CLIENTS_EXTRA: Final = 3
"""The number of transfers that clients may run beyond the limit, so that one that hangs does not stop them all."""
STALLED_S: Final = 10.0

_PROGRESS: Final[ContextVar[Callable[[], None] | None]] = ContextVar("progress", default=None)


@contextmanager
def watching_progress(on_progress: Callable[[], None]) -> Iterator[None]:
    """Call `on_progress` whenever a request within the block has sent or received a piece of a body."""
    token = _PROGRESS.set(on_progress)
    try:
        yield
    finally:
        _PROGRESS.reset(token)


class Transfer:
    """One transfer's place in the queue of a `TransferLimit`, and later among those that run."""

    def __init__(self, limit: "TransferLimit", size_bytes: int, *, is_background: bool) -> None:
        self.size_bytes = size_bytes
        self.is_background = is_background
        self.admitted = asyncio.Event()
        self._limit = limit

    def promote(self) -> None:
        """Treat the transfer as a client's from now on, because a client has begun to wait for it."""
        self._limit.promote(self)

    def end(self) -> None:
        """Give up the transfer's place, whether or not it was admitted. This may be called more than once."""
        self._limit.remove(self)


class TransferLimit:
    """The queue of a node's transfers to an origin, or from it, and the adaptive limit on how many of them run.

    Clients' transfers go first, and never wait for those in the background. A background transfer starts only if fewer
    than `limit` transfers of both kinds run, or if no other runs in the background, so that it cannot starve.

    Only bulk transfers need to ask for admission, but every transfer should report its time to `measured`.
    """

    def __init__(self, clock: Clock) -> None:
        self.limit = 1
        self._clock = clock
        self._of_clients: deque[Transfer] = deque()
        self._background: deque[Transfer] = deque()
        self._running: dict[Transfer, None] = {}
        self._best: dict[int, tuple[int, float]] = {}
        """The size and the time of the fastest transfer, for each power of two."""
        self._bytes_per_s = math.inf
        self._moved_s = -math.inf

    @property
    def is_moving(self) -> bool:
        """Whether any transfer has made progress within STALLED_S."""
        return self._clock.monotonic_s() - self._moved_s < STALLED_S

    @property
    def is_sending_bulk(self) -> bool:
        """Whether a large transfer is running, and the link has not stalled. Small ones may then take long too."""
        return self.is_moving and any(each.size_bytes > SMALL_BYTES for each in self._running)

    def expected_s(self, size_bytes: int) -> float:
        """Return how long a transfer would take at the speed of the last large one, or 0 if there has been none."""
        return size_bytes / self._bytes_per_s

    def enqueue(self, size_bytes: int, *, is_background: bool) -> Transfer:
        """Queue a transfer, which may begin once its event `admitted` is set. The caller must `end` it."""
        transfer = Transfer(self, size_bytes, is_background=is_background)
        if not is_background and size_bytes <= SMALL_BYTES:
            transfer.admitted.set()
        else:
            (self._background if is_background else self._of_clients).append(transfer)
            self._admit()
        return transfer

    @asynccontextmanager
    async def admitted(self, size_bytes: int, *, is_background: bool) -> AsyncIterator[None]:
        """Wait until a transfer may begin, and count it as running within the block."""
        transfer = self.enqueue(size_bytes, is_background=is_background)
        try:
            await transfer.admitted.wait()
            yield
        finally:
            transfer.end()

    def promote(self, transfer: Transfer) -> None:
        """Move a waiting background transfer into the queue of clients."""
        if transfer.is_background and transfer in self._background:
            self._background.remove(transfer)
            transfer.is_background = False
            self._of_clients.append(transfer)
            self._admit()

    def remove(self, transfer: Transfer) -> None:
        """Forget a transfer, and admit those that can take its place."""
        queue = self._background if transfer.is_background else self._of_clients
        if transfer in self._running:
            del self._running[transfer]
        elif transfer in queue:
            queue.remove(transfer)
        self._admit()

    def moved(self) -> None:
        """Record that a piece of a body has crossed the link, and report that to `watching_progress`."""
        self._moved_s = self._clock.monotonic_s()
        if on_progress := _PROGRESS.get():
            on_progress()

    def measured(self, size_bytes: int, took_s: float) -> None:
        """Adapt the limit to the time that a whole transfer has taken, from its request to the end of its response."""
        if size_bytes <= 0 or took_s <= 0:
            return
        self._moved_s = self._clock.monotonic_s()
        if size_bytes > SMALL_BYTES:
            self._bytes_per_s = size_bytes / took_s
            if self.limit == len(self._running) == 1:  # The node can do no better, so the link may have become slower.
                self._best.clear()
        best = self._best.setdefault(size_bytes.bit_length(), (size_bytes, took_s))
        if took_s / size_bytes < best[1] / best[0]:
            self._best[size_bytes.bit_length()] = size_bytes, took_s
        ideal_s = min(time_s * max(size_bytes / size, 1) for size, time_s in self._best.values())
        slowdown = (took_s - NOISE_S) / ideal_s
        if slowdown > SHRINK_ABOVE or took_s > LONG_S:
            self.limit = max(self.limit - 1, 1)
        elif slowdown < GROW_BELOW and 2 * len(self._running) >= self.limit:
            self.limit = min(self.limit + 1, LIMIT_MAX)
            self._admit()

    def _admit(self) -> None:
        while self._of_clients and self._count(is_background=False) < self.limit + CLIENTS_EXTRA:
            self._start(self._of_clients.popleft())
        while self._background and self._has_space_for(self._background[0]):
            self._start(self._background.popleft())

    def _has_space_for(self, transfer: Transfer) -> bool:
        in_flight_bytes = sum(each.size_bytes for each in self._running if each.is_background)
        is_small = in_flight_bytes + transfer.size_bytes <= SMALL_BYTES
        return is_small or not in_flight_bytes or len(self._running) < self.limit

    def _count(self, *, is_background: bool) -> int:
        return sum(each.is_background == is_background for each in self._running)

    def _start(self, transfer: Transfer) -> None:
        self._running[transfer] = None
        transfer.admitted.set()
