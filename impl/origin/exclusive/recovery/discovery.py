"""Finds the buckets in the default origin, once, for a cluster with `init_scan`. Objects are looked up (lookup.py).

The search lists the top-level folders, and then sends one request for each, whatever they hold. It does no
harm if two nodes do this, or one does it twice.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from impl.base.background import BackgroundTask, Job
from impl.base.model import LOGS_START
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.origin.definition.interface import DiscoveryState
from impl.origin.exclusive.reading.opaque import RECORDS_OPAQUE
from impl.origin.exclusive.tier import DISCOVERED_START, OriginTier
from impl.protocol.operations import Condition, Put

AGAIN_S: Final = 2.0

OnBucket = Callable[[str], Awaitable[object]]
"""A function that creates the bucket for a top-level folder, unless the bucket exists or its name is invalid."""


class Discovery:
    """The one-time search that makes a bucket of each top-level folder of the default origin (`init_scan`).

    A single node runs the search, and the others wait for it.
    """

    def __init__(
        self,
        context: NodeContext,
        tier: OriginTier | None,
        reader: Reader,
        coordinator: Coordinator,
    ) -> None:
        self._context = context
        self._tier = tier
        self._reader = reader
        self._coordinator = coordinator
        self._is_enabled = tier is not None and tier.origin.lookups == "all"
        self.is_done = not self._is_enabled or context.settings.site.epoch > 0

    def job(self, on_bucket: OnBucket) -> Job | None:
        """Return the task that runs the search or waits for it, or None if no search is needed."""
        task = BackgroundTask("discovery", partial(self.run_pass, on_bucket), self._wait, waits_first=False)
        return None if self.is_done else task

    @property
    def state(self) -> DiscoveryState:
        """The state of the search for buckets as far as this node knows: `off`, `running` or `done`."""
        if not self._is_enabled:
            return "off"
        return "done" if self.is_done else "running"

    async def may_find(self, prefix: str) -> bool:
        """Return whether the search for buckets is unfinished, and the origin has an object with this path prefix.

        Raises OriginError if the origin cannot be listed.
        """
        if self.is_done or self._tier is None:
            return False
        return bool((await self._tier.origin_bucket.sample(self._tier.key_of(prefix))).objects)

    async def run_pass(self, on_bucket: OnBucket) -> None:
        """Search the default origin for buckets, unless that is done or another node is responsible.

        `on_bucket` is called with the name of each top-level folder. Raises AmberioError if a list or a write fails.
        """
        assert self._tier is not None, "init_scan needs an origin"
        topology, done = self._context.topology, DISCOVERED_START + self._tier.id
        if not await self._tier.exclusive_since_ms(self._reader):
            if self._context.liveness.first_live(topology.locate(done)[1].nodes) != topology.node_id:
                return
            await self._record(done, await self._search(self._tier, on_bucket))
            await self._tier.exclusive_since_ms(self._reader)  # from now on, lookups do not depend on that slot
        self.is_done = True

    async def _search(self, tier: OriginTier, on_bucket: OnBucket) -> int:
        """Call `on_bucket` for each top-level folder, and return the latest Last-Modified seen, in milliseconds.

        The caller needs that time because the origin's clock may be ahead of this node's.
        """
        settings, latest_ms = self._context.settings, 0
        for folder in (tier.prefix, *await tier.origin_bucket.folders(tier.prefix)):
            page = await tier.origin_bucket.sample(folder, None, settings.init_scan.page_size)
            latest_ms = max([latest_ms, *(each.modified_at_ms for each in page.objects)])
            if not page.objects or not (name := folder.removeprefix(tier.prefix)):
                continue
            if settings.external_log and name == settings.external_log.prefix:
                # the cluster must miss this log if it is ever taken out (impl/services/stores.py)
                await self._record(LOGS_START + settings.external_log.name)
            elif settings.s3.enabled:
                await on_bucket(name.removesuffix("/"))
        return latest_ms

    async def _record(self, path: str, not_before_ms: int = 0) -> None:
        change = Put(
            write_id=self._context.random.token(),
            condition=Condition("absent"),
            etag=RECORDS_OPAQUE,
            updated_at_ms=max(self._context.clock.now_ms(), not_before_ms),
            body=b"",
        )
        await self._coordinator.run(path, change)

    async def _wait(self) -> None:
        if self.is_done:
            await asyncio.get_running_loop().create_future()  # forever
        await self._context.clock.sleep(AGAIN_S)
