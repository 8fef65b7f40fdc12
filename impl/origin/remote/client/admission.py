"""Decides how many transfers a node runs at once in one direction of the link to an origin.

Transfers that share a link slow each other down. Too few leave a fast or distant link idle. Too many make each of them
miss its deadline, and make a client's request wait behind all of them. So a *window* limits the total size of the
running transfers, and follows their *slowdown*: a transfer's time, divided by the best time that was seen for its size.
While the link has room, that ratio stays near 1, and the window grows. Once the link is full, it rises with each
further transfer, also with those of other nodes, and the window shrinks. TCP Vegas treats packets in the same way.

Each transfer takes as much of a full link as a client's request gets. Scaled down to the size of a small request, a
transfer's delay shows how much the client would be delayed, and the window keeps that below one round trip. On a slow
link this leaves room for a single transfer. The window then stays *closed*, and the site's nodes take turns to run one
(`impl/origin/cache/turns.py`). It opens there only if the round trips between transfers would waste the link.
"""

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Final

from impl.base.environment import Clock

LIMIT_MAX: Final = 48
"""The number of transfers that a window admits at most, however small they are."""
GROW_BELOW: Final = 1.7
SHRINK_ABOVE: Final = 2.2
"""A transfer whose slowdown is below GROW_BELOW may widen the window, and one above SHRINK_ABOVE narrows it."""
UNUSED_BELOW: Final = 1.15
"""The slowdown below which a part of the link may be unused."""
NOISE_S: Final = 0.03
"""The time by which a transfer may be late without counting as slowed down, because an origin's own delay varies."""
CLIENT_BYTES: Final = 64 * 1024
"""The size of a client's request that the background should not make take more than twice as long."""
LONG_S: Final = 30.0
"""The time of a transfer beyond which the window shrinks in any case, so that all of them meet their deadlines."""
SMALL_BYTES: Final = 256 * 1024
"""The size up to which a client's transfer never waits."""
WINDOW_BYTES_MIN: Final = 64 * 1024
"""The size of a closed window."""
GAP_S: Final = 0.005
"""The time between two transfers for which a node leaves the link idle, in addition to the round trip."""
GAP_SHARE: Final = 1 / 16
"""The part of a transfer's time that the gap after it may take, before a second transfer has to fill that gap."""
TRIAL_FIRST_S: Final = 120.0
TRIAL_MOST_S: Final = 1800.0
"""The first and the longest interval at which a closed window opens on trial. Each interval is twice the last.

One transfer cannot fill a link that loses packets, and only a second one can show that.
"""
BEST_KEPT_S: Final = 600.0
"""The age at which the best times may be forgotten. Sooner, nodes would take each other's load for a slower link."""
CLIENTS_EXTRA: Final = 3
"""The number of transfers that clients may run beside the first on any link, so that none stops all others."""
STALLED_S: Final = 10.0
IDLE_S: Final = 5.0
"""The time without any progress after which background transfers lose their place in the window, though they go on."""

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
        self.ended = asyncio.Event()
        self._limit = limit

    async def wait(self) -> None:
        """Wait until the transfer is admitted."""
        while not self.admitted.is_set():
            try:
                async with asyncio.timeout(IDLE_S):
                    await self.admitted.wait()
            except TimeoutError:
                self._limit.pass_stalled()

    def promote(self) -> None:
        """Treat the transfer as a client's from now on, because a client has begun to wait for it."""
        self._limit.promote(self)

    def end(self) -> None:
        """Give up the transfer's place, whether or not it was admitted. This may be called more than once."""
        self.ended.set()
        self._limit.remove(self)


class TransferLimit:
    """The queue of a node's transfers to an origin, or from it, and the adaptive limit on how many of them run.

    Clients' transfers go first, and never wait for those in the background. They wait for each other only if LIMIT_MAX
    of them run, or if `has_deadlines` is true and they would take too long together. A background transfer starts only
    if the window has room for it beside those of both kinds, or if no other runs in the background and it is this
    node's turn.

    Only bulk transfers need to ask for admission, but every transfer should report its time to `measured`.

    Attributes:
        ask_for_turn: A function that is called whenever `needs_turn` is true, and that must lead to a call of
            `use_turn`. The default makes that call at once.
        round_trip_s: The shortest time that the origin has taken to respond, or 0 if that is not known.
    """

    def __init__(self, clock: Clock, *, has_deadlines: bool = True) -> None:
        self.ask_for_turn: Callable[[], object] = self.use_turn
        self.round_trip_s = 0.0
        self._trial_at_s: float | None = None
        self._trial_every_s = TRIAL_FIRST_S
        self._has_deadlines = has_deadlines
        self._window_bytes = WINDOW_BYTES_MIN
        self._usual_bytes = float(SMALL_BYTES)
        """A moving average of the sizes of the admitted transfers."""
        self._clock = clock
        self._of_clients: deque[Transfer] = deque()
        self._background: deque[Transfer] = deque()
        self._running: dict[Transfer, None] = {}
        self._best: dict[int, tuple[int, float]] = {}
        """The size and the time of the fastest transfer, for each power of two."""
        self._seen_alone: set[int] = set()
        """The keys of `_best` for which a transfer has run alone. Any other best time may be that of a crowded link."""
        self._best_since_s = self._moved_s = self._bulk_moved_s = self._crowded_s = self._started_s = -math.inf
        self._bytes_per_s = math.inf

    @property
    def limit(self) -> int:
        """About how many transfers of the recent sizes fit in the window."""
        return min(max(round(self._window_bytes / self._usual_bytes), 1), LIMIT_MAX)

    @property
    def is_moving(self) -> bool:
        """Whether any transfer has made progress within STALLED_S."""
        return self._clock.monotonic_s() - self._moved_s < STALLED_S

    @property
    def is_sending_bulk(self) -> bool:
        """Whether a large transfer is running, and the link has not stalled. Small ones may then take long too."""
        return self.is_moving and any(each.size_bytes > SMALL_BYTES for each in self._running)

    @property
    def is_idle(self) -> bool:
        """Whether no transfer has begun within IDLE_S, and no body that is too large for a closed window has moved."""
        return self._clock.monotonic_s() - max(self._bulk_moved_s, self._started_s) >= IDLE_S

    @property
    def needs_turn(self) -> bool:
        """Whether background transfers are waiting, and none is running."""
        return bool(self._background) and not any(each.is_background for each in self._running)

    def use_turn(self) -> Transfer | None:
        """Start the next background transfer whatever the window is, and return it, if `needs_turn` is still true."""
        if not self.needs_turn:
            return None
        self._start(transfer := self._background.popleft())
        return transfer

    def expected_s(self, size_bytes: int) -> float:
        """Return how long a transfer would take at the speed of the last large one, or 0 if there has been none."""
        return size_bytes / self._bytes_per_s

    def enqueue(self, size_bytes: int, *, is_background: bool) -> Transfer:
        """Queue a transfer, which may begin once its `wait` has returned. The caller must `end` it."""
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
            await transfer.wait()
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
            if self._is_crowded:
                self._crowded_s = self._clock.monotonic_s()
            del self._running[transfer]
        elif transfer in queue:
            queue.remove(transfer)
        self._admit()

    def pass_stalled(self) -> None:
        """Admit further transfers if the link is idle, because those that run get no response."""
        if self.is_idle:
            self._running = {each: None for each in self._running if not each.is_background}
            self._admit()

    def waited(self) -> None:
        """Record that another node is making progress in its turn, so that the link has not stalled."""
        self._moved_s = self._clock.monotonic_s()

    def moved(self, body_bytes: float = math.inf) -> None:
        """Record that a piece of a body of this size has crossed the link, and report that to `watching_progress`."""
        self._moved_s = self._clock.monotonic_s()
        if body_bytes > WINDOW_BYTES_MIN:  # Clients' small requests must not hide a transfer that hangs.
            self._bulk_moved_s = self._moved_s
        if on_progress := _PROGRESS.get():
            on_progress()

    def responded(self, took_s: float) -> None:
        """Record the time that the origin has taken to begin its response to a read."""
        self.round_trip_s = min(self.round_trip_s or took_s, took_s)

    def measured(self, size_bytes: int, took_s: float) -> None:
        """Adapt the limit to the time that a whole transfer has taken, from its request to the end of its response."""
        if size_bytes <= 0 or took_s <= 0:
            return
        self._moved_s = now_s = self._clock.monotonic_s()
        if size_bytes > SMALL_BYTES:
            self._bytes_per_s = size_bytes / took_s
        if not self._best:
            self._best_since_s = now_s
        elif self._window_bytes == WINDOW_BYTES_MIN and now_s - self._best_since_s > BEST_KEPT_S:
            self._best, self._best_since_s = {}, now_s  # The node can do no better, so the link may be slower now.
            self._seen_alone.clear()
            self.round_trip_s = 0.0
        if not self._is_crowded and now_s - took_s >= self._crowded_s - NOISE_S:
            self._seen_alone.update(size_bytes.bit_length() + step for step in (-1, 0, 1))
        best = self._best.setdefault(size_bytes.bit_length(), (size_bytes, took_s))
        if took_s / size_bytes < best[1] / best[0]:
            self._best[size_bytes.bit_length()] = size_bytes, took_s
        ideal_s = min(time_s * max(size_bytes / size, 1) for size, time_s in self._best.values())
        self._adapt(size_bytes, took_s, ideal_s)

    def _adapt(self, size_bytes: int, took_s: float, ideal_s: float) -> None:
        net_s = took_s - max(NOISE_S, self.round_trip_s / 4)
        slowdown, gap_s = net_s / ideal_s, self.round_trip_s + GAP_S
        client_s = net_s * min(CLIENT_BYTES / size_bytes, 1)  # for a small request at the rate of this transfer
        is_full = slowdown > UNUSED_BELOW
        if slowdown > SHRINK_ABOVE or took_s > LONG_S or (is_full and client_s > 2 * gap_s):
            self._window_bytes = max(self._window_bytes - size_bytes // 2, WINDOW_BYTES_MIN)
            return
        # A small transfer says nothing about the room for large ones, nor does a window that is not used.
        is_typical = size_bytes > SMALL_BYTES or (self._background and 2 * size_bytes > self._background[0].size_bytes)
        if not (is_typical and slowdown < GROW_BELOW and size_bytes.bit_length() in self._seen_alone):
            return
        if client_s < gap_s or (not is_full and (gap_s > took_s * GAP_SHARE or self._takes_trial(size_bytes))):
            wider_bytes = min(self._window_bytes + size_bytes, 2 * _size_of(self._running))
            self._window_bytes = max(self._window_bytes, wider_bytes)
            self._admit()

    def _takes_trial(self, size_bytes: int) -> bool:
        """Return whether to widen the window on trial. If a trial begins, the next one is scheduled."""
        if self._window_bytes > max(size_bytes, WINDOW_BYTES_MIN):
            return True  # A trial goes on until a transfer is slowed down.
        now_s = self._clock.monotonic_s()
        is_due = self._trial_at_s is not None and now_s >= self._trial_at_s
        if is_due or self._trial_at_s is None:
            self._trial_at_s = now_s + self._trial_every_s
            self._trial_every_s = min(2 * self._trial_every_s, TRIAL_MOST_S)
        return is_due

    @property
    def _is_crowded(self) -> bool:
        return len(self._running) > 1 and _size_of(self._running) > WINDOW_BYTES_MIN

    def _admit(self) -> None:
        while self._of_clients and self._admits_client(self._of_clients[0]):
            self._start(self._of_clients.popleft())
        while self._background and self._has_room(self._background[0]):
            self._start(self._background.popleft())
        if self.needs_turn:
            self.ask_for_turn()

    def _admits_client(self, transfer: Transfer) -> bool:
        others = [each for each in self._running if not each.is_background]
        ends_in_time = len(others) <= CLIENTS_EXTRA or 0 < self.expected_s(_size_of([*others, transfer])) <= 2 * LONG_S
        return len(others) < LIMIT_MAX and (ends_in_time or not self._has_deadlines)  # Each holds its bytes in memory.

    def _has_room(self, transfer: Transfer) -> bool:
        return _size_of([*self._running, transfer]) <= self._window_bytes and len(self._running) < LIMIT_MAX

    def _start(self, transfer: Transfer) -> None:
        self._running[transfer] = None
        self._started_s = self._clock.monotonic_s()
        self._usual_bytes += (max(transfer.size_bytes, 1) - self._usual_bytes) / 4
        transfer.admitted.set()


def _size_of(transfers: Collection[Transfer]) -> int:
    return sum(each.size_bytes for each in transfers)
