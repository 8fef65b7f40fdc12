"""The recovery that turns empty nodes into the successor of a lost site. Spec: Fence.tla.

The section `site` of the configuration requests a recovery. Every node takes all steps, and each step can be repeated,
so a recovery survives any crash. Until one node has finished, no node serves clients or runs a job that would act on
partial state.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from typing import Final

import structlog

from impl.base.background import BackgroundTask, Job, JobGroup, every
from impl.base.errors import AmberioError, Fenced, NoQuorum, OriginError, Unrecoverable
from impl.base.model import WholeBody
from impl.keys.cluster_keys import ClusterKeys
from impl.origin.access import OriginAccess
from impl.origin.definition.interface import RoutedNode
from impl.origin.definition.options import with_url
from impl.origin.definition.origin import Location, Origin
from impl.origin.exclusive.site import SITE_PATH
from impl.origin.exclusive.tier import DISCOVERED_START
from impl.origin.remote.bucket.fence import WAIT_LEASES, OriginFence, SiteIdentity, read_fence
from impl.origin.remote.bucket.fence_trace import RECOVERY
from impl.protocol import site_events as events
from impl.protocol.operations import Condition
from impl.services.external_log import ExternalLog
from impl.services.recovery.checkpoint import ClusterCheckpoint, read_checkpoint
from impl.services.recovery.restore import restore
from impl.services.recovery.store import SiteStore
from impl.services.registers import whole_body

PINNED: Final = SITE_PATH + "-manifest"
"""The path of the register that holds the one manifest which all nodes restore.

The manifest is copied there because a late request of the lost site may replace the one at the origin.
"""
OPENED: Final = "opened epoch"
"""The name of the local counter in which a node stores the site's epoch once it knows that the recovery is over."""
AGAIN_S: Final = 0.5
FENCES_EVERY_S: Final = 5.0

log = structlog.get_logger(__name__)


class Takeover(JobGroup):
    """The job that recovers a lost site if the configuration asks for that, and then starts `jobs`.

    A site is *open* once its recovery is complete. A site with epoch 0 needs no recovery, and opens at once.

    Attributes:
        step: The current stage of the recovery, in words that are safe to show to anybody, or "" once the site is open.
        failure: The error that has stopped the recovery and needs an operator, or None.
        ended: An event that is set when the site opens or the recovery fails.
    """

    def __init__(
        self, access: OriginAccess, node: RoutedNode, log_tier: ExternalLog | None, keys: ClusterKeys, *jobs: Job
    ) -> None:
        self._access = access
        self._log_tier = log_tier
        self._context = context = access.context
        self._node = node
        self._keys = keys
        self._resolver = access.resolver
        self._site = self._resolver.site
        self._epoch = context.settings.site.epoch
        self.step = "waiting for the other nodes" if self._epoch else ""
        self.failure: AmberioError | None = None
        self.ended = asyncio.Event()
        self._task = BackgroundTask("recovery", self._run_pass, self._wait, waits_first=False)
        fencing = BackgroundTask("fences", self._take_origins, every(context.clock, FENCES_EVERY_S), waits_first=True)
        super().__init__(*jobs, *((fencing, self._task) if self._epoch else ()))

    def start(self) -> None:
        if self._epoch:
            self._task.start()
        else:
            self._open()

    def _open(self) -> None:
        self.step = ""
        self._site.may_take.set()
        super().start()
        self.ended.set()

    async def _wait(self) -> None:
        if self.ended.is_set():
            await asyncio.get_running_loop().create_future()  # forever
        await self._context.clock.sleep(AGAIN_S)

    async def _run_pass(self) -> None:
        records = self._context.store.records
        if await records.counter(OPENED) != self._epoch:
            try:
                if not await self._is_open():
                    await self._recover()
            except NoQuorum:
                return  # the usual state of a cluster that is starting
            except (Unrecoverable, Fenced) as error:
                if not await self._is_open():  # or it has already replaced the checkpoint
                    self.step, self.failure = "it has failed; see the log", error
                    self.ended.set()
                    raise
            self._context.tracer.emit(events.ServeSite(RECOVERY, self._epoch))
            await records.set_counter(OPENED, self._epoch)
        self._open()

    async def _is_open(self) -> bool:
        record = await self._site.read()
        return record is not None and record.is_open and record.identity.epoch == self._epoch

    async def _recover(self) -> None:
        async with self._source() as source:
            self.step = "verifying the saved state"
            identity = await self._begin(source)
            tested = await self._saved_origin(source)
        async with self._source(tested) as source:
            self.step = "fencing the lost site"
            fence = await self._take(source, identity)
            self.step = "restoring accounts, buckets, tables and volumes"
            fence.trace.read_checkpoint(self._epoch)
            checkpoint = await self._pinned(source)
        await restore(self._node, checkpoint, self._epoch)
        if checkpoint.signed_since is None:
            await self._site.begin_signing()
        self._context.tracer.emit(events.RestoreSite(RECOVERY, self._epoch))
        self.step = "fencing the other origins"
        self._site.may_take.set()
        for bucket in checkpoint.origins():
            await self._resolver.route(f"{bucket}/")
        await self._take_origins()
        if self._resolver.default is not None:
            await self._create(DISCOVERED_START + self._resolver.default.id, b"")
        self.step = "continuing the log"
        await self._continue_log()
        await self._site.open()
        manifest = checkpoint.manifest
        log.info("recovered", saved_ms=manifest.written_ms, complete_until_ms=manifest.complete_until_ms)

    @asynccontextmanager
    async def _source(self, tested: Origin | None = None) -> AsyncIterator[SiteStore]:
        """Open the origin that holds the checkpoint, bypassing the check of its fence.

        `tested` is the lost site's record of that origin, which says in what form the store accepts conditions.
        """
        context, origins, default = self._context, self._access.cache.origins, self._resolver.default
        if not (site := context.settings.site).url:
            assert default is not None, "the configuration has one of the two"
            yield SiteStore(default.fence.origin_bucket, default.prefix)
            return
        location = Location(
            endpoint_url=site.endpoint,
            region=site.region,
            sse=site.sse,
            sse_kms_key_id=site.sse_kms_key_id,
            requester_pays=site.requester_pays,
        )
        location = with_url(location, site.url)
        bare, rejected = (tested.needs_bare_etags, tested.rejected_conditions) if tested else (False, ())
        origin = Origin("", location, needs_bare_etags=bare, rejected_conditions=rejected)
        origin_bucket = origins.connector.open(origin, None)
        try:
            yield SiteStore(origin_bucket, location.prefix)
        finally:
            await origin_bucket.close()

    async def _saved_origin(self, source: SiteStore) -> Origin | None:
        """Return the checkpoint's record of the origin that holds it, or None if that is AWS or the default origin."""
        if not self._context.settings.site.endpoint:
            return None
        checkpoint = await read_checkpoint(source.origin_bucket, source.prefix, self._keys.keys)
        return checkpoint.origins().get(checkpoint.manifest.home.bucket)

    async def _begin(self, source: SiteStore) -> SiteIdentity:
        """Return the new site's identity, creating it on the first call.

        Nothing is written to the cluster or the origin unless the checkpoint can be read.

        Raises:
            Unrecoverable: The checkpoint is unusable, or `site.epoch` does not fit the checkpoint or the disks.
        """
        if (record := await self._site.read()) is None:
            manifest = (await read_checkpoint(source.origin_bucket, source.prefix, self._keys.keys)).manifest
            if manifest.epoch >= self._epoch:
                raise Unrecoverable(
                    f"a site with the epoch {manifest.epoch} has been recovered from this origin; if that is lost, "
                    "too, empty all disks and run `amberio recover`"
                )
            fence, _ = await read_fence(source.origin_bucket, source.prefix)
            record = await self._site.begin(fence.owner.lineage if fence else manifest.site)
        if (epoch := record.identity.epoch) != self._epoch:
            raise Unrecoverable(f"site.epoch is {self._epoch}, but the disks are of epoch {epoch}; use empty ones")
        return record.identity

    async def _take(self, source: SiteStore, identity: SiteIdentity) -> OriginFence:
        """Take and return the fence of the origin that holds the checkpoint.

        This fence decides between two concurrent recoveries, so it must be taken before any other.
        """

        async def identify() -> SiteIdentity:
            return identity

        clock, lease_s = self._context.clock, self._context.settings.recovery.lease_s
        fence = OriginFence(
            source.origin_bucket,
            source.prefix,
            identify,
            clock,
            lease_s=lease_s,
            tracer=self._context.tracer,
            traced_as=RECOVERY,
        )
        with closing(fence):
            await fence.hold()
        return fence

    async def _pinned(self, source: SiteStore) -> ClusterCheckpoint:
        """Return the checkpoint that all nodes restore, read after the fence was taken (spec: `ReadCheckpoint`)."""
        found = None
        while (head := await self._node.head(PINNED)) is None:
            found = await read_checkpoint(source.origin_bucket, source.prefix, self._keys.keys)
            await self._create(PINNED, found.stored)
        stored = await whole_body(self._node, PINNED, head)
        if found is not None and found.stored == stored:
            return found
        return await read_checkpoint(source.origin_bucket, source.prefix, self._keys.keys, stored)

    async def _create(self, path: str, body: bytes) -> None:
        await self._node.put(path, WholeBody(body), condition=Condition("absent"), write_id=None, content_type="")

    async def _take_origins(self) -> None:
        """Try to take the fences of all exclusive origins, ignoring the origins that fail.

        An origin that is down does not keep the site closed. It is not used until its fence has been taken. An origin
        that answers does, for as long as the leases of the former site last, which may be longer than this site's.
        """

        async def take(fence: OriginFence) -> None:
            with suppress(OriginError, TimeoutError):
                async with asyncio.timeout(WAIT_LEASES * self._context.settings.recovery.lease_s + FENCES_EVERY_S):
                    await fence.guard(is_write=False)
            with suppress(OriginError):
                if fence.is_taking:
                    await fence.guard(is_write=False)

        await asyncio.gather(*(take(tier.fence) for tier in self._resolver.tiers()))

    async def _continue_log(self) -> None:
        """Make the external log usable, reseeding it from the origin if it was lost with the site.

        The same node always does the reseeding, because two nodes would undo each other's work.
        """
        if self._log_tier is not None:
            await self._log_tier.resume(seeder=self._node.locate(SITE_PATH)[1].nodes[0])
