"""Sends a part to its replicas; done once a write quorum has it, whatever becomes of the others.

A replica that hangs or lags may have up to BEHIND_BYTES_MAX in flight; what exceeds that is not sent to it. It gets the
part when it has to accept a head that refers to it (`naming.py`), or when it heals.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from impl.errors import AmberioError, DiskFull, NoQuorum, PeerError
from impl.model import ReplicaSet
from impl.node.limits import BEHIND_BYTES_MAX

Send = Callable[[str, int, str, Sequence[bytes]], Awaitable[None]]
"""Stores a part on a replica: node, slot, digest, chunks. Raises AmberioError."""


class _Lane:
    """The parts in flight to one replica."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    async def enter(self, size_bytes: int) -> None:
        """Wait until there is room for this many bytes."""
        if not self._waiting and self._fits(size_bytes):
            self.size_bytes += size_bytes
            return
        entered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((size_bytes, entered))
        try:
            await entered
        except asyncio.CancelledError:
            if entered.done() and not entered.cancelled():
                self.leave(size_bytes)
            raise

    def leave(self, size_bytes: int) -> None:
        self.size_bytes -= size_bytes
        while self._waiting and (self._waiting[0][1].done() or self._fits(self._waiting[0][0])):
            next_bytes, entered = self._waiting.popleft()
            if not entered.done():
                self.size_bytes += next_bytes
                entered.set_result(None)

    def _fits(self, size_bytes: int) -> bool:
        return not self.size_bytes or self.size_bytes + size_bytes <= BEHIND_BYTES_MAX


class Spreading:
    """Stores parts on replicas. `wait_s` is how long a part may wait for room."""

    def __init__(self, send: Send, wait_s: float) -> None:
        self._send = send
        self._wait_s = wait_s
        self._lanes: dict[str, _Lane] = {}
        self._sending: dict[asyncio.Task[AmberioError | None], None] = {}  # the event loop holds only weak references

    @property
    def in_flight_bytes(self) -> int:
        """The size of the parts that are being sent to replicas."""
        return sum(lane.size_bytes for lane in self._lanes.values())

    async def put(self, slot: int, group: ReplicaSet, digest: str, chunks: Sequence[bytes], size_bytes: int) -> None:
        """Return once a write quorum has fsynced the part. Raises DiskFull, NoQuorum."""
        under_way: set[str] = set()
        sending = {
            self._begin(self._put_at(node, slot, digest, chunks, size_bytes, under_way)): node for node in group.nodes
        }
        try:
            for side in group.sides or (group,):
                await self._quorum(side, [task for task, node in sending.items() if node in side.nodes])
        finally:
            for task, node in sending.items():
                if node not in under_way:
                    task.cancel()

    def _begin(self, sending: Coroutine[Any, Any, AmberioError | None]) -> asyncio.Task[AmberioError | None]:
        task = asyncio.create_task(sending)
        self._sending[task] = None
        task.add_done_callback(self._sending.pop)
        return task

    async def _quorum(self, group: ReplicaSet, sending: Sequence[asyncio.Task[AmberioError | None]]) -> None:
        needed = group.write_quorum
        failures: list[AmberioError] = []
        for next_done in asyncio.as_completed(sending):
            failure = await next_done
            if failure is not None:
                failures.append(failure)
            else:
                needed -= 1
            if not needed:
                return
        full = next((failure for failure in failures if isinstance(failure, DiskFull)), None)
        raise full or NoQuorum(
            f"a part was stored on {len(sending) - len(failures)} of the replicas {', '.join(group.nodes)}, "
            f"{group.write_quorum} are needed; nothing was written: {failures[0]}"
        )

    async def _put_at(
        self, node: str, slot: int, digest: str, chunks: Sequence[bytes], size_bytes: int, under_way: set[str]
    ) -> AmberioError | None:
        """Returns the error, if any. Once a part is being sent it must not be cancelled: that would close the link."""
        lane = self._lanes.setdefault(node, _Lane())
        try:
            async with asyncio.timeout(self._wait_s):
                await lane.enter(size_bytes)
        except TimeoutError:
            return PeerError(f"{node} has not taken the parts before this one in {self._wait_s:g} s")
        under_way.add(node)
        try:
            await self._send(node, slot, digest, chunks)
        except AmberioError as error:
            return error
        finally:
            lane.leave(size_bytes)
        return None
