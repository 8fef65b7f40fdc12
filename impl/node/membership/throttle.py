"""Keeps copying and verifying below the rate that operators have set, and yields to client requests.

Work comes in short batches, one at a time. After each, the worker pauses: not at all in an idle cluster, and for longer
the busier the busiest node is with requests. It never stops, as missing copies are a risk, too.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final

from impl.base.environment import Clock
from impl.cluster.endpoint import Epochs

BURST_S: Final = 0.05
POLL_S: Final = 0.5
SHARE_MIN: Final = 0.15
"""The minimum share of time that a worker gets, even under full client load."""
PAUSE_S_MAX: Final = 0.5
"""The longest pause after a batch. A long batch has mostly waited for a node or a disk, and used few resources."""


class Throttle:
    """Limits the rate at which a node copies and verifies data, and slows that work while clients are busy.

    The rate comes from the membership, and a new rate applies immediately. `ask_load` must return the load of the
    busiest node, from 0 to 1.
    """

    def __init__(self, epochs: Epochs, clock: Clock, ask_load: Callable[[], Awaitable[float]]) -> None:
        self._epochs = epochs
        self._clock = clock
        self._ask_load = ask_load
        self._debt_bytes = 0.0
        self._paid_s = clock.monotonic_s()
        self._load = 0.0
        self._ask_at_s = self._paid_s
        self._asking: asyncio.Task[None] | None = None

    async def spend(self, size_bytes: int) -> None:
        """Account for bytes that were moved, and wait until the rate allows more."""
        self._debt_bytes += size_bytes
        while (wait_s := self._debt_s()) > BURST_S:
            await self._clock.sleep(min(wait_s, POLL_S))

    @asynccontextmanager
    async def batch(self) -> AsyncIterator[None]:
        """Return a context for one batch of work, which sleeps on exit for longer the busier the cluster is.

        Call `spend` outside the context, or its wait counts as work.
        """
        began_s = self._clock.monotonic_s()
        if began_s >= self._ask_at_s and (self._asking is None or self._asking.done()):
            self._ask_at_s = began_s + POLL_S
            self._asking = asyncio.get_running_loop().create_task(self._ask())  # a slow node must not hold up the work
        yield
        if self._load:
            share = max(SHARE_MIN, 1 - self._load)
            await self._clock.sleep(min(PAUSE_S_MAX, (self._clock.monotonic_s() - began_s) * (1 / share - 1)))

    def close(self) -> None:
        """Cancel the background query for the cluster's load, if one is running."""
        if self._asking is not None:
            self._asking.cancel()

    async def _ask(self) -> None:
        self._load = await self._ask_load()

    def _debt_s(self) -> float:
        now_s, bytes_per_s = self._clock.monotonic_s(), self._epochs.current.pace.bytes_per_s
        self._debt_bytes = max(0.0, self._debt_bytes - (now_s - self._paid_s) * bytes_per_s)
        self._paid_s = now_s
        return self._debt_bytes / bytes_per_s
