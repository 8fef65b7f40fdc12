"""Serialises the read-modify-write changes of each path on this node.

Otherwise concurrent conditional writes would make each other fail: of fifty at once, most would run out of attempts,
and clients do not retry a 409. Changes on other nodes can still conflict.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from impl.errors import Overloaded

WAITING_MAX: Final = 256
"""How many changes of one path may be queued or running; further ones get Overloaded."""
WAIT_S: Final = 10.0


class _Queue:
    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.length = 0


class PathQueues:
    """A first-come, first-served queue for each path."""

    def __init__(self) -> None:
        self._queues: dict[str, _Queue] = {}

    @asynccontextmanager
    async def turn(self, path: str) -> AsyncIterator[bool]:
        """Wait for exclusive access to a path on this node. Yields True if others were first. Raises Overloaded."""
        queue = self._queues.setdefault(path, _Queue())
        if queue.length >= WAITING_MAX:
            raise Overloaded(f"{queue.length} changes of {path!r} wait already; slow down")
        has_waited = queue.length > 0
        queue.length += 1
        try:
            try:
                async with asyncio.timeout(WAIT_S):
                    await queue.lock.acquire()
            except TimeoutError:
                raise Overloaded(f"changes of {path!r} take too long; slow down") from None
            try:
                yield has_waited
            finally:
                queue.lock.release()
        finally:
            queue.length -= 1
            if not queue.length:
                del self._queues[path]
