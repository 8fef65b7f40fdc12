"""Reports to replicas which deletions a write quorum has accepted, so that lists can skip them (Lists.tla).

A deletion that one replica has accepted may not be chosen yet. A list that relied on that replica alone might show a
path as deleted that a later read finds alive. What is chosen stays chosen, so the coordinator of a delete informs the
replicas soon after, in batches (Learn of the spec). Replicas ask each other about deletions that they were not informed
of. Only the speed of lists depends on either.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError
from impl.base.model import Ballot
from impl.node.context import NodeContext

EVERY_S: Final = 1.0
PAUSE_S: Final = 0.01
"""The pause after each page, so that others can use the disk."""
GATHER_S: Final = 0.05
"""The time for which chosen deletions are collected into a batch. Meanwhile, the last replicas accept them."""


class DeletionAgreement(Job):
    """The background job that tells replicas which deletions are on a write quorum, so that lists skip them.

    The job reports the deletions that this node has coordinated, and asks other replicas about the local deletions for
    which no report has arrived.
    """

    def __init__(self, context: NodeContext) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._is_foreign = context.topology.is_foreign
        self._queries = context.store.queries
        self._peers = context.peers
        self._clock = context.clock
        self._timing = context.timing
        self._chosen: list[tuple[str, Ballot]] = []
        self._has_chosen = asyncio.Event()
        self._fence = context.fence
        self.tasks = (
            BackgroundTask("agreement", self.run_pass, every(context.clock, EVERY_S), waits_first=False),
            BackgroundTask("chosen deletions", self.send, self.until_chosen, waits_first=True),
        )

    def chosen(self, path: str, ballot: Ballot) -> None:
        """Note that a write quorum has accepted the path's deletion at this ballot; its replicas will be notified."""
        if len(self._chosen) < self._advanced.hints_max:
            self._chosen.append((path, ballot))
            self._has_chosen.set()

    async def until_chosen(self) -> None:
        """Wait until there are chosen deletions to send, and a moment longer to fill the batch."""
        await self._has_chosen.wait()
        await self._clock.sleep(GATHER_S)

    async def send(self) -> None:
        """Report all queued chosen deletions to their replicas, including this node, and empty the queue.

        Raises DiskFull or InternalError if this node cannot record them.
        """
        chosen, self._chosen = self._chosen, []
        self._has_chosen.clear()
        await self._send(chosen)

    async def _send(self, chosen: Sequence[tuple[str, Ballot]]) -> None:
        by_node: dict[str, list[tuple[str, Ballot]]] = {}
        for path, ballot in chosen:
            for node in self._locate(path)[1].nodes:
                by_node.setdefault(node, []).append((path, ballot))
        own = by_node.pop(self._node_id, [])
        for node, deletions in by_node.items():
            self._peers.report_chosen(node, deletions)
        if own:
            await self._queries.agree_on_deletions(own)

    async def run_pass(self) -> None:
        """Find out which of this node's unconfirmed deletions are on a write quorum, and tell their replicas.

        The paths of which this node is the preferred replica come first, because other nodes may report the rest in the
        meantime. Raises DiskFull or InternalError if this node's disk is full or fails.
        """
        for is_for_all in (False, True):
            after = ""
            while page := await self._queries.fresh_deletions(after, self._advanced.repair_batch):
                after = page[-1][0]
                ours = [row for row in page if is_for_all or self._locate(row[0])[1].preferred == self._node_id]
                agreed = await self._agreed(ours)
                if agreed:
                    await self._send(agreed)
                await self._clock.sleep(PAUSE_S)

    async def _agreed(self, page: Sequence[tuple[str, Ballot]]) -> list[tuple[str, Ballot]]:
        """Return the deletions in `page` that a write quorum has accepted at the same ballot."""
        page = [row for row in page if not self._is_foreign(row[0])]
        epoch = self._fence.epoch
        needed = {path: self._locate(path)[1].write_quorum - 1 for path, _ in page}
        by_node: dict[str, list[tuple[str, Ballot]]] = {}
        for path, ballot in page:
            for node in self._locate(path)[1].nodes:
                if node != self._node_id:
                    by_node.setdefault(node, []).append((path, ballot))
        for having in await asyncio.gather(*(self._having(node, deletions) for node, deletions in by_node.items())):
            for path in having:
                needed[path] -= 1
        if epoch != self._fence.epoch:
            return []  # asked again in the next pass
        return [(path, ballot) for path, ballot in page if needed[path] <= 0]

    async def _having(self, node: str, deletions: list[tuple[str, Ballot]]) -> set[str]:
        """Return the paths whose deletions another replica has also accepted, or none if it does not respond."""
        try:
            lacking = await self._peers.lacking(node, deletions, self._timing.step_s)
        except AmberioError:
            return set()  # asked again in the next pass
        return {path for path, _ in deletions}.difference(lacking)
