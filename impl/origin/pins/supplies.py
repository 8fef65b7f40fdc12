"""Runs the fetches and copies of a pin. They outlast their round, so that the link does not idle between rounds."""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from typing import Final, Generic, TypeVar

from impl.base.requester import ARRIVAL
from impl.protocol.key_ranges import KeyRange

POLL_S: Final = 0.05

T = TypeVar("T")


class Turns:
    """A fair semaphore for the lookups and blocks of a bucket's pins. `width` returns its current limit."""

    def __init__(self, width: Callable[[], int]) -> None:
        self.width = width
        self._taken = 0
        self._waiting = deque[asyncio.Future[None]]()

    @property
    def is_contended(self) -> bool:
        """Whether any request waits for a turn."""
        return bool(self._waiting)

    async def __aenter__(self) -> None:
        await self.take()

    async def __aexit__(self, *_: object) -> None:
        self.give_back()

    async def take(self) -> None:
        """Wait for a turn, which the caller must give back."""
        self._waiting.append(turn := asyncio.get_running_loop().create_future())
        self._hand_out()
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self.give_back()
            raise

    def give_back(self) -> None:
        """End a turn."""
        self._taken -= 1
        self._hand_out()

    def _hand_out(self) -> None:
        while self._waiting and self._taken < self.width():
            if not (turn := self._waiting.popleft()).cancelled():
                turn.set_result(None)
                self._taken += 1


class Supplies(Generic[T]):
    """The tasks that supply what the keys of one pin lack, at most one for each key, until their results are taken."""

    def __init__(self, turns: Turns) -> None:
        self.turns = turns
        self._running: dict[str, tuple[asyncio.Task[T], Counter[str]]] = {}
        self._ended: dict[str, asyncio.Task[T]] = {}

    def __contains__(self, key: str) -> bool:
        return key in self._running or key in self._ended

    def has_any(self, keys: KeyRange) -> bool:
        """Return whether a task for one of these keys is running, or has a result to be taken."""
        return any(key in keys for key in (*self._running, *self._ended))

    def promised_bytes(self, without: KeyRange) -> Counter[str]:
        """Return the space that the running tasks still need on each node, leaving out those of some keys."""
        return sum((needed for key, (_, needed) in self._running.items() if key not in without), Counter[str]())

    async def has_room(self, until_s: float, *, is_local: bool) -> bool:
        """Wait until a further task may begin, and return False if that is not so by a time of the event loop.

        A fetch begins only when the earlier ones leave turns unused, so that objects become whole one after another. A
        copy within the cluster does not wait for fetches.
        """
        loop, turns = asyncio.get_running_loop(), self.turns
        while loop.time() < until_s:
            if len(self._running) < turns.width() * (1 + is_local) and (is_local or not self._is_saturated()):
                return True
            tasks = [task for task, _ in self._running.values()]
            await asyncio.wait(tasks, timeout=min(until_s - loop.time(), POLL_S), return_when=asyncio.FIRST_COMPLETED)
        return False

    async def begin(self, key: str, needed_bytes: Counter[str], supply: Callable[[], Awaitable[T]]) -> None:
        """Start the task of a key. The task should lower `needed_bytes` as the nodes get their blocks."""

        async def in_background() -> T:
            ARRIVAL.set(None)  # A request for the pin's status may have started its maintainer.
            return await supply()

        def end(task: asyncio.Task[T]) -> None:
            del self._running[key]
            self._ended[key] = task

        self._running[key] = (task := asyncio.create_task(in_background())), needed_bytes
        task.add_done_callback(end)
        await asyncio.sleep(0)  # The task asks for its turns.

    async def wait(self, until_s: float) -> None:
        """Wait until all tasks have ended, but no longer than until a time of the event loop."""
        if self._running:
            tasks = [task for task, _ in self._running.values()]
            await asyncio.wait(tasks, timeout=max(until_s - asyncio.get_running_loop().time(), 0))

    def take_results(self, keys: KeyRange) -> list[T]:
        """Return the results of the tasks of some keys that have ended, and forget those tasks."""
        return [self._ended.pop(key).result() for key in [key for key in self._ended if key in keys]]

    async def close(self) -> None:
        """Cancel all tasks."""
        tasks = [task for task, _ in self._running.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _is_saturated(self) -> bool:
        return bool(self._running) and self.turns.is_contended
