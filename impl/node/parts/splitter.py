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
from impl.base.model import Code, PartRef, Stored
from impl.config.limits import AdvancedSettings
from impl.node.limits import PARTS_IN_FLIGHT_MAX
from impl.storage.parts import sha256

CUT_BYTES_MIN: Final = 64 * 1024
"""The smallest part that is sent early, as each part costs a file and an fsync on every replica. Even with the maximum
number of requests, amounts below this do not fill the memory for uploads, so stalled clients cannot exhaust it."""
SMALL_BYTES: Final = 1024
SMALL_MAX: Final = 256
"""This many small chunks in a row are joined: a body may come byte by byte, and each chunk has 40 bytes of overhead."""

Put = Callable[[str, Sequence[bytes], int], Awaitable[Code | None]]
"""Makes a part durable: digest, chunks, size in bytes. Returns its code, if it is stored as a stripe."""


class _Block:
    """`part_bytes` of a body, in one part or several; hashed only once if it is a single part."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self.known_digest = ""
        """Set if it is a single part, and need not be hashed."""
        self._hasher = hashlib.sha256()
        self._hashed_parts = 0
        self._turn = asyncio.Lock()

    @property
    def digest(self) -> str:
        return self.known_digest or self._hasher.hexdigest()

    async def part_digest(self, chunks: Sequence[bytes]) -> str:
        """The digest of the next part. Must be called in the order of the parts."""
        async with self._turn:
            return self.known_digest or await asyncio.to_thread(self._hash, chunks)

    def _hash(self, chunks: Sequence[bytes]) -> str:
        for chunk in chunks:
            self._hasher.update(chunk)
        self._hashed_parts += 1
        return self.digest if self._hashed_parts == 1 else sha256(chunks)


class PartSplitter:
    """Takes the chunks of one body in order. A body of up to `inline_bytes_max` is kept whole, for the head."""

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
        """The body, if it is small enough for a head."""
        return None if self._sending or self._loan.size_bytes else b"".join(self._chunks)

    async def add(self, chunk: bytes, *, is_last: bool = False) -> None:
        """Add more of the body. Raises Overloaded if there is no memory for it, and any error of an earlier part.

        With `is_last`, the last part is left to `finish` even if it is full.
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
        """Wait until all parts are durable; for a body that is not `whole`. Raises any error of a part.

        `body_digest` is the SHA-256 of all chunks, if the caller has computed it.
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
        """Cancel what is not finished, and release the memory."""
        self._chunks = []
        self._loan.give_back()
        for task in self._sending:
            task.cancel()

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
        """Others need the memory: send what is here, if it is worth a part."""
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
