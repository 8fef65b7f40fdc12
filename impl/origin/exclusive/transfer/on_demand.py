"""Gives the default origin to the heads that an early format shipped on demand, in the mode `none`.

Only the replicas' own records show such a shipment, and these may differ. The conversion therefore leaves the head as
it is (impl/storage/early.py), and this job assigns the origin by a round of consensus.
"""

import asyncio
from typing import Final

from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.origin.exclusive.tiering import Tiering
from impl.storage.early import UNASSIGNED, lacks_origin

RETRY_S: Final = 1.0


class OnDemandHeads(Job):
    """The one-time job that assigns the default origin to each head that has none, but is recorded as shipped.

    The job ends after a pass in which no path has failed. It waits for a start with a default origin.
    """

    def __init__(self, context: NodeContext, tiering: Tiering, reader: Reader) -> None:
        self._context = context
        self._tiering = tiering
        self._reader = reader
        self._is_done = not any(disk.state.number(UNASSIGNED) for disk in context.store.disks.serving)
        if not self._is_done and tiering.resolver.default is not None:
            self.tasks = (BackgroundTask("assigning origins", self.run_pass, self._wait, waits_first=False),)

    async def run_pass(self) -> None:
        """Assign the origin to all such heads on this node, and record on disk that this is done.

        If any path fails, the last AmberioError is raised after all other paths have been tried.
        """
        store, limit = self._context.store, self._context.settings.advanced.scan_page_rows
        after: str | None = ""
        failure = None
        while after is not None:
            page = await store.queries.footprint_page(after, limit)
            for row in (row for row in page.intact if lacks_origin(row.register)):
                try:
                    await self._tiering.assigner.assign(row.path, on_demand=True)
                    if (head := await self._reader.head(row.path)) is not None:
                        await self._tiering.queue_versions(row.path, head)
                except AmberioError as error:
                    failure = error
            after = page.next_after
        if failure is not None:
            raise failure
        await store.records.set_counter(UNASSIGNED, 0)
        self._is_done = True

    async def _wait(self) -> None:
        if self._is_done:
            await asyncio.get_running_loop().create_future()  # forever
        await self._context.clock.sleep(RETRY_S)
