"""Deletes parts that no head refers to, and fetches parts that a head refers to but that are missing here.

Each node checks its own disk by its own registers. That is enough, as no replica accepts a head without having all of
its parts (part_pinning.py): the parts of a chosen head are on every disk whose replica accepted it, and none of these
deletes them, as its own registers refer to them. A replica that is behind may delete parts that others refer to; it
fetches them again before it catches up.

What makes it safe:

- *A part is stored again, read or held while it is checked* (reused by another upload, or by a head that is being
  written): any such use takes it off the list of unused parts. Only parts on the list are deleted, and both happen
  under one lock (impl/storage/uses.py). A part enters the list when it is seen unused, and is deleted only after a
  later pass. So the registers were read again after it entered, and it was not used since.
- *The disk is ahead of the node*: a pass reads a commit before its thread has reported it. Until then the node uses the
  previous head, and assumes that its parts exist. So nothing is deleted until such commits are reported.
- *Uploads in progress*: parts are stored before anything refers to them. For the registered parts of multipart uploads
  (/p/...), all nodes are asked, by quorum, in the same pass that deletes, and their response is used for at most half
  of the grace period. All other parts are covered by the grace period. For objects, it limits extra work and is not
  needed for safety: a head that arrives later has its parts fetched again, or is refused, and was not written. The
  register of an upload's part, however, is accepted without a check. If a coordinator stalls for more than half of the
  grace period between storing such a part and registering it, it may acknowledge a part that is gone, and completing
  that upload fails. No object is lost by that.
- *Time* is this process's monotonic clock. A jump of the wall clock deletes nothing, and a restart begins the grace
  period again.
- *A crash at any point*: a file exists or it does not, and a power cut may bring one back; nothing else is durable
  here.
- *A read in progress* of an object that is overwritten has the grace period to finish.
- *A corrupt row* may name any part of its slot, so all of these stay until it is recovered. Without another
  replica, an operator must do that.
- *A failed disk*, one of several, no longer shows what its registers refer to, so its parts are not checked, nor
  deleted if it fails during a pass.

Bounds: a pass holds about `parts_batch` names, reads the registers in pages, and pauses between them.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError
from impl.base.model import UPLOAD_PARTS_START, UPLOADS_START, Head, PartRef, replicated
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.node.parts.uploads import Uploads
from impl.protocol.garbage import grace_is_over, named_by, named_by_uploads
from impl.protocol.tiering import may_evict
from impl.storage.uses import Part

FULL_GRACE_S: Final = 600.0
"""The longest grace period of unused parts while a disk is full, so that deletes free space soon.

A body must not take longer than this to arrive.
"""
FULL_EVERY_S: Final = 60.0
"""The longest interval between passes while a disk or the cache is full."""
PAGE_PAUSE_S: Final = 0.01

log = structlog.get_logger(__name__)


async def uploaded(lister: Lister) -> AsyncIterator[set[PartRef]]:
    """Yield the parts to which the cluster's unfinished multipart uploads refer, one set for each page."""
    async for heads in heads_of_uploads(lister):
        yield named_by_uploads(heads)


async def heads_of_uploads(lister: Lister) -> AsyncIterator[list[Head]]:
    """Yield, in pages, the heads that record the parts of the cluster's unfinished multipart uploads.

    Raises NoQuorum if too few replicas of some slot respond.
    """
    after: str | None = None
    while True:
        page = await lister.page(UPLOAD_PARTS_START, lister.advanced.list_page_paths, after, include_deleted=False)
        yield [head for _, head in page.items]
        after = page.next_after
        if after is None:
            return


async def of_uploads(lister: Lister, digests: set[str]) -> set[str]:
    """Return the subset of `digests` that belong to replicated parts of unfinished multipart uploads."""
    return {ref.digest async for refs in uploaded(lister) for ref in replicated(refs) if ref.digest in digests}


EndUploads = Callable[[], Awaitable[None]]


class CollectionSchedule:
    """The timing of garbage collection: when a pass is due, and how long a part or shard must have been unused."""

    def __init__(self, context: NodeContext, grace_s: float) -> None:
        self._clock = context.clock
        self._free_space = context.free_space
        self._parts = context.parts
        self._every_s = context.settings.healing.parts_every_s
        self._usual_grace_s = grace_s

    @property
    def grace_s(self) -> float:
        """The time for which a part or shard must have been unused before it is deleted.

        The time is at most FULL_GRACE_S while a disk or the cache is full.
        """
        return min(self._usual_grace_s, FULL_GRACE_S) if self._is_full else self._usual_grace_s

    @property
    def _is_full(self) -> bool:
        return bool(self._free_space.full) or self._parts.uses.is_short_of_space

    async def until_due(self) -> None:
        """Sleep until the next pass: `healing.parts_every_s`, or at most FULL_EVERY_S once a disk is full."""
        left_s = self._every_s
        while left_s > FULL_EVERY_S:
            await self._clock.sleep(FULL_EVERY_S)
            left_s -= FULL_EVERY_S
            if self._is_full:
                return
        await self._clock.sleep(left_s)


class GarbageCollector(Job):
    """The background job that deletes this node's unreferenced parts, and fetches referenced parts that it lacks.

    A part is deleted only after it has been unused for `grace_s`. If this node has registers of multipart uploads, a
    pass first calls `end_uploads`. That function must delete the registers of finished uploads, so that they no longer
    refer to any part.
    """

    def __init__(
        self, context: NodeContext, uploads: Uploads, lister: Lister, *, grace_s: float, end_uploads: EndUploads
    ) -> None:
        self._advanced = context.settings.advanced
        self._groups = context.topology.groups
        self._locate = context.topology.locate
        self._slots = context.topology.stored_slots
        self._store = context.store
        self._parts = context.parts
        self._lister = lister
        self._evicts = context.settings.shipping.is_cache
        self._uploads = uploads
        self._clock = context.clock
        self.schedule = CollectionSchedule(context, grace_s)
        self._end_uploads = end_uploads
        self._passes = 0
        self._missing = 0
        self._fetched = 0
        self._unreadable: set[int] = set()
        self.tasks = (BackgroundTask("parts", self.run_pass, self.schedule.until_due, waits_first=True),)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of garbage collection. Deleted parts are counted by the part store."""
        yield metrics.GC_PASSES.of(self._passes)
        yield metrics.GC_MISSING.of(self._missing)
        yield metrics.GC_FETCHED.of(self._fetched)
        yield metrics.GC_SLOTS_UNREADABLE.of(len(self._unreadable))

    async def run_pass(self) -> None:
        """Check all parts of this node once: delete those whose grace period is over, and fetch missing ones.

        Raises NoQuorum or PeerError if the unfinished uploads cannot be listed, and InternalError if a disk fails.
        """
        try:
            if await self._lister.has_here(UPLOADS_START) or await self._lister.has_here(UPLOAD_PARTS_START):
                await self._end_uploads()
        except AmberioError as error:  # the next pass tries again, and the parts can be checked anyway
            log.warning("could not clean up finished uploads", reason=str(error))
        slots: list[int] = []
        present: set[Part] = set()
        mine = [slot for slot in self._slots if self._store.disks.is_serving(slot)]
        for first in range(0, len(mine), self._advanced.local_slots_batch):
            some = mine[first : first + self._advanced.local_slots_batch]
            slots += some
            present.update(await self._parts.names(some))
            if len(present) >= self._advanced.parts_batch:
                await self._check(frozenset(slots), present)
                slots, present = [], set()
        if slots:
            await self._check(frozenset(slots), present)
        self._passes += 1
        if self._unreadable:
            log.warning(
                "parts are kept, as corrupt objects may name them; see docs/internals/storage.md",
                slots=len(self._unreadable),
            )

    async def _check(self, slots: frozenset[int], present: set[Part]) -> None:
        self._parts.uses.forget_gone(slots, present)
        unused = set(present)
        missing: dict[Part, PartRef] = {}
        self._unreadable -= slots
        async for part, ref, is_evicted in self._named(slots):
            unused.discard(part)
            if part not in present and not is_evicted and len(missing) < self._advanced.repair_batch:
                missing[part] = ref
        unused = {(slot, digest) for slot, digest in unused if slot not in self._unreadable}
        now_s = self._clock.monotonic_s()
        # Sorted, as only this many are remembered: the order of a set would make two runs of one seed differ.
        since_s = self._parts.uses.seen(present - unused, sorted(unused), now_s)
        over = [
            part
            for part in grace_is_over(since_s, now_s, self.schedule.grace_s)
            if self._store.disks.is_serving(part[0])
        ]
        if over:
            await self._discard(over)
        for slot in sorted({slot for slot, _ in missing}):
            await self._fetch(slot, {digest: ref for (at, digest), ref in missing.items() if at == slot})

    async def _named(self, slots: frozenset[int]) -> AsyncIterator[tuple[Part, PartRef, bool]]:
        """Yield each replicated part of these slots to which a local head refers.

        Each item is the slot and digest, the reference, and whether the part may have been evicted. Slots that have
        corrupt rows are added to `_unreadable`.
        """
        after: str | None = ""
        while after is not None:
            page = await self._store.queries.registers_with_parts(after, self._advanced.scan_page_rows)
            after = page.next_after
            self._unreadable |= slots & {self._locate(row.path)[0] for row in page.corrupt}
            for path, slot, register in page.registers:
                if slot not in slots or path.startswith(UPLOAD_PARTS_START) or register.head is None:
                    continue
                may_be_evicted = self._evicts(register.origin) and may_evict(register)
                for version in named_by(register.head):
                    for ref in replicated(version.parts):
                        yield (slot, ref.digest), ref, may_be_evicted
            await self._clock.sleep(PAGE_PAUSE_S)

    async def _discard(self, unused: Sequence[Part]) -> None:
        await self._store.registers.await_steps()
        began_s = self._clock.monotonic_s()
        uploading = await of_uploads(self._lister, {digest for _, digest in unused})
        count = 0
        for slot, digest in unused:
            if digest in uploading:
                self._parts.uses.used((slot, digest))
            elif self._clock.monotonic_s() - began_s <= self.schedule.grace_s / 2:
                count += await self._parts.discard(slot, digest)
        if count:
            log.info("collected unreferenced parts", parts=count)

    async def _fetch(self, slot: int, missing: dict[str, PartRef]) -> None:
        """Fetch parts that heads of this node refer to, and that are missing here."""
        for digest in await self._parts.missing(slot, list(missing)):
            self._missing += 1
            try:
                await self._uploads.have(slot, self._groups[slot], [missing[digest]])
            except AmberioError as error:
                log.error("a referenced part is missing", slot=slot, digest=digest, reason=str(error))
            else:
                self._fetched += 1
