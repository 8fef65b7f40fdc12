"""Read repair: when a read finds a stale replica, that replica is notified and heals the path. The read does not wait.

This runs in the background and is bounded. What exceeds the bounds is dropped, as the next comparison of digests
(healer.py) finds it too. Most stale replies come from replicas that the write has not reached yet. So a replica is
notified a little later, once for all reads in between, and checks before it heals. A replica that did not answer is
notified as well, as it may have missed more; one that cannot be reached compares when it is back.
"""

import asyncio
from collections.abc import Coroutine, Iterator
from typing import Any, Final

from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import Job
from impl.base.errors import AmberioError
from impl.base.model import Ballot
from impl.node.context import NodeContext
from impl.node.interface import HealResult
from impl.node.maintenance.healer import Healer

WAIT_S: Final = 0.2


class ReadRepair(Job):
    """Notifies other nodes that they are behind on a path, and heals a path when this node gets such a notice."""

    def __init__(self, context: NodeContext, healer: Healer, *, is_enabled: bool) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._peers = context.peers
        self._healer = healer
        self._clock = context.clock
        self._timing = context.timing
        self._is_enabled = is_enabled
        self._tasks: dict[tuple[str, str], asyncio.Task[None]] = {}
        self._found = 0
        self._notified = 0
        self._stale = 0
        self._dropped = 0

    def is_behind(self, node: str, path: str, source: str, chosen: Ballot) -> None:
        """Schedule the repair of a stale replica that a read has found, and return at once.

        Nothing happens if read repair is disabled, or if too many repairs are pending.

        Args:
            node: The stale replica, which may be this node.
            source: A replica that has the chosen head.
            chosen: The ballot of the chosen head.
        """
        if not self._is_enabled:
            return
        self._found += 1
        if node == self._node_id:
            self._heal_soon(path, source, chosen, WAIT_S)
        elif self._has_free_space(node, path, self._advanced.read_repairs_max):
            self._begin(node, path, self._notify(node, path, source, chosen))

    def on_report(self, path: str, source: str, chosen: Ballot) -> None:
        """Start to heal a path from the node `source`, after a report that this node lacks the ballot `chosen`."""
        group = self._locate(path)[1].nodes
        if self._is_enabled and source != self._node_id and {source, self._node_id} <= set(group):
            self._heal_soon(path, source, chosen, 0.0)

    def _heal_soon(self, path: str, source: str, chosen: Ballot, wait_s: float) -> None:
        if self._has_free_space(self._node_id, path, self._advanced.read_repairs_max):
            self._stale += 1
            self._begin(self._node_id, path, self._heal(path, source, chosen, wait_s))

    async def close(self) -> None:
        """Cancel the pending repairs. The healer's next comparison finds those paths again."""
        tasks = tuple(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of read repair."""
        yield metrics.READ_REPAIR_FOUND.of(self._found)
        yield metrics.READ_REPAIR_NOTICES.of(self._notified)
        yield metrics.READ_REPAIR_STALE.of(self._stale)
        yield metrics.READ_REPAIR_DROPPED.of(self._dropped)

    def _has_free_space(self, node: str, path: str, most: int) -> bool:
        if (node, path) in self._tasks:
            return False
        is_own = node == self._node_id
        if sum((other == self._node_id) == is_own for other, _ in self._tasks) < most:
            return True
        self._dropped += 1
        return False

    def _begin(self, node: str, path: str, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[node, path] = task
        task.add_done_callback(lambda _: self._tasks.pop((node, path), None))

    async def _notify(self, node: str, path: str, source: str, chosen: Ballot) -> None:
        await self._clock.sleep(WAIT_S)
        try:
            await self._peers.report_behind(node, path, source, chosen, self._timing.step_s)
        except AmberioError:
            return  # the node compares digests when it is back
        self._notified += 1

    async def _heal(self, path: str, source: str, chosen: Ballot, wait_s: float) -> None:
        await self._clock.sleep(wait_s)
        try:
            await self._healer.heal(source, [(path, chosen)], HealResult())
        except AmberioError:
            return  # the next comparison of digests heals it
