"""Ships the head of one path to the origin, and records what the origin holds. Spec: Probe, Presume, Ship, Confirm.

Any node may ship any path, and two may do so concurrently: a shipment replaces only what its sender saw in the origin,
so one of the two is refused and probes again. The decisions are in `impl/protocol/tiering.py`; `write_back.py` decides
when to ship. A large body is staged first (`staging/`), so that its shipment is one short request, too.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial
from typing import Final, Literal

import msgspec

from impl.archive import labels
from impl.archive.interface import ArchiveCondition
from impl.archive.requests import InDoubt
from impl.errors import (
    ArchiveChanged,
    ArchiveUnavailable,
    NotInArchive,
    ObjectRefused,
    OriginConflict,
)
from impl.model import Head, present
from impl.node.cache.assigner import Assigner
from impl.node.cache.resolver import Resolver
from impl.node.cache.staging.records import StagedUpload
from impl.node.cache.staging.stager import Stager, UploadLost, needs_staging
from impl.node.cache.tier import OriginTier
from impl.node.context import NodeContext
from impl.node.coordinator.attempts import AttemptQueues
from impl.node.coordinator.reader import ChosenHead, Reader
from impl.protocol import events
from impl.protocol.lineage import is_first
from impl.protocol.messages import Archived
from impl.protocol.tiering import (
    NOTHING,
    PRESUMED_BYTES_MAX,
    Seen,
    as_ours,
    holds,
    is_conflict,
    on_confirm,
    on_finalize,
    on_invalidate,
    presumed,
    was_there_before,
    way_of,
)
from impl.storage.steps import Committed

PROBES_MAX: Final = 8
"""How often one shipment probes the origin, if others write there at the same time."""
PRESUME_WITHIN_S: Final = 1.0
"""A head that was read longer ago is read again, or else probed: a newer one may have overtaken it."""


class ShipResult(msgspec.Struct, frozen=True):
    """The origin holds this generation or a newer one, as trace event `event` shows. 0: the path has no head."""

    generation: int
    event: str


class ProbeResult(msgspec.Struct, frozen=True):
    """A head, and what the origin held for it; `began_s` is that of `ChosenHead`."""

    head: Head
    seen: Seen
    event: str
    began_s: float

    @property
    def is_held(self) -> bool:
        """Does the origin hold the head?"""
        return holds(self.head, self.seen)


class Shipper:
    """Ships for one node, one shipment at a time for each path."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        assigner: Assigner,
        reader: Reader,
        stager: Stager,
    ) -> None:
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._cluster_id = context.topology.identity.cluster_id
        self._settings = context.settings.archive
        self._resolver = resolver
        self._assigner = assigner
        self._registers = context.store.registers
        self._peers = context.peers
        self._reader = reader
        self.stager = stager
        self._tracer = context.tracer
        self._clock = context.clock
        self._queues = AttemptQueues(context.settings.advanced)
        self._has_our_etags: dict[str, bool] = {}
        """By origin, whether the last small object got the etag of its head."""
        self.staging: set[str] = set()
        """The paths whose parts are being sent."""
        self.objects = 0
        self.size_bytes = 0

    async def ship(self, path: str, may_send: bool = True, *, trusts_record: bool = False) -> ShipResult | None:
        """Make the origin hold the path's head; None if it does not, and `may_send` is false.

        With `trusts_record`, a head that is recorded as shipped takes no request.

        Raises what Archive does, and what reading the head and the body does. After ArchiveUnavailable the head may
        have been stored, or may still arrive. Raises OriginConflict if another writer's object is in its place.
        """
        async with self._turn(path):
            known = await self._known(path)
            if trusts_record and known.head and known.head.origin and await self._is_recorded(path, known.head):
                return ShipResult(known.head.generation, "")
            return await self._ship(path, known, may_send)

    async def resolve(self, path: str) -> None:
        """Have a head that only a minority has accepted either chosen or replaced. Raises what a write does."""
        await self._reader.chosen_again(path)

    async def through(self, path: str, known: ChosenHead) -> None:
        """Ship the head that a write has just chosen, before its client is answered.

        Raises what `ship` does.
        """
        async with self._turn(path):
            shipped = await self._ship(path, known, may_send=True)
            assert shipped is not None  # it may send
            self._tracer.emit(
                events.Respond(
                    path=path,
                    cause=tuple(filter(None, (known.event, shipped.event))),
                    generation=known.head.generation if known.head else 0,
                )
            )

    async def finish_copy(self, path: str) -> Head | None:
        """Complete or undo the path's pending copy, if it has one; returns the head then. Raises what `ship` does."""
        async with self._turn(path):
            for _ in range(PROBES_MAX):
                known = await self._reader.known(path)
                if known.head is None or not known.head.is_pending_copy:
                    return known.head
                with contextlib.suppress(ArchiveChanged, InDoubt):
                    await self._advance_copy(path, known, known.head)
        raise ArchiveUnavailable(f"the origin neither completes nor aborts the copy to {path!r}; try again")

    async def finalize(self, path: str, archived: int, waited_s: float) -> bool | None:
        """Check again what was recorded as archived `waited_s` ago, and record the result (spec: Finalize, Invalidate).

        True if the origin still holds it. False if not: then it is shipped again. None if there is a newer head.
        """
        async with self._turn(path):
            if (await self._registers.read(path)).is_finalized:
                return None  # another replica has reported it
            known = await self._known(path)
            if known.head is None or known.head.generation != archived or not known.head.origin:
                return None
            probed = await self._probe(path, known, known.head)
            if probed is None:
                return None
            slot, _ = self._locate(path)
            if not probed.is_held:
                invalidate = partial(on_invalidate, path=path, generation=archived, cause=probed.event)
                await self._registers.apply(path, slot, invalidate)
                return False
            finalize = partial(
                on_finalize,
                path=path,
                generation=archived,
                waited_s=waited_s,
                request_lifetime_s=self._settings.request_lifetime_s,
                cause=probed.event,
            )
            committed = await self._registers.apply(path, slot, finalize)
            if committed.taken:
                self._report(path, committed)
            return True

    async def is_held(self, path: str, head: Head) -> bool:
        """Does the origin hold this very head now? Nothing is recorded. Raises what Archive does."""
        return _is_held(head, await self.seen(path, head))

    async def seen(self, path: str, head: Head) -> Seen:
        """What the origin holds now in the place of this head. Nothing is recorded. Raises what Archive does."""
        return as_ours(head, await self._seen(path, head))

    async def _ship(self, path: str, known: ChosenHead | None, may_send: bool) -> ShipResult | None:
        is_in_doubt = False
        upload: StagedUpload | None = None
        for attempt in range(PROBES_MAX):
            if known is None or self._is_stale(known) or self._left_s(known.began_s) <= 0:  # as after a slow lookup
                known = await self._known(path)
            if known.head is None:
                return ShipResult(0, "")
            if known.head.is_imported:  # its body is there, and nowhere else
                return ShipResult(known.head.generation, "")
            if not known.head.origin:  # a replica that has queued it is behind, or has a head that was not chosen
                await self.resolve(path)
                return ShipResult(known.head.generation, "")
            probed = await self._presume(path, known, known.head) if may_send and not attempt else None
            probed = probed or await self._probe(path, known, known.head)
            read, known = known, None
            if probed is None:
                continue
            if probed.is_held:
                return await self._confirm(path, probed.head, "probe", probed.event)
            tier = await self._resolver.holding(path, probed.head)
            if is_conflict(probed.head, probed.seen):
                if was_there_before(probed.head, probed.seen) or tier.is_folder(path, probed.seen.etag):
                    await self._assigner.admit(path, probed.seen.etag or "")
                    continue
                raise OriginConflict(f"someone else has written the origin's object, whose ETag is {probed.seen.etag}")
            if not may_send:
                return None
            if not tier.can_hold(path):
                raise ObjectRefused(tier.no_key(path))
            if probed.head.size_bytes and tier.may_be_directory(path):
                raise ObjectRefused("a key that ends with '/' may be a directory there, without a body; rename it")
            upload = await self._upload_of(tier, path, probed.head, upload)
            if needs_staging(tier, probed.head) and not (upload and upload.is_whole):
                upload = await self._stage(tier, path, probed.head, upload)
                # keep the head while it has time left: a path that is written often would never be shipped otherwise
                known = read if self._left_s(read.began_s) > self._settings.request_lifetime_s / 4 else None
                continue
            try:
                return await self._send(tier, path, probed, upload)
            except UploadLost:
                upload = None
            except ArchiveChanged:
                pass
            except ArchiveUnavailable:
                # perhaps only the response was lost: probe again
                if is_in_doubt:
                    raise
                is_in_doubt = True
        raise ArchiveUnavailable(f"{path!r} keeps changing in the origin; try again")

    async def _advance_copy(self, path: str, known: ChosenHead, head: Head) -> None:
        """Take one step (spec: Complete, Publish and Undo of Staging.tla)."""
        if (tier := await self._resolver.find(path, head)) is None:
            await self._assigner.undo_copy(path, head)
            return
        # before the probe: a record outlasts its upload, so without one, no object can appear afterwards
        upload = await self.stager.records.find(path, head.recent[-1].staged)
        if (probed := await self._probe(path, known, head)) is None:
            return
        target = (await self._resolver.route(path)).target  # a transfer to elsewhere may have passed this path
        if probed.is_held:
            await self._assigner.publish_copy(path, head, probed.seen.etag or "")
        elif upload is None:
            await self._assigner.undo_copy(path, head)
        elif upload.is_of(head) and upload.is_whole and not probed.seen.is_present and target and target.id == tier.id:
            await self._send(tier, path, probed, upload)
        else:
            await self.stager.abort(upload)

    async def _upload_of(
        self, tier: OriginTier, path: str, head: Head, own: StagedUpload | None
    ) -> StagedUpload | None:
        """The upload that is begun for a head; `own` is the one that this shipment has staged so far."""
        if own is not None:
            if own.is_of(head):
                return own
            await self.stager.abort(own)
        return await self.stager.find(tier, path, head) if needs_staging(tier, head) else None

    async def _stage(self, tier: OriginTier, path: str, head: Head, begun: StagedUpload | None) -> StagedUpload | None:
        self.staging.add(path)
        try:
            return await self.stager.stage(tier, path, head, begun)
        finally:
            self.staging.remove(path)

    async def _known(self, path: str) -> ChosenHead:
        """The head of a path. A deletion that only this replica remembers would wait for the origin forever."""
        known = await self._reader.known(path)
        if known.head and known.head.origin and await self._resolver.find(path, known.head) is None:
            await self._assigner.assign(path)  # its origin was detached meanwhile
            known = await self._reader.known(path)
        if known.head is not None:
            return known
        own = present((await self._registers.read(path)).head)
        return await self._reader.chosen_again(path) if own is not None and own.deleted else known

    async def _is_recorded(self, path: str, head: Head) -> bool:
        return (await self._registers.read(path)).archived >= head.generation

    def _is_stale(self, known: ChosenHead) -> bool:
        return self._clock.monotonic_s() - known.began_s > PRESUME_WITHIN_S

    def _left_s(self, began_s: float) -> float:
        """How long a head read at `began_s` may still be sent. Half a request lifetime later, no request is left."""
        return began_s + self._settings.request_lifetime_s / 2 - self._clock.monotonic_s()

    async def _presume(self, path: str, known: ChosenHead, head: Head) -> ProbeResult | None:
        """What the origin presumably holds, if the head can be sent without a probe."""
        register = await self._registers.read(path)
        has_record = self._node_id in self._locate(path)[1].nodes or is_first(head)
        seen = presumed(head, register.archived, self._has_our_etags.get(head.origin, True))
        if seen is None or self._is_stale(known) or not has_record or register.quarantined is not None:
            return None
        age_s = abs(self._clock.now_ms() - head.recent[-1].at_ms) / 1000
        if seen.is_present and age_s > self._settings.lookup_lifetime_s:
            return None  # another node may have shipped it, and the request must not outlive the register
        event = self._tracer.emit(
            events.Presume(
                path=path,
                cause=(known.event,) if known.event else (),
                accepted=known.accepted,
                found_generation=seen.generation,
                found_etag=seen.etag,
            )
        )
        return ProbeResult(head, seen, event, known.began_s)

    async def _probe(self, path: str, known: ChosenHead, head: Head) -> ProbeResult | None:
        """What the origin holds for this head; None if there is a newer head, which must be read first."""
        await self._registers.read(path)  # traces the register as this incarnation found it
        seen = await self._seen(path, head)
        if seen.generation > head.generation:
            # read after the probe: whatever the origin holds was chosen before
            newest = await self._reader.known(path)
            if newest.head is None or newest.head.generation != head.generation:
                return None
        seen = as_ours(head, seen)
        event = self._tracer.emit(
            events.Probe(
                path=path,
                cause=tuple(filter(None, (known.event, seen.ship))),
                accepted=known.accepted,
                generation=head.generation,
                deleted=head.deleted,
                found_present=seen.is_present,
                found_generation=seen.generation,
                found_etag=seen.etag,
            )
        )
        return ProbeResult(head, seen, event, known.began_s)

    async def _seen(self, path: str, head: Head) -> Seen:
        tier = await self._resolver.holding(path, head)
        if not tier.can_hold(path):
            return NOTHING  # and it never will hold anything, so a deletion needs no request
        try:
            return labels.seen(await tier.archive.head(tier.key_of(path)), self._cluster_id)
        except NotInArchive:
            return NOTHING

    async def _send(self, tier: OriginTier, path: str, probed: ProbeResult, upload: StagedUpload | None) -> ShipResult:
        head, seen = probed.head, probed.seen
        condition = ArchiveCondition(seen.etag, not seen.is_present)
        left_s = self._left_s(probed.began_s)
        if left_s <= 0:  # an expired timeout would still let the request start
            raise self._too_slow(path)
        ship = self._tracer.emit(
            events.Ship(
                path=path,
                cause=tuple(filter(None, (probed.event, upload.event if upload else ""))),
                generation=head.generation,
                deleted=head.deleted,
                etag=head.etag,
                found_present=seen.is_present,
                found_generation=seen.generation,
                condition="etag_is" if seen.is_present else "absent",
                condition_etag=seen.etag,
                waited_ms=int((self._settings.request_lifetime_s / 2 - left_s) * 1000),
                request_lifetime_ms=int(self._settings.request_lifetime_s * 1000),
                is_staged=upload is not None,
            )
        )
        self._tracer.flush()
        try:
            async with asyncio.timeout(left_s):
                if way_of(head, seen) == "delete":
                    await tier.archive.delete(tier.key_of(path), if_match=seen.etag)
                elif upload is not None:
                    await self.stager.complete(tier, upload, condition)
                else:
                    await self._put(tier, path, head, condition, ship)
        except TimeoutError:
            raise self._too_slow(path) from None
        self.objects += 1
        self.size_bytes += head.size_bytes
        done = self._tracer.emit(events.Shipped(path=path, cause=(ship,) if ship else (), generation=head.generation))
        shipped = await self._confirm(path, head, "ship", done)
        if upload is not None:
            await self.stager.forget(upload)
        return shipped

    def _too_slow(self, path: str) -> ArchiveUnavailable:
        return ArchiveUnavailable(
            f"{path!r} took longer to ship than {self._settings.request_lifetime_s / 2:g} s; is the origin slow? "
            "raise archive.request_lifetime_s if one request takes this long"
        )

    async def _put(self, tier: OriginTier, path: str, head: Head, condition: ArchiveCondition, ship: str) -> None:
        label = labels.label(head, self._cluster_id, ship, with_checksum=bool(tier.bucket))
        etag = await tier.archive.put(
            tier.key_of(path),
            await self.stager.read(path, head, range(labels.object_bytes(head))),
            content_type=label.content_type,
            metadata=label.metadata,
            headers=label.headers,
            tags=label.tags,
            size_bytes=labels.object_bytes(head),
            if_match=condition.if_match,
            if_absent=condition.if_absent,
        )
        if head.size_bytes <= PRESUMED_BYTES_MAX:
            self._has_our_etags[head.origin] = etag == head.etag

    async def _confirm(self, path: str, head: Head, by: Literal["ship", "probe"], event: str) -> ShipResult:
        """Record, here and on the other replicas, that the origin holds a head."""
        slot, group = self._locate(path)
        if self._node_id in group.nodes:
            decide = partial(
                on_confirm, path=path, generation=head.generation, by=by, cause=event, is_finalized=is_first(head)
            )
            committed = await self._registers.apply(path, slot, decide)
            if committed.taken:
                self._report(path, committed)
        return ShipResult(head.generation, event)

    def _report(self, path: str, committed: Committed) -> None:
        register = committed.register
        archived = Archived(path, register.archived, register.is_finalized, committed.event_id)
        self._peers.report_archived([node for node in self._locate(path)[1].nodes if node != self._node_id], archived)

    @contextlib.asynccontextmanager
    async def _turn(self, path: str) -> AsyncIterator[None]:
        await self._queues.take(path)
        try:
            yield
        finally:
            self._queues.give_back(path)


def _is_held(head: Head, seen: Seen) -> bool:
    return seen.etag == head.origin_etag if head.is_imported else holds(head, seen)
