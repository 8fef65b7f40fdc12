"""When a pass over all stripes is due: after any node has come or gone, after a failure, and once in a while."""

from collections.abc import Awaitable, Callable

from impl.cluster.liveness import Liveness
from impl.environment import Clock
from impl.node.topology import Topology


class Schedule:
    """Passes are at most `every_s` apart. One that leaves work undone is repeated after `again_s`, then twice that."""

    def __init__(self, topology: Topology, liveness: Liveness, clock: Clock, *, every_s: float, again_s: float) -> None:
        self._topology = topology
        self._liveness = liveness
        self._clock = clock
        self._every_s = every_s
        self._again_s = again_s
        self._wait_s = 0.0
        self._ended_s = 0.0
        self._failures = 0
        self._cluster: object = None
        self._passed: object = None

    @property
    def is_behind(self) -> bool:
        """Has a node come or gone since the last finished pass began?"""
        return self._passed != self._now()

    async def run_if_due(self, one_pass: Callable[[], Awaitable[bool]]) -> None:
        """`one_pass` returns False if it has left work that a second try may get done."""
        cluster = self._now()
        if cluster == self._cluster and self._clock.monotonic_s() - self._ended_s < self._wait_s:
            return
        self._failures = 1 + (self._failures if cluster == self._cluster else 0)
        self._cluster = cluster
        try:
            if await one_pass():
                self._failures = 0
            self._passed = cluster
        finally:
            again_s = self._again_s * 2 ** min(self._failures - 1, 20) if self._failures else self._every_s
            self._wait_s, self._ended_s = min(again_s, self._every_s), self._clock.monotonic_s()

    def _now(self) -> object:
        others = [self._liveness.status(node) for node in self._topology.others]
        # the slots of a node that drains, or has a failed disk, fall to others
        ranks = [self._liveness.rank(node) for node in self._topology.nodes]
        return self._topology.epoch, ranks, others
