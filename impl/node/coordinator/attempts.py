"""A coordinator's bookkeeping: per-path queues, promises kept for the next write, and the wait for a quorum.

Each path has a queue, so that a node makes one attempt at a time and does not compete with itself over ballots.

Once a quorum has responded but disagrees, only the remaining replicas can decide. One of them may hang, so the
coordinator waits only for `Timing.last_s`, minus the time for which the replica has been silent already. A node that
hangs therefore delays the requests of a path once, and not at each attempt.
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
from impl.protocol.proposer import BallotLease


class AttemptQueues:
    """A lock for each path, with a bounded first-in, first-out queue of waiting requests."""

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._waiting: dict[str, deque[asyncio.Future[None]]] = {}
        self.waits = 0

    async def take(self, path: str) -> None:
        """Wait for the lock of a path and acquire it. The caller must release it with `give_back`.

        Raises Overloaded if `advanced.path_queue_max` requests are already waiting.
        """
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
        """Release the lock of a path, so that the next request in its queue can proceed."""
        queue = self._waiting[path]
        while queue:
            turn = queue.popleft()
            if not turn.done():
                turn.set_result(None)
                return
        del self._waiting[path]


class AttemptMetrics(Collector):
    """The Prometheus counters of a coordinator.

    `rounds` counts the rounds of requests to replicas, by message class. `lost` counts the attempts that did not get a
    quorum.
    """

    def __init__(self, queues: AttemptQueues) -> None:
        self.rounds = Counter[type]()
        self.lost = 0
        self._queues = queues

    def collect(self) -> Iterator[Metric]:
        """Yield the counts of quorum rounds, lost attempts, and waits in the queue of a path."""
        yield metrics.QUORUM_ROUNDS.by({(kind.__name__.lower(),): count for kind, count in self.rounds.items()})
        yield metrics.QUORUM_LOST.of(self.lost)
        yield metrics.PATH_WAITS.of(self._queues.waits)


class Leases:
    """A cache of the promises that let this node skip the prepare phase of its next write to a path.

    The cache is bounded in entries and in bytes, and drops the least recently used lease first. Losing a lease costs
    only one round trip. These leases are unrelated to read leases.
    """

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._leases: OrderedDict[str, BallotLease] = OrderedDict()
        self._size_bytes = 0

    def take(self, path: str) -> BallotLease | None:
        """Remove and return the lease of a path, or return None if there is none."""
        lease = self._leases.pop(path, None)
        if lease is not None:
            self._size_bytes -= _size_bytes(lease)
        return lease

    def keep(self, path: str, lease: BallotLease | None) -> None:
        """Store a lease in place of the path's earlier one. Do nothing if `lease` is None."""
        if lease is None:
            return
        self.take(path)
        self._leases[path] = lease
        self._size_bytes += _size_bytes(lease)
        while len(self._leases) > self._advanced.leases_max or self._size_bytes > self._advanced.lease_bytes_max:
            _, dropped = self._leases.popitem(last=False)
            self._size_bytes -= _size_bytes(dropped)


def _size_bytes(lease: BallotLease) -> int:
    head = next(iter(lease.states.values())).head
    return len(head.body) if head is not None and head.body is not None else 0


class QuorumWait:
    """A time-limited wait for the responses of replicas to decide whether a quorum agrees.

    Pass each response to `count`, and await `decided` for the result.
    """

    def __init__(self, peers: Peers, nodes: Iterable[str], quorum: int, last_s: float, responded: int = 0) -> None:
        """Begin to wait for the responses to one request.

        Args:
            nodes: The replicas to which the request is sent.
            quorum: The number of responses after which `last_s` applies.
            last_s: The longest wait for the remaining replicas, once a quorum has responded without a decision.
            responded: The number of replicas that have already responded.
        """
        self._peers = peers
        self._waiting = set(nodes)
        self._quorum = quorum
        self._last_s = last_s
        self._responded = responded
        self._loop = asyncio.get_running_loop()
        self._timers: list[asyncio.TimerHandle] = []
        self._decision: asyncio.Future[bool] = self._loop.create_future()

    def count(self, node: str, *, has_responded: bool, agreed: bool | None) -> None:
        """Record the response or the failure of one node.

        Args:
            has_responded: False if the request to the node failed.
            agreed: Whether a quorum agrees, or None if the responses so far do not decide that.
        """
        self._waiting.discard(node)
        self._responded += has_responded  # a node that is down has not disagreed
        if self._decision.done():
            return
        if agreed is not None:
            self._decision.set_result(agreed)
        elif has_responded and self._responded >= self._quorum:
            self._give_up_after(self._left_s())

    async def decided(self, seconds: float) -> bool:
        """Wait for up to `seconds`, and return whether a quorum agreed. Return False on a timeout.

        The limit is needed because requests to this node's own disk have no timeout, unlike those to other nodes.
        """
        if not self._decision.done():
            self._give_up_after(seconds)
        try:
            return await self._decision
        finally:
            for timer in self._timers:
                timer.cancel()

    def _left_s(self) -> float:
        """Return how many more seconds to wait for the replicas that have not responded."""
        return max((self._last_s - self._peers.silent_s(node) for node in self._waiting), default=0.0)

    def _give_up_after(self, seconds: float) -> None:
        self._timers.append(self._loop.call_later(max(0.0, seconds), self._give_up))

    def _give_up(self) -> None:
        if not self._decision.done():
            self._decision.set_result(False)
