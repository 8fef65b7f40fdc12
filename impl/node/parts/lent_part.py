"""A part kept in memory for one download, until its client is slow and others need the memory."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from impl.budget import TIMEOUT_S, Budget

GOING_ON_S: Final = 60.0
"""How long a download that has begun may wait for memory: it is too late for a 503, it can only be cut off."""


class LentPart:
    """Returns pieces of a part. `fetch` reads and verifies its bytes `span`, again if they were dropped meanwhile.

    `size_bytes` is the memory that this takes, if that is more than the span.
    """

    def __init__(self, room: Budget, span: range, fetch: Callable[[], Awaitable[bytes]], size_bytes: int = 0) -> None:
        self._loan = room.loan(self._drop)
        self._first = span.start
        self._size_bytes = size_bytes or len(span)
        self._fetch = fetch
        self._part: bytes | None = None
        self._reading: asyncio.Task[bytes] | None = None
        self._rests_since_s = 0.0

    async def piece(self, start: int, end: int, wait_s: float) -> bytes:
        """A copy of the bytes [start, end), so that the part can be dropped. Raises Overloaded, or as `fetch`."""
        if self._part is None and self._reading is None:
            await self._loan.take(self._size_bytes, wait_s)
            self._begin()
        part = self._part
        if part is None:
            assert self._reading is not None
            part = await self._reading
        self._rests_since_s = asyncio.get_running_loop().time()
        return part[start - self._first : end - self._first]

    def read_ahead(self) -> None:
        """Start reading the part if there is memory to spare."""
        if self._loan.take_now(self._size_bytes):
            self._begin()

    def close(self) -> None:
        """Drop the part, and release its memory."""
        if self._reading is not None:
            self._reading.cancel()
        self._part = self._reading = None
        self._loan.give_back()

    def _begin(self) -> None:
        self._reading = asyncio.get_running_loop().create_task(self._read())
        self._reading.add_done_callback(lambda reading: reading.cancelled() or reading.exception())

    async def _read(self) -> bytes:
        self._part = part = await self._fetch()
        self._reading = None
        self._rests_since_s = asyncio.get_running_loop().time()
        return part

    def _drop(self) -> bool:
        """Others need the memory: release it, unless the client has read from the part just now."""
        if self._part is None or asyncio.get_running_loop().time() - self._rests_since_s < TIMEOUT_S:
            return False
        self._part = None
        self._loan.give_back()
        return True
