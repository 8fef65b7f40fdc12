"""Copies the bodies that releases before 1.5 left in an origin's own noncurrent versions into the folder `bodies`.

Those releases *linked* a version's record to the native version of the ordinary object, where a lifecycle rule for
noncurrent versions can destroy the body. They also wrote the marker `records.LINKED`, which is deleted once every
linked body has its copy. The records keep their links, so that each native version is deleted with its record.
"""

from typing import Final

import structlog

from impl.base.errors import AmberioError, ChecksumMismatch, NotAtOrigin, OriginThrottled, OriginUnavailable
from impl.base.model import VERSIONS_START
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.origin.exclusive.reading.importer import Importer
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.shipper import Shipper
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import records

EVERY_S: Final = 60.0

log = structlog.get_logger(__name__)


class LinkedBodies:
    """The component that gives linked bodies objects of their own. One node does so for each origin."""

    def __init__(
        self, context: NodeContext, resolver: Resolver, shipper: Shipper, importer: Importer, lister: Lister
    ) -> None:
        self._context = context
        self._resolver = resolver
        self._shipper = shipper
        self._importer = importer
        self._lister = lister

    async def run_pass(self) -> None:
        """Copy the linked bodies of each origin that has the marker. Failures are logged, and left to the next pass.

        An origin is asked for its marker only if this node has versions, and never again once the marker is missing.
        """
        for tier in self._resolver.tiers():
            if tier.monitor.endangers_links is False or tier.is_directory or tier.origin.is_read_only:
                continue
            try:
                await self._copy_all(tier)
            except AmberioError as error:
                log.warning("linked bodies are not copied yet", origin=tier.title, reason=str(error))

    async def _copy_all(self, tier: OriginTier) -> None:
        context, prefix = self._context, VERSIONS_START + (tier.bucket and f"{tier.bucket}/")
        if not tier.monitor.endangers_links and not (await context.store.queries.scan(prefix, None, 1)).registers:
            return
        tier.monitor.endangers_links = await tier.find(marker := tier.prefix + records.LINKED) is not None
        if not tier.monitor.endangers_links or not await self._is_responsible(prefix):
            return
        await self._importer.await_all(tier)
        after, is_complete = None, True
        while True:
            page = await self._lister.page(prefix, context.settings.advanced.job_page_rows, after, False)
            for path, head in page.items:
                is_complete &= head.origin != tier.id or await self._copy(path)
            if (after := page.next_after) is None:
                break
        if is_complete:
            await tier.origin_bucket.delete(marker)
            tier.monitor.endangers_links = False

    async def _is_responsible(self, prefix: str) -> bool:
        """Return whether this node is the first live replica of the first version below a prefix."""
        topology, first = self._context.topology, (await self._lister.page(prefix, 1, None, False)).items
        return not first or self._context.liveness.first_live(topology.locate(first[0][0])[1].nodes) == topology.node_id

    async def _copy(self, path: str) -> bool:
        """Copy the linked body of one version, and return False if a later pass must try again."""
        try:
            await self._shipper.copy_linked(path)
        except (OriginUnavailable, OriginThrottled):
            raise
        except (ChecksumMismatch, NotAtOrigin) as error:  # no later pass would do better
            log.error("the linked body of a version is lost", path=path, reason=str(error))
        except AmberioError as error:
            log.warning("a linked body is not copied yet", path=path, reason=str(error))
            return False
        return True
