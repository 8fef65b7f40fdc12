"""Completes what an origin has of the heads that the earliest releases shipped, so that a recovery restores them whole.

Those releases shipped only current objects, with labels that lack most attributes. Such a head counts as shipped, so no
queue shows what its origin lacks. Each replica checks all its heads once, and until then reports no backlog
(backlog.py). A node that begins on empty disks has nothing to check.
"""

import asyncio
from typing import Final

import structlog
from msgspec.structs import replace

from impl.base.background import BackgroundTask, Job
from impl.base.concurrency import each
from impl.base.errors import AmberioError, ChecksumMismatch, ObjectRefused
from impl.base.model import SYSTEM_START, Head
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.origin.exclusive.tiering import Tiering
from impl.origin.remote.bucket import records
from impl.protocol.tiering import UNNAMED, names_write
from impl.protocol.versions import is_flushed
from impl.storage.engine import BACKFILLED

RETRY_S: Final = 10.0

log = structlog.get_logger(__name__)


class Backfill(Job):
    """The one-time job that sends origins the versions and the attributes which an earlier release left out.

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
        context, after, has_more = self._context, None, True
        failures: list[AmberioError] = []

        async def complete(path: str) -> None:
            try:
                await self._queue(path)
            except (ChecksumMismatch, ObjectRefused) as error:  # no later pass would do better
                log.error("a version cannot be queued for its origin", path=path, reason=str(error))
            except AmberioError as error:
                failures[:] = [error]

        while has_more:
            rows = await context.store.queries.scan("", after, context.settings.advanced.scan_page_rows, True)
            heads = ((path, register.head) for path, register in rows.registers if not path.startswith(SYSTEM_START))
            await each(complete, [path for path, head in heads if head and (not is_flushed(head) or _is_bare(head))])
            after, has_more = rows.end, rows.has_more
        if failures:
            raise failures[0]
        await self._records.set_counter(BACKFILLED, 1)

    async def _queue(self, path: str) -> None:
        if (await self._tiering.resolver.route(path)).target is None:
            return
        if (head := await self._reader.head(path)) is not None:
            await self._tiering.queue_versions(path, head)
            if _is_bare(head) and self._context.settings.is_recoverable:
                await self._complete_label(path, head)

    async def _complete_label(self, path: str, head: Head) -> None:
        """Write the record of an object's attributes beside its label. That saves sending the body again."""
        resolver = self._tiering.resolver
        if (tier := await resolver.find(path, head)) and tier.can_hold(path):
            record = replace(records.record_of(path, head), signature=await resolver.site.sign(path, head))
            await tier.origin_bucket.put(tier.label_key(path, f"{head.generation}-{UNNAMED}"), records.encode(record))

    async def _wait(self) -> None:
        if self._records.is_backfilled:
            await asyncio.get_running_loop().create_future()  # forever
        await self._context.clock.sleep(RETRY_S)


def _is_bare(head: Head) -> bool:
    """Return whether a head may be at its origin with a label that lacks most attributes."""
    is_shipped_object = bool(head.origin and head.recent) and not head.deleted and not head.is_imported
    return is_shipped_object and names_write(UNNAMED, head.recent[-1])
