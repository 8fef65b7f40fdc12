"""Splits the body of an upload into parts as it arrives, and forwards each part while the rest is received.

A part has `part_bytes`, or fewer if others need the memory that a slow upload holds. The boundaries are not visible
from outside: the ETag is computed from the digests of blocks of `part_bytes` each.
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from impl.base.budget import Budget, Loan
from impl.base.errors import WithoutTracebacks
from impl.base.model import Code, PartRef, Stored
from impl.base.threads import in_thread
from impl.config.limits import AdvancedSettings
from impl.node.limits import PARTS_IN_FLIGHT_MAX
from impl.storage.parts import sha256

CUT_BYTES_MIN: Final = 64 * 1024
"""The smallest part that is sent before it is full, in order to free memory.

Each part costs a file and an fsync on every replica. Stalled clients still cannot exhaust the memory for uploads,
because smaller amounts do not fill it even with the maximum number of requests.
"""
SMALL_BYTES: Final = 1024
SMALL_MAX: Final = 256
"""The number of consecutive small chunks that are joined into one.

A body may arrive byte by byte, and each chunk has 40 bytes of overhead.
"""

Put = Callable[[str, Sequence[bytes], int], Awaitable[Code | None]]
"""A function of (digest, chunks, size in bytes) that makes a part durable.

The result is the erasure code of the part, or None if it was replicated.
"""


class _Block:
    """A section of `part_bytes` of a body, whose digest goes into the ETag.

    A block is stored as one part or as several. A block that is a single part is hashed only once.
    """

    def __init__(self) -> None:
        self.size_bytes = 0
        self.known_digest = ""
        """The digest that the caller has supplied for a block that is a single part, or "" if it must be computed."""
        self._hasher = hashlib.sha256()
        self._hashed_parts = 0
        self._turn = asyncio.Lock()

    @property
    def digest(self) -> str:
        return self.known_digest or self._hasher.hexdigest()

    async def part_digest(self, chunks: Sequence[bytes]) -> str:
        """Add the next part to the block's digest, and return the part's own digest. Call this in order."""
        async with self._turn:
            return self.known_digest or await in_thread(self._hash, chunks)

    def _hash(self, chunks: Sequence[bytes]) -> str:
        for chunk in chunks:
            self._hasher.update(chunk)
        self._hashed_parts += 1
        return self.digest if self._hashed_parts == 1 else sha256(chunks)


class PartSplitter:
    """Cuts one incoming body into parts, and stores each part with `put` while the rest arrives.

    Pass the chunks to `add` in order. A body of up to `inline_bytes_max` is then available as `whole`, and a larger one
    needs a call to `finish`. Always call `close`. Memory is borrowed from `budget`, waiting for up to `wait_s`.
    """

    def __init__(
        self, budget: Budget, wait_s: float, put: Put, inline_bytes_max: int, advanced: AdvancedSettings
    ) -> None:
        self._advanced = advanced
        self.size_bytes = 0
        self._wait_s = wait_s
        self._put = put
        self._inline_bytes_max = inline_bytes_max
        self._loan = budget.loan(self._cut_early)
        self._chunks: list[bytes] = []
        self._chunks_bytes = 0
        self._small = 0
        self._blocks = [_Block()]
        self._sending: list[asyncio.Task[PartRef]] = []
        self._in_flight = 0
        self._failure: BaseException | None = None
        self._landed = asyncio.Event()

    @property
    def whole(self) -> bytes | None:
        """The bytes received so far if they are few enough to be stored inside a head, and otherwise None."""
        return None if self._sending or self._loan.size_bytes else b"".join(self._chunks)

    async def add(self, chunk: bytes, *, is_last: bool = False) -> None:
        """Append a chunk to the body, and start to store each part that becomes full.

        If `is_last` is true, the last part is left to `finish` even if it is full. Raises Overloaded if no memory
        becomes available in time, and the error of any earlier part that could not be stored.
        """
        while chunk:
            fits = self._advanced.part_bytes - self._blocks[-1].size_bytes
            piece, chunk = chunk[:fits], chunk[fits:]
            if self._sending or self.size_bytes + len(piece) > self._inline_bytes_max:
                # the chunks so far may not be accounted for yet, as the body could have been inline
                await self._loan.take(self._chunks_bytes - self._loan.size_bytes + len(piece), self._wait_s)
            self._append(piece)
            if self._blocks[-1].size_bytes == self._advanced.part_bytes and (chunk or not is_last):
                await self._cut()
                self._blocks.append(_Block())
            self._raise_first()

    async def finish(self, body_digest: str = "") -> Stored:
        """Store the last part, wait until all parts are durable, and return them with the body's size and ETag.

        Call this only if `whole` is None. `body_digest` is the hex SHA-256 of the whole body if the caller has computed
        it, and otherwise "". Raises the error of any part that could not be stored.
        """
        if not self._sending:
            self._blocks[0].known_digest = body_digest
        if self._chunks:
            await self._cut()
        refs = tuple([await task for task in self._sending])
        digests = [block.digest for block in self._blocks if block.size_bytes]
        whole = hashlib.sha256("".join(digests).encode()).hexdigest()[:32]
        return Stored(None, refs, self.size_bytes, f"{whole}-{len(digests)}")

    def close(self) -> None:
        """Cancel the storing of unfinished parts, and release the body's memory."""
        self._chunks = []
        self._loan.give_back()
        for task in self._sending:
            task.cancel()
        self._sending = []  # A task that is cancelled before it has begun keeps its chunks, and refers to this object.

    def _append(self, piece: bytes) -> None:
        self.size_bytes += len(piece)
        self._blocks[-1].size_bytes += len(piece)
        self._chunks_bytes += len(piece)
        self._chunks.append(piece)
        self._small = self._small + 1 if len(piece) < SMALL_BYTES else 0
        if self._small == SMALL_MAX:
            self._chunks[-SMALL_MAX:] = [b"".join(self._chunks[-SMALL_MAX:])]
            self._small = 0

    async def _cut(self) -> None:
        while self._in_flight >= PARTS_IN_FLIGHT_MAX:
            self._landed.clear()
            await self._landed.wait()
        if self._chunks:  # else they were sent early in the meantime
            self._send()

    def _cut_early(self) -> bool:
        """Send the buffered bytes as a short part to free memory for other uploads, and return whether it was sent."""
        least_bytes = min(CUT_BYTES_MIN, self._advanced.piece_bytes)
        if self._chunks_bytes < least_bytes or self._in_flight >= PARTS_IN_FLIGHT_MAX:
            return False
        self._send()
        return True

    def _send(self) -> None:
        chunks, size_bytes, loan = self._chunks, self._chunks_bytes, self._loan.hand_over()
        self._chunks, self._chunks_bytes, self._small = [], 0, 0
        self._in_flight += 1
        task = asyncio.get_running_loop().create_task(self._store(self._blocks[-1], chunks, size_bytes))
        task.add_done_callback(partial(self._is_stored, loan))
        self._sending.append(task)

    async def _store(self, block: _Block, chunks: Sequence[bytes], size_bytes: int) -> PartRef:
        with WithoutTracebacks():
            digest = await block.part_digest(chunks)
            return PartRef(digest, size_bytes, await self._put(digest, chunks, size_bytes))

    def _is_stored(self, loan: Loan, task: asyncio.Task[PartRef]) -> None:
        if not task.cancelled():
            self._failure = self._failure or task.exception()
        self._in_flight -= 1
        loan.give_back()
        self._landed.set()

    def _raise_first(self) -> None:
        if self._failure is not None:
            raise self._failure
