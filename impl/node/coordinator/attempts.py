"""The bookkeeping of attempts: whose turn it is, the promises held for the next one, and the wait for a quorum.

Each path has a queue, so that a node makes one attempt at a time and does not compete with itself over ballots.

Once a quorum has responded but disagrees, only the remaining replicas can decide. One of them may hang, so they have
`last_s`, less the time for which they have been silent already. A node that hangs therefore delays the requests of a
path once, and not at each attempt.
"""

import asyncio
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Iterator

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.errors import Overloaded
from impl.cluster.peers import Peers
from impl.config.limits import AdvancedSettings
from impl.protocol.proposer import Lease


class AttemptQueues:
    """The queues, one for each path: first come, first served, and bounded."""

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._waiting: dict[str, deque[asyncio.Future[None]]] = {}
        self.waits = 0

    async def take(self, path: str) -> None:
        """Wait in the path's queue; raises Overloaded if it is full. Pair with `give_back`."""
        queue = self._waiting.get(path)
        if queue is None:
            self._waiting[path] = deque()
            return
        if len(queue) >= self._advanced.path_queue_max:
            raise Overloaded(f"{len(queue)} requests are already queued for {path!r}; slow down")
        self.waits += 1
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        queue.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                self.give_back(path)
            raise

    def give_back(self, path: str) -> None:
        """Let the next request in the queue proceed."""
        queue = self._waiting[path]
        while queue:
            turn = queue.popleft()
            if not turn.done():
                turn.set_result(None)
                return
        del self._waiting[path]


class AttemptMetrics(Collector):
    """Counts a coordinator's `rounds`, by the class of their message, and the attempts that it `lost`."""

    def __init__(self, queues: AttemptQueues) -> None:
        self.rounds = Counter[type]()
        self.lost = 0
        self._queues = queues

    def collect(self) -> Iterator[Metric]:
        """The metric families, for Prometheus."""
        yield metrics.QUORUM_ROUNDS.by({(kind.__name__.lower(),): count for kind, count in self.rounds.items()})
        yield metrics.QUORUM_LOST.of(self.lost)
        yield metrics.PATH_WAITS.of(self._queues.waits)


class Leases:
    """This node's fast paths, bounded in number and bytes; the least recently used are dropped.

    Losing one costs a round trip, nothing else.
    """

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._leases: OrderedDict[str, Lease] = OrderedDict()
        self._size_bytes = 0

    def take(self, path: str) -> Lease | None:
        lease = self._leases.pop(path, None)
        if lease is not None:
            self._size_bytes -= _size_bytes(lease)
        return lease

    def keep(self, path: str, lease: Lease | None) -> None:
        if lease is None:
            return
        self.take(path)
        self._leases[path] = lease
        self._size_bytes += _size_bytes(lease)
        while len(self._leases) > self._advanced.leases_max or self._size_bytes > self._advanced.lease_bytes_max:
            _, dropped = self._leases.popitem(last=False)
            self._size_bytes -= _size_bytes(dropped)


def _size_bytes(lease: Lease) -> int:
    head = next(iter(lease.states.values())).head
    return len(head.body) if head is not None and head.body is not None else 0


class QuorumWait:
    """The responses of `nodes` to one request; `decided` waits for the decision: did a quorum agree?"""

    def __init__(self, peers: Peers, nodes: Iterable[str], quorum: int, last_s: float, responded: int = 0) -> None:
        """`responded` is the number of replicas that have answered beforehand."""
        self._peers = peers
        self._waiting = set(nodes)
        self._quorum = quorum
        self._last_s = last_s
        self._responded = responded
        self._loop = asyncio.get_running_loop()
        self._timers: list[asyncio.TimerHandle] = []
        self._decision: asyncio.Future[bool] = self._loop.create_future()

    def count(self, node: str, *, has_responded: bool, agreed: bool | None) -> None:
        """Count a node's response or failure; `agreed` is the decision if this decides it, else None."""
        self._waiting.discard(node)
        self._responded += has_responded  # a node that is down has not disagreed
        if self._decision.done():
            return
        if agreed is not None:
            self._decision.set_result(agreed)
        elif has_responded and self._responded >= self._quorum:
            self._give_up_after(self._left_s())

    async def decided(self, seconds: float) -> bool:
        """Wait for the decision, for up to `seconds`: requests to others time out, but not those to our own disk."""
        if not self._decision.done():
            self._give_up_after(seconds)
        try:
            return await self._decision
        finally:
            for timer in self._timers:
                timer.cancel()

    def _left_s(self) -> float:
        """How long the replicas that could still decide it have left."""
        return max((self._last_s - self._peers.silent_s(node) for node in self._waiting), default=0.0)

    def _give_up_after(self, seconds: float) -> None:
        self._timers.append(self._loop.call_later(max(0.0, seconds), self._give_up))

    def _give_up(self) -> None:
        if not self._decision.done():
            self._decision.set_result(False)
