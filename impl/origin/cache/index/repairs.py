"""Asks an origin again, in the background, about keys that a race or a failure has left unknown in the index.

No promise depends on this. But one unknown key makes all lists of its range fail in the next outage.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from contextvars import copy_context
from typing import Final, TypeVar

from impl.base.environment import Random
from impl.base.errors import AmberioError, Overloaded
from impl.origin.cache.calls.transport import CacheCalls

PENDING_MAX: Final = 4096
CONCURRENT_MAX: Final = 8
DELAYS_S: Final = (0.0, 0.0, 0.2, 1.0, 5.0, 25.0, 125.0, 625.0)
"""The mean waits before attempts. They grow, because busy clients or a failing link can spoil one after another."""
FILL_ATTEMPTS_MAX: Final = 4
"""The number of attempts for which a caller of `fill` waits."""

T = TypeVar("T")
Step = Callable[[], Awaitable[object]]


class Repairs:
    """A node's pending repairs. They are kept only in memory, and those beyond PENDING_MAX are dropped."""

    def __init__(self, calls: CacheCalls, random: Random) -> None:
        self._calls = calls
        self._random = random
        self._pending: set[Hashable] = set()
        self._discarded = 0
        self._turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._context = copy_context()  # That of no request, so that a repair goes on after its client has left.

    def start(self, name: Hashable, read_index: Step, ask_origin: Step) -> None:
        """Call `ask_origin` until `read_index` returns a result, unless a repair with this name is pending.

        The repair ends early if the origin refuses the request. It also ends if the index lacks the origin's response
        although none was discarded, because the cache then has no room for the response.
        """
        if name not in self._pending and len(self._pending) < PENDING_MAX:
            self._pending.add(name)
            task = self._context.run(self._calls.spawn, self._repair(read_index, ask_origin))
            task.add_done_callback(lambda _: self._pending.remove(name))

    def note_discarded(self) -> None:
        """Record that a race or a failure has kept a response out of the index. Attempts in progress are repeated."""
        self._discarded += 1

    async def fill(self, read_index: Step, ask_origin: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `ask_origin`, which is repeated if a race has kept its response out of the index.

        Raises Overloaded if that happens in every attempt, and the errors of the two functions.
        """
        for delay_s in DELAYS_S[:FILL_ATTEMPTS_MAX]:
            await self._pause(delay_s)
            discarded, response = self._discarded, await ask_origin()
            if self._discarded == discarded or await read_index():
                return response
        raise Overloaded("concurrent requests keep the origin's response out of the cache; try again")

    async def _repair(self, read_index: Step, ask_origin: Step) -> None:
        for delay_s in DELAYS_S:
            await self._pause(delay_s)
            try:
                async with self._turns:
                    if await read_index():
                        return
                    discarded = self._discarded
                    await ask_origin()
                    if await read_index() or self._discarded == discarded:
                        return
            except AmberioError as error:
                if error.status < 500:
                    return

    async def _pause(self, delay_s: float) -> None:
        # Without jitter, attempts for the same range would spoil each other every time.
        await asyncio.sleep(delay_s and delay_s * (0.5 + self._random.uniform()))
