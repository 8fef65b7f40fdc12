"""Queues the versions of heads that were shipped by a release whose origins got only current objects.

Such a head counts as shipped, so no queue shows what its origin lacks. Each replica checks all its heads once, and
until then reports no backlog (backlog.py). A node that begins on empty disks has nothing to check.
"""

import asyncio
from typing import Final

import structlog

from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, ChecksumMismatch
from impl.base.model import SYSTEM_START
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.origin.exclusive.tiering import Tiering
from impl.protocol.versions import is_flushed
from impl.storage.engine import BACKFILLED

RETRY_S: Final = 10.0

log = structlog.get_logger(__name__)


class Backfill(Job):
    """The one-time job that queues for shipping the versions which an earlier release did not send to origins.

    The job ends after a pass in which no path has failed.
    """

    def __init__(self, context: NodeContext, tiering: Tiering, reader: Reader) -> None:
        self._context = context
        self._records = context.store.records
        self._tiering = tiering
        self._reader = reader
        if not self._records.is_backfilled:
            self.tasks = (BackgroundTask("queuing earlier versions", self.run_pass, self._wait, waits_first=False),)

    async def run_pass(self) -> None:
        """Queue the versions of all heads on this node, and record on disk that the backfill is done.

        If any path fails, the last such AmberioError is raised after all other paths have been tried, and nothing is
        recorded.
        """
        context, after, has_more, failure = self._context, None, True, None
        while has_more:
            rows = await context.store.queries.scan("", after, context.settings.advanced.scan_page_rows, True)
            for path, register in rows.registers:
                if register.head is None or is_flushed(register.head) or path.startswith(SYSTEM_START):
                    continue
                try:
                    await self._queue(path)
                except ChecksumMismatch as error:  # no later pass would do better
                    log.error("a version cannot be queued for its origin", path=path, reason=str(error))
                except AmberioError as error:
                    failure = error
            after, has_more = rows.end, rows.has_more
        if failure is not None:
            raise failure
        await self._records.set_counter(BACKFILLED, 1)

    async def _queue(self, path: str) -> None:
        if (await self._tiering.resolver.route(path)).target is None:
            return
        if (head := await self._reader.head(path)) is not None:
            await self._tiering.queue_versions(path, head)

    async def _wait(self) -> None:
        if self._records.is_backfilled:
            await asyncio.get_running_loop().create_future()  # forever
        await self._context.clock.sleep(RETRY_S)
