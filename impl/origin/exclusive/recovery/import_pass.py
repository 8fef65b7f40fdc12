"""The background pass that imports all version records from the origins of a recovered site.

The pass is needed because no list of objects shows a key behind a delete marker. Its progress is in a register, so any
node can continue it, and it does no harm if two do. Passes are repeated until no record fails.
"""

import asyncio
from collections.abc import Iterator
from typing import Final

import msgspec
import structlog

from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError, OriginCorrupted, OriginRefused
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.origin.exclusive.reading.importer import IMPORTED_START, ImportProgress
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import records
from impl.protocol.operations import Condition, Put

EVERY_S: Final = 1.0
RETRY_S: Final = 60.0
"""The wait before a pass is repeated because a record has failed."""

log = structlog.get_logger(__name__)


class ImportPass(Job):
    """The job that imports all version records from the origins of a recovered site, a page of each in turn.

    A node handles an origin if it is the first live replica of the register with that origin's progress.
    """

    def __init__(self, context: NodeContext, resolver: Resolver, lookup: Lookup, coordinator: Coordinator) -> None:
        self._context = context
        self._resolver = resolver
        self._lookup = lookup
        self._coordinator = coordinator
        self._failed: dict[str, tuple[float, str]] = {}
        task = BackgroundTask("importing versions", self.run_pass, every(context.clock, EVERY_S), waits_first=False)
        self.tasks = (task,) if context.settings.site.epoch else ()

    def problems(self) -> Iterator[str]:
        """Return a health message for each origin whose import cannot finish because a record has failed."""
        return (f"a version cannot be imported: {failure}" for _, failure in self._failed.values())

    async def run_pass(self) -> None:
        """Import pages of version records until none of this node's origins has another. Errors are only logged."""
        await self._resolver.site.may_take.wait()  # until the buckets are back, paths have the wrong origins
        has_more = True
        while has_more:
            has_more = False
            for tier in filter(self._is_due, self._resolver.tiers()):
                try:
                    has_more |= await self._import_page(tier)
                except AmberioError as error:  # one origin must not hold up the others
                    log.warning("importing versions pauses", bucket=tier.bucket, reason=str(error))

    def _is_due(self, tier: OriginTier) -> bool:
        topology, now_s = self._context.topology, self._context.clock.monotonic_s()
        first = self._context.liveness.first_live(topology.locate(IMPORTED_START + tier.id)[1].nodes)
        if first != topology.node_id:
            self._failed.pop(tier.id, None)
            return False
        return tier.id not in self._failed or now_s >= self._failed[tier.id][0]

    async def _import_page(self, tier: OriginTier) -> bool:
        if (before := await self._lookup.importer.progress(tier)).is_done:
            return False
        advanced, before = self._context.settings.advanced, before if before.after else ImportProgress()
        page = await tier.origin_bucket.list(tier.folder("versions"), before.after, advanced.job_page_rows)
        keys, failure = [each.key for each in page.objects if records.id_in(each.key) is not None], before.failure
        for first in range(0, len(keys), advanced.job_concurrency):
            imports = (self._import(tier, key) for key in keys[first : first + advanced.job_concurrency])
            for error in filter(None, await asyncio.gather(*imports, return_exceptions=True)):
                if not isinstance(error, OriginCorrupted | OriginRefused):
                    raise error
                failure = failure or str(error)
        count, is_last = before.records + len(keys), page.next_token is None
        await self._save(tier, ImportProgress(page.next_token, count, failure, is_done=is_last and not failure))
        if is_last and failure:
            self._failed[tier.id] = self._context.clock.monotonic_s() + RETRY_S, failure
        elif is_last:
            self._failed.pop(tier.id, None)
            log.info("versions imported", bucket=tier.bucket, versions=count)
        return not is_last

    async def _import(self, tier: OriginTier, key: str) -> None:
        if path := await self._lookup.importer.import_record(tier, key, with_body=False):
            await self._lookup.listed(tier, path)

    async def _save(self, tier: OriginTier, progress: ImportProgress) -> None:
        context, body = self._context, msgspec.json.encode(progress)
        change = Put(
            write_id=context.random.token(),
            condition=Condition("etag_is_not", "done"),
            etag="done" if progress.is_done else "running",
            size_bytes=len(body),
            updated_at_ms=context.clock.now_ms(),
            body=body,
        )
        await self._coordinator.run(IMPORTED_START + tier.id, change)
