"""An audit of the failure detector, in a cluster of at least three nodes that has become quiescent.

No promise to clients depends on which nodes are believed to be alive, so no other check notices a wrong belief. The
audit checks completeness (a silent node is suspected, then declared down) and accuracy (no other node is): Chandra and
Toueg, Unreliable Failure Detectors for Reliable Distributed Systems, 1996. Its times are stated here, and not imported:
they are what operators can rely on.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from impl.cluster.liveness import Liveness
from tracegen.core.cluster import Cluster, Wire

POLL_S: Final = 0.01
NEWS_S: Final = 0.1
"""The time within which a node's announcement must reach the other nodes."""
RECOVERY_S: Final = 3.0
Phase = tuple[float, tuple[str, ...]]
"""A duration in seconds, and the statuses that other nodes may report for the audited node during that time."""
HEALTHY: Final[Sequence[Phase]] = ((6.0, ("healthy",)),)
SILENT: Final[Sequence[Phase]] = (
    (0.9, ("healthy",)),
    (1.4, ("healthy", "suspect")),
    (1.6, ("suspect",)),
    (1.5, ("suspect", "down")),
    (2.0, ("down",)),
)
DISCONNECTED: Final[Sequence[Phase]] = ((0.4, ("healthy",)), (0.4, ("healthy", "suspect")), (2.0, ("suspect",)))


class DetectorAudit:
    """An audit that drains the first node and breaks its links, and checks the status that other nodes report for it.

    Args:
        views: The failure detector of each node, by node id.
    """

    def __init__(self, cluster: Cluster, views: Mapping[str, Liveness]) -> None:
        self._cluster = cluster
        self._views = views
        self._node, *self._others = cluster.nodes
        self._problems: dict[str, str] = {}

    async def run(self) -> list[str]:
        """Run the audit, and return a message for each of its steps in which a node reported a wrong status."""
        await asyncio.sleep(RECOVERY_S)
        await self._watch("nothing happened to it", HEALTHY)
        for is_draining, status in ((True, "draining"), (False, "healthy")):
            self._views[self._node].draining = is_draining
            await self._watch(f"it became {status}", ((NEWS_S, ("healthy", "draining")), (1.0, (status,))))
        await self._break("one of its links stalled", self._others[:1], lambda wire: wire.stall(), HEALTHY)
        await self._break("one of its links was cut", self._others[:1], lambda wire: wire.cut(), HEALTHY)
        await self._break("all its links stalled", self._others, lambda wire: wire.stall(), SILENT)
        await self._break("all its links were cut", self._others, lambda wire: wire.cut(), DISCONNECTED)
        await self._watch("it had recovered", HEALTHY)
        return list(self._problems.values())

    async def _break(self, what: str, to: Sequence[str], how: Callable[[Wire], None], phases: Sequence[Phase]) -> None:
        wires = [self._cluster.wire(*link) for other in to for link in ((self._node, other), (other, self._node))]
        for wire in wires:
            how(wire)
        await self._watch(what, phases)
        for wire in wires:
            wire.open()
        await asyncio.sleep(RECOVERY_S)

    async def _watch(self, what: str, phases: Sequence[Phase]) -> None:
        allowed_at = [allowed for for_s, allowed in phases for _ in range(round(for_s / POLL_S))]
        for step, allowed in enumerate(allowed_at):
            for observer in self._others:
                for node in self._cluster.nodes:
                    status = self._views[observer].status(node).status
                    if status not in (allowed if node == self._node else ("healthy",)):
                        when = f"audit of {self._node}, {step * POLL_S:.2f} s after {what}"
                        self._problems.setdefault(what, f"{when}: {observer} reports {node} as {status}")
            await asyncio.sleep(POLL_S)
