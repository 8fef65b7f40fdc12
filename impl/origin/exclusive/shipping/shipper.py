"""Ships the head of one path to the origin, and records what the origin holds. Spec: Probe, Ship, Confirm.

Any node may ship any path, and two may do so concurrently: a shipment replaces only what its sender saw in the origin,
so one of the two is refused and probes again. The decisions are in `impl/protocol/tiering.py`; `write_back.py` decides
when to ship, and `order/` what must be shipped before. A large body is staged first (`staging/`), so that its
shipment is one short request, too.

The register of a version is shipped in the same way, and becomes a record (`versions/`).
"""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from impl.base.errors import (
    AmberioError,
    DiskFailed,
    DiskFull,
    ObjectAltered,
    ObjectRefused,
    OriginChanged,
    OriginConflict,
    OriginUnavailable,
    ReplacedMeanwhile,
)
from impl.base.model import Head, Rank, attribute, is_version, present
from impl.config.tiers import DEFAULT_START
from impl.node.context import NodeContext
from impl.node.coordinator.attempts import AttemptQueues
from impl.node.coordinator.reader import ChosenHead, Reader
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.assigner import Assigner
from impl.origin.exclusive.shipping.order.backlog import ShipmentTotals
from impl.origin.exclusive.shipping.order.barriers import Barriers, HeldBack
from impl.origin.exclusive.shipping.order.kept import KeptHeads
from impl.origin.exclusive.shipping.running import RunningShipments
from impl.origin.exclusive.shipping.staging.records import StagedUpload
from impl.origin.exclusive.shipping.staging.stager import Stager, UploadLost, needs_staging
from impl.origin.exclusive.shipping.stores.examination import Examination
from impl.origin.exclusive.shipping.stores.nested_keys import NestedKeys
from impl.origin.exclusive.shipping.versions.order import FlushAll, ShipmentOrder
from impl.origin.exclusive.shipping.versions.store import RecordStore
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.interface import PUTS_MAX, OriginCondition
from impl.origin.remote.client.exchange import in_exchange
from impl.protocol import events
from impl.protocol.lineage import is_first, lineage_of, may_have_undone
from impl.protocol.messages import Archived
from impl.protocol.order import due, needs_seal, order_of
from impl.protocol.tiering import (
    NOTHING,
    Seen,
    as_ours,
    holds,
    is_conflict,
    is_foreign,
    is_held_as,
    on_confirm,
    on_finalize,
    on_invalidate,
    way_of,
)
from impl.protocol.versions import ENTRY, has_history
from impl.storage.steps import Committed

RECENT_S: Final = 2.0
"""The age up to which a head is sent without a look at whether it has been replaced."""
PROBES_MAX: Final = 8
"""The maximum number of times that one shipment probes the origin while others write there concurrently."""
HEAD_AGE_S_MAX: Final = 1.0
"""The age at which a head is read again before it is shipped, because a newer head may have overtaken it."""


BeforeRemoval = Callable[[str, Head], Awaitable[None]]
"""A function that waits until the removal of a path may be shipped. It raises Overloaded if that takes too long."""


class ShipResult(msgspec.Struct, frozen=True):
    """The result of a shipment: the origin holds `generation` of the path, or a newer one.

    `generation` is 0 if the path has no head. `event` is the id of the trace event that shows the result, or "".
    """

    generation: int
    event: str
    sent: Head | None = None
    """The head that this very shipment has sent, or None if nothing had to be sent."""
    is_owed: bool = True
    """False if nothing is left to ship: the path's register has been forgotten, or its object came from the origin."""
    kept: Head | None = None
    """The head, if it is a kept one that can now be released."""


class ProbeResult(msgspec.Struct, frozen=True):
    """A head, together with the object that a probe has found under its key at the origin.

    `event` is the id of the Probe trace event. `began_s` is the monotonic time at which the read or write that returned
    the head began.
    """

    head: Head
    seen: Seen
    event: str
    began_s: float

    @property
    def is_held(self) -> bool:
        """Whether the origin holds the head or a newer one. A deleted head is held if there is no object."""
        return holds(self.head, self.seen)


class _Permits(NamedTuple):
    """What a shipment may do; see `Shipper._ship`."""

    may_send: bool
    may_delete: bool
    has_passed: bool


class Shipper:
    """The component that writes heads to their exclusive origins. On one node, shipments of a path run in turn."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        assigner: Assigner,
        reader: Reader,
        stager: Stager,
        flush_all: FlushAll,
        barriers: Barriers,
        kept: KeptHeads,
        totals: ShipmentTotals,
        before_removal: BeforeRemoval,
        examination: Examination,
        nested_keys: NestedKeys,
    ) -> None:
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._is_replica = context.is_replica
        self._site = context.site_name
        self._settings = context.settings.shipping
        self._resolver = resolver
        self._assigner = assigner
        self._registers = context.store.registers
        self._peers = context.peers
        self._reader = reader
        self.stager = stager
        self.barriers = barriers
        self.kept = kept
        self.running = RunningShipments(context, resolver)
        self.order = ShipmentOrder(self, assigner, reader, flush_all)
        self.records = RecordStore(self._site, reader, stager, context.clock)
        self._awaited_by_clients: set[str] = set()
        self._shipped_for_others: OrderedDict[str, int] = OrderedDict()
        """The generations of the last versions that this node has shipped without being their replica."""
        self._shipped_max = context.settings.advanced.shipment_timers_max
        self._tracer = context.tracer
        self._clock = context.clock
        self._queues = AttemptQueues(context.settings.advanced)
        self.staging: set[str] = set()
        """The paths whose parts are being sent."""
        self._before_removal = before_removal
        self._totals = totals
        self._examination = examination
        self._nested_keys = nested_keys

    async def ship_in_order(self, path: str, *, trusts_record: bool = False) -> ShipResult | None:
        """Wait for the earlier writes that a path's head needs, which the schedulers ship, and then ship the head.

        Raises the errors of `Barriers.wait`, and those of `ship` except HeldBack.
        """
        while True:
            try:
                return await self.ship(path, trusts_record=trusts_record)
            except HeldBack as held:
                await self.barriers.wait(held)

    async def ship(self, path: str, may_send: bool = True, *, trusts_record: bool = False) -> ShipResult | None:
        """Ship a path's kept heads and then its current head, and record each shipment on the replicas.

        This takes the steps Probe, Ship and Confirm of Tiering.tla.

        Args:
            may_send: Whether the head may be written to the origin. If false, the origin is only probed.
            trusts_record: Whether to skip all requests for a head that is already recorded as shipped.

        Returns:
            The result, or None if the origin lacks the head and `may_send` is false.

        Raises:
            HeldBack: Earlier writes must be shipped first.
            Overloaded: A late request could still destroy the head's body at the origin.
            OriginConflict: Another writer's object is under the key.
            OriginUnavailable: The origin has failed. The head may have been stored, or may still arrive.
            AmberioError: The origin has refused a request, or the head or its body cannot be read.
        """
        for _ in range(PROBES_MAX):
            # not within the turn, for which the shipments that come first may wait
            may_delete = await self.order.before_record(path) if may_send and is_version(path) else True
            async with self._turn(path):
                known = await self._known(path)
                if trusts_record and known.head and known.head.origin and await self._is_recorded(path, known.head):
                    return ShipResult(known.head.generation, "")
                if (shipped := await self._ship(path, known, may_send, may_delete=may_delete)) or may_delete:
                    return shipped
        raise OriginUnavailable(f"{path!r} keeps changing; try again")

    async def ship_version(self, path: str) -> Head | None:
        """Ship a version's register, without the shipments that `ShipmentOrder` would put before it.

        A register that is recorded as shipped takes no request. Returns its head, or None without shipping anything if
        it is missing or deleted. It waits at no barrier, so it must be older than the change that it precedes. Raises
        the errors of `ship`.
        """
        async with self._turn(path):
            if (head := (known := await self._known(path)).head) is None or head.deleted:
                return None
            if head.origin and not await self._is_recorded(path, head):
                await self._ship(path, known, may_send=True, may_delete=False, has_passed=True)
            return head

    async def copy_linked(self, path: str) -> None:
        """Give the version register `path` a body of its own at the origin, if its record has a link.

        Raises the errors of `RecordStore.copy_linked`, and of reading the register.
        """
        async with self._turn(path):
            head = await self._reader.head(path)
            if head is not None and not head.deleted and (tier := await self._resolver.find(path, head)):
                await self.records.copy_linked(tier, path, head)

    async def resolve(self, path: str) -> None:
        """Run a consensus round, so that a head which only a minority has accepted is either chosen or replaced.

        Raises the errors of a write, such as NoQuorum.
        """
        await self._reader.chosen_again(path)

    async def through(self, path: str, known: ChosenHead) -> None:
        """Ship the head that a write-through has just committed, while its client waits for the response.

        Raises the errors of `ship_in_order`.
        """
        while held := await self._through(path, known):
            await self.barriers.wait(held)

    async def _through(self, path: str, known: ChosenHead) -> HeldBack | None:
        async with self._turn(path):
            self._awaited_by_clients.add(path)
            try:
                shipped = await self._ship(path, known, may_send=True)
            except HeldBack as held:
                return held
            finally:
                self._awaited_by_clients.remove(path)
            assert shipped is not None  # it may send
            if shipped.is_owed:  # Otherwise the write was replaced while it waited, and there was nothing to ship.
                cause = tuple(filter(None, (known.event, shipped.event)))
                generation = known.head.generation if known.head else 0
                self._tracer.emit(events.Respond(path=path, cause=cause, generation=generation))
            return None

    async def finalize(self, path: str, archived: int, waited_s: float) -> bool | None:
        """Check that the origin still holds a shipped generation, once no older request can arrive there any more.

        The result is recorded in the register (Finalize or Invalidate in Tiering.tla).

        Args:
            archived: The generation that is recorded as shipped.
            waited_s: The time since it was recorded.

        Returns:
            True if the origin holds the generation. False if it does not, in which case the head is queued again. None
            if there is nothing to check, because there is a newer head or another replica has finalized this one.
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
            if is_version(path):
                await self.records.finalize(await self._resolver.holding(path, known.head), path, known.head)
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
        """Ask the origin whether it holds this head now, and record nothing. Raises OriginError if that fails."""
        return is_held_as(head, await self.seen(path, head))

    async def seen(self, path: str, head: Head) -> Seen:
        """Return what the origin now holds under a head's key, and record nothing. Raises OriginError on failure.

        An object that did not come from the head's register has the generation 0 in the result.
        """
        return as_ours(head, await self._seen(path, head))

    async def _ship(
        self, path: str, known: ChosenHead, may_send: bool, *, may_delete: bool = True, has_passed: bool = False
    ) -> ShipResult | None:
        """Ship a head, and then ship again any newer head that this shipment may have undone.

        The origin's conditions compare only bytes, so a request can undo a newer one that has overtaken it, as with a
        change of tags. If this node cannot repair that, a flush or the finalization does. `has_passed` says that the
        head need not wait at a barrier.
        """
        with self.running.tracking(path, due(known.head).generation if known.head else 0):
            for _ in range(PROBES_MAX):
                shipped = await self._ship_chain(path, known, _Permits(may_send, may_delete, has_passed))
                if shipped is None or shipped.sent is None or is_version(path):  # records all differ in bytes
                    break
                try:
                    known = await self._reader.known(path)
                except AmberioError:
                    break
                if known.head is None or known.head.is_imported or known.head.origin != shipped.sent.origin:
                    break
                if not may_have_undone(shipped.sent, known.head):
                    break
        return shipped

    async def _ship_chain(self, path: str, known: ChosenHead, permits: _Permits) -> ShipResult | None:
        """Ship and release kept heads until the origin has the generation of `known`, or a later one."""
        wanted = known.head.generation if known.head else 0
        shipped = await self._ship_once(path, known, permits)
        while shipped is not None:
            if (kept := shipped.kept) is None:
                break
            with contextlib.suppress(ReplacedMeanwhile):
                await self.kept.release(path, kept)
            if kept.generation >= wanted and not order_of(kept).is_given_up:
                break
            shipped = await self._ship_once(path, None, permits)
        return shipped

    async def _ship_once(self, path: str, known: ChosenHead | None, permits: _Permits) -> ShipResult | None:
        """Ship the first entry of a path's chain."""
        is_in_doubt, has_waited, prepared, altered = False, False, 0, 0
        may_send, may_delete, has_passed = permits
        passed: tuple[int, Rank | None] | None = None
        upload: StagedUpload | None = None
        for _ in range(PROBES_MAX):
            if known is None or self._is_stale(known) or self._left_s(known.began_s) <= 0:  # as after a slow lookup
                known = await self._known(path)
            if known.head is None:
                return ShipResult(0, "", is_owed=False)
            if known.head.is_imported:  # its body is there, and nowhere else
                return ShipResult(known.head.generation, "", is_owed=False)
            if not known.head.origin:  # a replica that has queued it is behind, or has a head that was not chosen
                await self.resolve(path)
                return ShipResult(known.head.generation, "")
            if may_send and await self._seal(path, known.head, is_slow=False):
                known = await self._known(path)
            if (current := known.head) is None or (head := await self._due(path, current)) is None:
                known = None
                continue
            kept, place = head if current.kept else None, (head.generation, order_of(head).awaits)
            is_recorded = await self._is_recorded(path, head)
            if kept and is_recorded:
                return ShipResult(head.generation, "", kept=kept)
            is_free = not may_send or has_passed or is_recorded or place == passed
            held = None if is_free else await self.barriers.check(path, head)
            passed = passed if held else place
            if order_of(head).is_given_up:
                if held:
                    raise held
                return ShipResult(head.generation, "", kept=kept) if may_send else None
            if not held:
                if is_removal(head) and not has_passed:  # The checkpoint may wait for the change that it goes with.
                    await self._before_removal(path, head)
                if head.generation != prepared and (is_version(path) or has_history(head)):
                    await self._prepare(path, current, head, may_send)
                    prepared = head.generation
                    if self._left_s(known.began_s) <= self._settings.request_lifetime_s / 4:
                        continue  # with a head that is read again
                if not await self._note_deletion(path, head, may_send and may_delete):
                    return None
            probed = await self._probe(path, known, head)
            known = None
            if probed is None:
                continue
            if probed.is_held and held and has_history(head) and not head.deleted:
                passed = place  # Its versions may still have to be queued.
                continue
            if probed.is_held and not (held and (has_history(head) or await self._needs_note(path, head))):
                return replace(await self._confirm(path, head, "probe", probed.event), kept=kept)
            tier = await self._resolver.holding(path, head)
            with contextlib.suppress(DiskFull, DiskFailed):  # Shipping must go on, because it frees space.
                await tier.monitor.record_presence()
            if is_conflict(head, probed.seen):
                await self._admit(tier, path, head, probed.seen)
                continue
            if held:
                raise held
            if not may_send or (head.deleted and not may_delete):
                return None
            if not tier.can_hold(path):
                raise ObjectRefused(tier.no_key(path))
            if head.size_bytes and tier.may_be_directory(path):
                raise ObjectRefused("a key that ends with '/' may be a directory there, without a body; rename it")
            await self._examination.require_conditions(tier)
            if not head.deleted:
                await self._nested_keys.before_shipment(tier, path, is_new=not probed.seen.is_present)
            upload = await self._upload_of(tier, path, head, upload)
            if (upload or _is_staged(tier, path, head)) and not (upload and upload.is_whole):
                await self._seal(path, current, is_slow=True)
                upload = await self._stage(tier, path, head, upload)
                continue
            if order_of(head).rank >= Rank.OVERWRITE and lineage_of(head).has_returned:
                await self.running.require_no_older(path, head)
            # A path waits in line only once, and never while a write-through may be waiting for its turn.
            is_urgent = has_waited or tier.mode_of(path) == "write_through"
            try:
                async with tier.sending(0 if upload else _put_bytes(path, head), is_urgent=is_urgent):
                    if fresh := await self._still_due(path, probed, may_be_replaced=is_urgent or upload is not None):
                        self.barriers.trace.ship(path, head, is_recorded)
                        return replace(await self._send(tier, path, fresh, upload), kept=kept)
                has_waited = True
            except UploadLost:
                upload = None
            except ObjectAltered as error:
                await self._admit_altered(path, head, error.reply.etag)
                if (altered := altered + 1) == PUTS_MAX:
                    raise
            except (OriginChanged, ReplacedMeanwhile):
                pass
            except OriginUnavailable:
                # perhaps only the response was lost: probe again
                if is_in_doubt:
                    raise
                is_in_doubt = True
        raise OriginUnavailable(f"{path!r} keeps changing in the origin; try again")

    async def _seal(self, path: str, head: Head, *, is_slow: bool) -> bool:
        """Seal a head that might otherwise be replaced before every shipment, and return whether it needed that."""
        if head.kept or not needs_seal(head, is_slow) or path in self._awaited_by_clients:
            return False
        if await self._is_recorded(path, head):
            return False
        with contextlib.suppress(DiskFull, DiskFailed):  # Shipping must go on, because it frees space.
            await self.kept.seal(path)
        return True

    async def _due(self, path: str, head: Head) -> Head | None:
        """Return the entry of a chain that is to be shipped, or None if the head must be read again."""
        with contextlib.suppress(ReplacedMeanwhile):
            return await self.kept.due(path, head) if head.origin and not head.is_imported else None
        return None

    async def _still_due(self, path: str, probed: ProbeResult, *, may_be_replaced: bool) -> ProbeResult | None:
        """Return a probe that is recent enough to send its head now, or None if the shipment must begin again.

        A shipment may have waited long for the link. The wait must not use up its deadline. Unless `may_be_replaced` is
        true, the link is not spent on a head that has been replaced without being kept.
        """
        generation = probed.head.generation
        if self._left_s(probed.began_s) > self._settings.request_lifetime_s / 4:
            if not may_be_replaced and self._clock.monotonic_s() - probed.began_s > RECENT_S:
                with contextlib.suppress(AmberioError):  # This node's own copy is only a hint.
                    if (own := (await self._registers.read(path)).head) and due(own).generation > generation:
                        return None
            return probed
        known = await self._known(path)
        if known.head is None or (due(known.head).generation, known.head.origin) != (generation, probed.head.origin):
            return None
        again = await self._probe(path, known, probed.head if known.head.kept else known.head)
        return again if again and again.seen == probed.seen else None

    async def _prepare(self, path: str, current: Head, head: Head, may_send: bool) -> None:
        """Send the versions or the body that must precede a head."""
        if not is_version(path):
            await self.order.before_object(path, current, head, may_send)
        elif may_send and not head.deleted and (tier := await self._resolver.holding(path, head)).can_hold(path):
            with self._staging(path) if needs_staging(tier, head) else contextlib.nullcontext():
                await self.records.put_body(tier, path, head)

    async def _note_deletion(self, path: str, head: Head, may_send: bool) -> bool:
        """Write a note to the target of a move that a path is deleted. Return False if a needed note is missing.

        A recovery needs the note to tell a deleted path from one that has not moved yet. The note only hides the former
        origin's copy, so it may arrive late, and stays if the path is written again.
        """
        if (tier := await self._needs_note(path, head)) and may_send:
            await tier.origin_bucket.put(tier.deletion_key(path), b"")
        return may_send or tier is None

    async def _needs_note(self, path: str, head: Head) -> OriginTier | None:
        """Return the target of a move if it lacks the note that a head is a deletion, and otherwise None."""
        if not head.deleted or head.origin.startswith(DEFAULT_START):
            return None
        route = await self._resolver.route(path)
        if route.transfer != "move" or (tier := route.target) is None or tier.id != head.origin:
            return None
        return None if await tier.find(tier.deletion_key(path)) else tier

    async def _admit(self, tier: OriginTier, path: str, head: Head, seen: Seen) -> None:
        """Let shipments replace an object that the path's register has not shipped, or raise OriginConflict."""
        if not await self._may_admit(tier, path, head, seen):
            raise OriginConflict(f"someone else has written the origin's object, whose ETag is {seen.etag}")
        is_predecessor = not is_version(path) and not await self._resolver.is_stale(tier, path, seen)
        await self._assigner.admit(path, seen.etag or "", precedes=head.generation if is_predecessor else 0)

    async def _may_admit(self, tier: OriginTier, path: str, head: Head, seen: Seen) -> bool:
        """Return whether a head may replace an object at the origin that its own register has not shipped."""
        if is_version(path):
            await self.records.displace(tier, path, seen.etag or "")
            return True
        if self._resolver.hides(tier, seen):
            return False
        if await self._resolver.is_stale(tier, path, seen):
            return True
        if seen.is_inherited and seen.name and not head.deleted and seen.name == records.name_of(head):
            return True  # this very version, which a site that was lost during a detach had already moved
        if head.blind_since and not is_foreign(seen, await tier.exclusive_since_ms(self._reader), head.blind_since):
            return True
        return tier.is_folder(path, seen.etag)

    async def _admit_altered(self, path: str, head: Head, etag: str) -> None:
        """Let shipments replace the wrong bytes that the origin has stored. They look like another writer's object."""
        if (await self._seen(path, head)).etag == etag:
            await self._assigner.admit(path, etag)

    async def _upload_of(
        self, tier: OriginTier, path: str, head: Head, own: StagedUpload | None
    ) -> StagedUpload | None:
        """Return the multipart upload that has been begun for a head, or None.

        `own` is the upload that this shipment has staged so far. It is aborted if it belongs to another head.
        """
        if own is not None:
            if own.is_of(head):
                return own
            await self.stager.abort(own)
        return await self.stager.find(tier, path, head) if _is_staged(tier, path, head) else None

    async def _stage(self, tier: OriginTier, path: str, head: Head, begun: StagedUpload | None) -> StagedUpload | None:
        with self._staging(path), contextlib.suppress(ReplacedMeanwhile):
            return await self.stager.stage(tier, path, head, begun)
        return None

    @contextlib.contextmanager
    def _staging(self, path: str) -> Iterator[None]:
        self.staging.add(path)
        try:
            yield
        finally:
            self.staging.remove(path)

    async def _known(self, path: str) -> ChosenHead:
        """Return a path's chosen head, after reassigning it if its origin has been detached.

        A deletion that only this replica remembers is resolved by a new round, or it would stay queued forever.
        """
        known = await self._reader.known(path)
        if known.head and known.head.origin and await self._resolver.find(path, known.head) is None:
            await self._assigner.assign(path)  # its origin was detached meanwhile
            known = await self._reader.known(path)
        if known.head is not None:
            return known
        own = present((await self._registers.read_or_bypass(path)).head)
        return await self._reader.chosen_again(path) if own is not None and own.deleted else known

    async def _is_recorded(self, path: str, head: Head) -> bool:
        if self._shipped_for_others.get(path) == head.generation:
            return True
        return (await self._registers.read_or_bypass(path)).archived >= head.generation

    def _is_stale(self, known: ChosenHead) -> bool:
        return self._clock.monotonic_s() - known.began_s > HEAD_AGE_S_MAX

    def _left_s(self, began_s: float) -> float:
        """Return the seconds for which a head that was read at `began_s` may still be sent.

        The limit is half a request lifetime. The other half lets the last request arrive or die.
        """
        return began_s + self._settings.request_lifetime_s / 2 - self._clock.monotonic_s()

    async def _probe(self, path: str, known: ChosenHead, head: Head) -> ProbeResult | None:
        """Read and trace what the origin holds for `head`, which is the known head or one that it keeps.

        Returns None if a newer head must be read first.
        """
        current = known.head or head
        is_kept = head.generation < current.generation
        await self._registers.read_or_bypass(path)  # traces the register as this incarnation found it
        with in_exchange(known.event):
            seen = await self._seen(path, head, is_new=is_first(head))
        if seen.generation > current.generation:
            # read after the probe: whatever the origin holds was chosen before
            newest = await self._reader.known(path)
            if newest.head is None or newest.head.generation != current.generation:
                return None
        seen = as_ours(current, seen)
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
                is_kept=is_kept,
                kept_etag=head.etag if is_kept else None,
            )
        )
        return ProbeResult(head, seen, event, known.began_s)

    async def _seen(self, path: str, head: Head, *, is_new: bool = False) -> Seen:
        tier = await self._resolver.holding(path, head)
        if not tier.can_hold(path):
            if head.deleted and await tier.lists_unaddressable(path):
                raise ObjectRefused("the origin has this key, which it could take for another; delete it there")
            return NOTHING
        about = await (tier.find_unexpected if is_new else tier.find)(tier.key_of(path))
        return NOTHING if about is None else labels.seen(about, self._site)

    async def _send(self, tier: OriginTier, path: str, probed: ProbeResult, upload: StagedUpload | None) -> ShipResult:
        head, seen = probed.head, probed.seen
        condition = OriginCondition(seen.etag, not seen.is_present)
        if labels.needs_record(head, self._site, with_checksum=bool(tier.bucket)):
            await self.records.put_label(tier, path, head)
        signature = await self._resolver.site.sign(path, head)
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
                    await tier.origin_bucket.delete(tier.key_of(path), if_match=seen.etag)
                elif upload is not None:
                    await self.stager.complete(tier, upload, condition)
                elif is_version(path):
                    await self.records.put_record(tier, path, head, seen, ship, signature=signature)
                else:
                    await self._put(tier, path, head, condition, ship, signature)
        except TimeoutError:
            raise self._too_slow(path) from None
        self._totals.objects += 1
        self._totals.size_bytes += head.size_bytes
        done = self._tracer.emit(events.Shipped(path=path, cause=(ship,) if ship else (), generation=head.generation))
        shipped = await self._confirm(path, head, "ship", done)
        if upload is not None:
            await self.stager.forget(upload)
        await self.records.delete_replaced(tier, path, head, seen)
        return replace(shipped, sent=head)

    def _too_slow(self, path: str) -> OriginUnavailable:
        return OriginUnavailable(
            f"{path!r} took longer to ship than {self._settings.request_lifetime_s / 2:g} s; is the origin slow? "
            "raise archive.request_lifetime_s if one request takes this long"
        )

    async def _put(
        self, tier: OriginTier, path: str, head: Head, condition: OriginCondition, ship: str, signature: str
    ) -> None:
        label = labels.label(
            head, self._site, ship, with_checksum=bool(tier.bucket), key=tier.key_of(path), signature=signature
        )
        await tier.origin_bucket.put(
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

    async def _confirm(self, path: str, head: Head, by: Literal["ship", "probe"], event: str) -> ShipResult:
        """Record, here and on the other replicas, that the origin holds a head."""
        slot, _ = self._locate(path)
        if self._is_replica(slot):
            decide = partial(
                on_confirm, path=path, generation=head.generation, by=by, cause=event, is_finalized=is_first(head)
            )
            try:
                committed = await self._registers.apply(path, slot, decide)
            except (DiskFull, DiskFailed):
                if path not in self._awaited_by_clients:
                    raise
                return ShipResult(head.generation, event)  # the origin has it, as the other replicas find by a probe
            if committed.taken:
                self._report(path, committed)
        elif is_version(path):
            self._shipped_for_others[path] = head.generation
            if len(self._shipped_for_others) > self._shipped_max:
                self._shipped_for_others.popitem(last=False)
        return ShipResult(head.generation, event)

    def _report(self, path: str, committed: Committed) -> None:
        register = committed.register
        archived = Archived(path, register.archived, register.is_finalized, committed.event_id)
        self._peers.report_archived([node for node in self._locate(path)[1].nodes if node != self._node_id], archived)

    @contextlib.asynccontextmanager
    async def _turn(self, path: str) -> AsyncIterator[None]:
        await self._queues.take(path)
        try:
            async with self._registers.used(path):
                yield
        finally:
            self._queues.give_back(path)


def is_removal(head: Head) -> bool:
    """Return whether shipping a head deletes an object or a version, or hides it behind a delete marker."""
    return head.deleted or attribute(head.attributes, ENTRY).endswith("marker")


def _put_bytes(path: str, head: Head) -> int:
    """Return about how many bytes of its body a shipment without staged parts sends."""
    is_sent = not head.deleted and not (is_version(path) and records.is_separate(head.stored_bytes))
    return head.stored_bytes if is_sent else 0


def _is_staged(tier: OriginTier, path: str, head: Head) -> bool:
    return not is_version(path) and needs_staging(tier, head)
