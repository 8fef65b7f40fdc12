"""Sends a part to its replicas, and returns once a write quorum has it, without waiting for the others.

A replica that hangs or lags may have up to `replica_lag_bytes_max` in flight, and further parts are not sent to it.
That replica fetches such a part when it has to accept a head that refers to the part (`part_pinning.py`), or when it
heals.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from impl.base.errors import AmberioError, DiskFull, NoQuorum, PeerError
from impl.base.model import ReplicaSet
from impl.config.limits import AdvancedSettings

Send = Callable[[str, int, str, Sequence[bytes]], Awaitable[None]]
"""A function of (node, slot, digest, chunks) that stores a part on one replica, or raises AmberioError."""
Sending = tuple[str, int, Callable[[], Awaitable[None]]]
"""A transfer: the destination node, the size in bytes, and the function that sends those bytes."""


class _Lane:
    """A first-in, first-out limit on the bytes of parts that are in flight to one node."""

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self.size_bytes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    async def enter(self, size_bytes: int, wait_s: float) -> None:
        """Wait until this many more bytes may be sent. Raises TimeoutError after `wait_s`."""
        if not self._waiting and self._fits(size_bytes):
            self.size_bytes += size_bytes
            return
        entered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((size_bytes, entered))
        try:
            async with asyncio.timeout(wait_s):
                await entered
        except (asyncio.CancelledError, TimeoutError):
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
        return not self.size_bytes or self.size_bytes + size_bytes <= self._advanced.replica_lag_bytes_max


class Lanes:
    """Runs transfers of parts and shards, and limits the bytes that are in flight to each node.

    A transfer that has waited for its turn for `wait_s` fails with PeerError.
    """

    def __init__(self, wait_s: float, advanced: AdvancedSettings) -> None:
        self._wait_s = wait_s
        self._lanes = defaultdict[str, _Lane](partial(_Lane, advanced))
        self._sending: dict[asyncio.Task[AmberioError | None], None] = {}  # the event loop holds only weak references

    @property
    def in_flight_bytes(self) -> int:
        """The total size of the transfers that are in progress to all nodes."""
        return sum(lane.size_bytes for lane in self._lanes.values())

    @contextmanager
    def sending(self, sends: Sequence[Sending]) -> Iterator[list[asyncio.Task[AmberioError | None]]]:
        """Return a context that starts the transfers, and yields their tasks in the same order.

        Each task returns None on success, or its AmberioError. On exit, transfers that still wait for their turn are
        cancelled, and those under way continue.
        """
        under_way: set[int] = set()
        tasks = [asyncio.create_task(self._send(*each, partial(under_way.add, at))) for at, each in enumerate(sends)]
        for task in tasks:
            self._sending[task] = None
            task.add_done_callback(self._sending.pop)
        try:
            yield tasks
        finally:
            for at, task in enumerate(tasks):
                if at not in under_way:
                    task.cancel()

    async def _send(
        self, node: str, size_bytes: int, send: Callable[[], Awaitable[None]], on_begun: Callable[[], None]
    ) -> AmberioError | None:
        """Wait for a turn to send to a node, run the transfer, and return its error or None.

        After `on_begun` is called, the task must not be cancelled, because that would close the link.
        """
        lane = self._lanes[node]
        try:
            await lane.enter(size_bytes, self._wait_s)
        except TimeoutError:
            return PeerError(f"{node} has not taken the parts before this one in {self._wait_s:g} s")
        on_begun()
        try:
            await send()
        except AmberioError as error:
            return error
        finally:
            lane.leave(size_bytes)
        return None


class PartReplicator(Lanes):
    """Sends a part to all replicas of its slot, and waits for a write quorum to store it."""

    def __init__(self, send: Send, wait_s: float, advanced: AdvancedSettings) -> None:
        super().__init__(wait_s, advanced)
        self._put_at = send

    async def put(
        self,
        slot: int,
        group: ReplicaSet,
        digest: str,
        chunks: Sequence[bytes],
        size_bytes: int,
        send: Send | None = None,
    ) -> None:
        """Send a part to all nodes of `group`, and return once a write quorum has fsynced it.

        While the slot moves, both replica sets need a quorum. `send`, if given, replaces the function that was passed
        to the constructor.

        Raises:
            DiskFull: Too few replicas stored the part, and at least one lacked space.
            NoQuorum: Too few replicas stored the part, for any other reason.
        """
        sends = [(node, size_bytes, partial(send or self._put_at, node, slot, digest, chunks)) for node in group.nodes]
        with self.sending(sends) as tasks:
            sending = dict(zip(tasks, group.nodes, strict=True))
            for side in group.sides or (group,):
                await self._quorum(side, [task for task, node in sending.items() if node in side.nodes])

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
