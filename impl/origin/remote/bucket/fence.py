"""The fence of an exclusive origin: an object that names the one site which may write there. Spec: Fence.tla.

A site is one cluster's disks; `amberio recover` makes a new site of the same lineage, with a higher epoch. A node
writes only under a lease, which is a recent read of the fence. So an idle node sends nothing. Nobody waits before
claiming a released fence, so a lease serves further writes only for as long as its bucket uses the origin.

Every write of a client first passes `OriginFence.admit`, in any mode. Write-back must go on in an outage, and a write
that is never shipped must not claim the fence. So an admission rests on an *inspection*, a read that writes nothing:

- A write is admitted if a read that began less than a lease before the write has allowed this site. A recovery waits
  for longer than that, so the replaced site admits no write that arrives after its successor has opened.
- Otherwise the write waits for such a read. All waiting writes share one.
- If the origin is unreachable, writes are admitted until it answers any request. A slow origin is not unreachable.
- A node that the fence has refused admits nothing, and records that on its disks.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Literal, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import (
    AmberioError,
    Fenced,
    NewerFormat,
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    OriginError,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
    OriginUnusable,
)
from impl.base.formats import format_in, require_known
from impl.origin.definition.origin import SITE_START
from impl.origin.remote.bucket.fence_trace import FenceTrace
from impl.origin.remote.bucket.interface import OriginBucket
from impl.origin.remote.bucket.retries import InDoubt
from impl.origin.remote.client.exchange import in_exchange
from impl.origin.remote.client.link import KEY_CODES, PROBE_EVERY_S, OriginLink
from impl.protocol import site_events as events
from impl.storage.records import NodeRecords
from impl.tracing.tracer import NoTrace, Tracer

FORMAT: Final = 1
FENCE_KEY: Final = SITE_START + "fence"
FENCE_BYTES_MAX: Final = 4096
WAIT_LEASES: Final = 1.5
"""The number of lease periods for which a site waits when it takes an origin over.

The extra half allows for different clock rates, and lets the last requests of the former owner arrive.
"""
ATTEMPTS_MAX: Final = 8
INSPECTIONS_MAX: Final = 2
"""The number of reads for which a write waits. The first may have begun too long before the write."""
CHECK_S: Final = 1.0
FOLDERS_MAX: Final = 8
REMEMBERED: Final = (
    "the origin belonged to another site when this node last read its fence; send clients there, or run "
    "`amberio recover` if that site is lost"
)
REPLACED: Final = "`amberio recover` has given the origin to another site"
"""The beginning of a refusal by a successor, which has replaced the whole site and not only one origin's owner."""
PERMISSIONS: Final = (
    "the origin's key needs s3:GetObject on the fence and s3:ListBucket on the bucket, without which S3 answers 403 "
    "for a fence that does not exist yet"
)
REJECTED: Final = "the origin rejects the key itself; check its id, its secret, its expiry and this node's clock"

log = structlog.get_logger(__name__)


class SiteIdentity(msgspec.Struct, frozen=True):
    """The identity of a site (the disks of one cluster), by which a fence names its owner.

    `id` is random. `epoch` is 0 for a new cluster, and rises with each recovery. `lineage` is the id of the site with
    epoch 0 from which this site descends.
    """

    id: str
    lineage: str
    epoch: int = 0

    def replaces(self, other: "SiteIdentity") -> bool:
        """Return whether this site was recovered from the other site, directly or indirectly."""
        return self.lineage == other.lineage and self.epoch > other.epoch


class FenceRecord(msgspec.Struct, frozen=True):
    """The content of a fence, which is the object that names the one site that may write to an origin.

    In the state `held`, the owner may write for `lease_s` after each read of the fence. In `taking`, a new owner is
    waiting for the leases of the former owner to expire. In `released`, the origin has been detached.
    """

    owner: SiteIdentity
    state: Literal["taking", "held", "released"]
    lease_s: float
    format: int = FORMAT


async def read_fence(origin_bucket: OriginBucket, prefix: str) -> tuple[FenceRecord, str] | tuple[None, None]:
    """Return the content and the ETag of the fence below a prefix, or (None, None) if there is no fence.

    Raises OriginCorrupted if the fence is damaged, NewerFormat if a later release has written it, and another
    OriginError if the request fails.
    """
    try:
        fetched = await origin_bucket.get(prefix + FENCE_KEY, 0, FENCE_BYTES_MAX)
        body = b"".join([chunk async for chunk in fetched.chunks])
        require_known(prefix + FENCE_KEY, format_in(body), FORMAT)
        return msgspec.json.decode(body, type=FenceRecord), fetched.about.etag
    except NotAtOrigin:
        return None, None
    except (msgspec.DecodeError, UnicodeError, OriginCorrupted) as error:
        remedy = "make sure that no other site runs, and delete it"
        raise OriginCorrupted(f"{prefix}{FENCE_KEY} is damaged ({error}); {remedy}") from None


async def read_owner(origin_bucket: OriginBucket, prefix: str) -> SiteIdentity | None:
    """Return the site that holds the fence below a prefix, or None if no site does.

    A fence that the cluster's key may not read counts as absent. Raises OriginError if the read fails otherwise.
    """
    try:
        found, _ = await read_fence(origin_bucket, prefix)
    except OriginRefused as error:
        if error.reply.status not in (401, 403):
            raise
        return None
    return found.owner if found is not None and found.state != "released" else None


async def find_owner(origin_bucket: OriginBucket, prefix: str) -> tuple[str, SiteIdentity] | None:
    """Return the nearest prefix, at or above `prefix`, whose fence a site holds, together with that site.

    Returns None if there is no such fence. Raises the errors of `read_owner`.
    """
    ends = [0, *(at + 1 for at, character in enumerate(prefix) if character == "/")]
    for each in (prefix[:end] for end in reversed(ends[-FOLDERS_MAX:])):
        if owner := await read_owner(origin_bucket, each):
            return each, owner
    return None


def next_record(found: FenceRecord | None, held: FenceRecord, may_claim: bool) -> FenceRecord | None:
    """Return the record that a site writes next to acquire a fence, or None if the site may not have the origin.

    A site that replaces the current owner first writes the state `taking`. Spec: MayWrite in Fence.tla.

    Args:
        found: The current content of the fence, or None if there is no fence.
        held: The record that the site wants the fence to have in the end.
        may_claim: Whether the site may claim a fence that has been released.
    """
    if found is None:
        return held
    if found.state == "released":
        return held if may_claim and not found.owner.replaces(held.owner) else None
    if held.owner.replaces(found.owner):
        return replace(found, owner=held.owner, state="taking")
    return held if found.owner == held.owner else None


class Inspection(NamedTuple):
    """The means by which a node reads a fence to find out whether its site has been replaced.

    The result is kept on disk: the counter named `key` in `records` is 1 while the fence refuses the site.
    """

    records: NodeRecords
    key: str
    timeout_s: Callable[[], float]
    """Returns how long the origin may take to respond before it counts as unreachable."""
    link: OriginLink
    may_begin: Callable[[], bool]
    """Returns False while a recovered site must leave its origins alone. It serves no clients then."""
    disk: str
    """Identifies the node, its disk generation and the origin in traces. It omits `key`, so that a wrong key shows."""
    on_successor: Callable[[], Awaitable[None]]
    """Is awaited after each read that shows a successor of this site. It may raise AmberioError."""


class Instant(NamedTuple):
    """A time on both clocks. The monotonic one is not enough, because it stands still while a machine is suspended."""

    monotonic_s: float = -math.inf
    wall_ms: float = -math.inf

    @staticmethod
    def now(clock: Clock) -> "Instant":
        return Instant(clock.monotonic_s(), clock.now_ms())

    def plus(self, duration_s: float) -> "Instant":
        return Instant(self.monotonic_s + duration_s, self.wall_ms + 1000 * duration_s)

    def is_before(self, other: "Instant") -> bool:
        return self.monotonic_s < other.monotonic_s and self.wall_ms < other.wall_ms


class OriginFence:
    """A node's lease on an origin's fence, which is the object that names the one site that may write there.

    The attribute `refusal` says why this site may not write, according to the last read of the fence. It is "" if no
    refusal is known.
    """

    def __init__(
        self,
        origin_bucket: OriginBucket,
        prefix: str,
        identify: Callable[[], Awaitable[SiteIdentity]] | None,
        clock: Clock,
        *,
        lease_s: float,
        is_recovered: bool = False,
        may_claim: bool = False,
        inspection: Inspection | None = None,
        is_in_use: Callable[[], Awaitable[bool]] | None = None,
        tracer: Tracer,
        traced_as: str = "",
    ) -> None:
        """Create the lease without reading the fence yet.

        Args:
            origin_bucket: The origin, without a guard, because the fence's own requests cannot wait for a lease.
            identify: Returns this site's identity. If it is None, there is no fence and all writes are allowed.
            lease_s: The duration of leases that this site writes into the fence.
            is_recovered: Whether this site was made by a recovery, and so must take the origin before reading it.
            may_claim: Whether a released origin may be claimed. It must be false for a node that may merely have missed
                the detachment.
            inspection: The settings for `inspect`, or None if the fence is never inspected.
            is_in_use: Returns whether the origin's bucket is known to still use it, so that the fence cannot have been
                released. It raises nothing. None is for an origin that is never released.
            traced_as: The name of the behaviour to which the trace events belong. The default is the fence's key.
        """
        key, disk = prefix + FENCE_KEY, inspection.disk if inspection else ""
        process = events.Process(tracer.new_id(), disk, may_claim)
        self.trace = FenceTrace(tracer if identify else NoTrace(), clock, key, traced_as or key, process)
        self.origin_bucket = origin_bucket
        self._prefix = prefix
        self._identify = identify
        self._clock = clock
        self._lease_s = lease_s
        self.is_recovered = is_recovered
        self._may_claim = may_claim
        self._is_in_use = is_in_use
        self._lease_until = self._admits_until = Instant()
        self._renewal: asyncio.Task[None] | None = None
        self.refusal = ""
        self._inspection = inspection
        self._inspecting: asyncio.Task[None] | None = None
        self._answers_at_outage: int | None = None
        """The value of `OriginLink.answers` when the last read found the origin unreachable, or None if it did not."""
        self._is_cleared = False
        """Whether the disks are known to record no refusal."""
        self.is_unchecked = identify is not None
        """Whether this node has yet to read the fence since its start."""
        self.read_failure = ""
        """The reason why a reachable origin's fence cannot be read, or "". Writes then get no new admission."""
        self.is_taking = False
        """Whether the last renewal has found the fence on its way from a former site to this one."""

    def inspect(self, *, is_routine: bool = False) -> None:
        """Read the fence in the background, unless the last read has succeeded and has allowed this site.

        If `is_routine` is true, such a read counts only for as long as it admits writes.
        """
        is_in_doubt = self.is_unchecked or self.refusal or self.read_failure or self._answers_at_outage is not None
        is_in_doubt = is_in_doubt or (is_routine and not self._now().is_before(self._admits_until))
        if self._identify and self._inspection and self._inspection.may_begin() and is_in_doubt:
            self._begin_inspection(self._identify, self._inspection)

    async def admit(self) -> None:
        """Wait until a client's write may be accepted, by the rules at the head of this module (spec: AdmitWrite).

        Raises:
            Fenced: The origin belongs to another site, or has been detached.
            OriginUnusable: The origin refuses the read of the fence, or the fence is damaged.
            OriginThrottled: The origin answers, but not that read. Or this site's own identity cannot be read.
            OriginError: A recovered site has yet to take the fence, and cannot write it.
        """
        if not (self._identify and self._inspection and self._inspection.may_begin()):
            return
        await self._await_verdict(self._identify, self._inspection)
        if self._answers_at_outage is None and not self.refusal:
            await self.guard(is_write=False)  # a recovered site waits until the former site admits nothing
        await self.check(renews=False)
        self.trace.step(events.AdmitWrite)

    async def allowed_until(self) -> Instant | None:
        """Read the fence if half of the last read's lease is over, and return the end of the lease.

        No successor of this site opens before that time. The result is None if the fence refuses the site or cannot be
        read, or if the origin is known to be unreachable. Raises AmberioError if the origin throttles the read.
        """
        arrived, identify, inspection = self._now(), self._identify, self._inspection
        if not (identify and inspection and inspection.may_begin()):
            return None
        needed = arrived.plus(self._lease_s / 2)
        for _ in range(INSPECTIONS_MAX):
            if needed.is_before(self._admits_until) or self.refusal:
                break
            if self._answers_at_outage == inspection.link.answers:
                return None
            await asyncio.shield(self._begin_inspection(identify, inspection))
            if self.read_failure or self._answers_at_outage is not None:
                return None
            needed = arrived
        return self._admits_until if arrived.is_before(self._admits_until) else None

    async def hold(self) -> None:
        """Wait until this node has a lease to write, claiming or taking over the origin first if necessary.

        Raises:
            Fenced: The origin belongs to another site, or has been detached.
            OriginError: The fence cannot be read or written, or keeps changing.
        """
        for _ in range(ATTEMPTS_MAX):
            if self._identify is None or self._is_fresh():
                if self.refusal:
                    raise Fenced(self.refusal)
                return
            if self._renewal is None or self._renewal.done():
                self._renewal = asyncio.ensure_future(self._renew(self._identify))
                self._renewal.add_done_callback(lambda task: task.cancelled() or task.exception())
            await asyncio.shield(self._renewal)  # a takeover's wait outlasts the timeouts of requests
        raise OriginUnavailable(f"{self._prefix}{FENCE_KEY} keeps changing, or takes longer to read than its lease")

    async def check(self, *, renews: bool) -> None:
        """Raise Fenced if the origin is known to belong to another site.

        The check only lets a write fail early, so it ignores outages and waits for at most CHECK_S. If `renews` is
        true, an expired lease is renewed first. Otherwise the fence is read only if this node has never tried to get a
        lease, or was refused.
        """
        if self._identify and not self._is_fresh() and (renews or self.refusal or self._renewal is None):
            with suppress(OriginError, TimeoutError):
                async with asyncio.timeout(CHECK_S):
                    await self.hold()
        if self.refusal:
            raise Fenced(self.refusal)

    async def guard(self, is_write: bool) -> None:
        """Wait until a request may be sent to the origin. This is the `Guard` for `OriginBucket.guarded`.

        A write needs a lease, and raises the errors of `hold`. Once the bucket has left the origin, each write needs a
        new lease, because the fence may be released at any time. A read waits only at a recovered site, for as long as
        the former site may still write.
        """
        if is_write:
            if self._identify and self._is_in_use and not await self._is_in_use():
                self._lease_until = min(self._lease_until, self._now())
            needed_s = self.trace.now_s()
            await self.hold()
            self.trace.use_lease(events.SendWrite, needed_s)
        elif self.is_recovered and self._lease_until == Instant():
            with suppress(Fenced):
                await self.hold()

    async def release(self) -> None:
        """Mark the fence as released if this site holds it, so that any cluster can attach the origin.

        Raises OriginError if the fence cannot be read or written.
        """
        if self._identify is not None:
            exchange, asked_s = self.trace.new_exchange(), self.trace.now_s()
            found, etag = await self._read(exchange)
            if found is not None and found.state == "held" and found.owner == await self._identify():
                self.trace.read(exchange, asked_s, await self._identify(), found, etag)
                await self._write(replace(found, state="released"), etag)

    def close(self) -> None:
        """Abandon the requests in progress."""
        for task in filter(None, (self._renewal, self._inspecting)):
            task.cancel()

    def _now(self) -> Instant:
        return Instant.now(self._clock)

    def _is_fresh(self) -> bool:
        return self._now().is_before(self._lease_until)

    async def _renew(self, identify: Callable[[], Awaitable[SiteIdentity]]) -> None:
        """Read the fence, and either begin a lease or take one step towards it."""
        site = await identify()
        began = self._now()
        exchange, asked_s = self.trace.new_exchange(), self.trace.now_s()
        found, etag = await self._read(exchange)
        self.trace.read(exchange, asked_s, site, found, etag)
        self.is_taking = False
        is_ours = found is not None and (found.owner, found.state) == (site, "held")
        if not is_ours and (new := next_record(found, FenceRecord(site, "held", self._lease_s), self._may_claim)):
            self.is_taking = found is not None and found.state != "released"
            if found is not None and found.state == "taking" and new.state == "held":
                await self._clock.sleep(WAIT_LEASES * found.lease_s)
            with suppress(OriginChanged, InDoubt):  # the next read shows who has won
                await self._write(new, etag)
            return
        assert found is not None
        self._lease_until = began.plus(found.lease_s)
        await self._note("" if is_ours else self._reason(found, site), self._lease_until)

    async def _await_verdict(self, identify: Callable[[], Awaitable[SiteIdentity]], inspection: Inspection) -> None:
        """Return once a recent read has allowed or refused this site, or the origin has proved unreachable."""
        arrived = self._now()
        if self.refusal or self._answers_at_outage == inspection.link.answers:
            return
        if arrived.is_before(self._admits_until):
            if not arrived.plus(self._lease_s / 2).is_before(self._admits_until):
                self._begin_inspection(identify, inspection)  # so that the writes of a busy node never wait
            return
        reason = "the origin's fence takes too long to read"
        for _ in range(INSPECTIONS_MAX):
            try:
                await asyncio.shield(self._begin_inspection(identify, inspection))
            except OriginThrottled as error:
                reason = str(error)
                continue
            if self.refusal or self._answers_at_outage is not None or arrived.is_before(self._admits_until):
                return
            if self.read_failure:
                raise OriginUnusable("the origin's fence cannot be read; nothing was written; try again")
        raise OriginThrottled(f"{reason}; nothing was written; try again")

    def _begin_inspection(
        self, identify: Callable[[], Awaitable[SiteIdentity]], inspection: Inspection
    ) -> asyncio.Task[None]:
        if self._inspecting is None or self._inspecting.done():
            self._inspecting = asyncio.create_task(self._inspect(identify, inspection))
            self._inspecting.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._inspecting

    async def _inspect(self, identify: Callable[[], Awaitable[SiteIdentity]], inspection: Inspection) -> None:
        if self.is_unchecked and await inspection.records.counter(inspection.key) and self.is_unchecked:
            self._set_refusal(REMEMBERED)
        began, lease_until, answers = self._now(), self._lease_until, inspection.link.answers
        exchange, asked_s, site = self.trace.new_exchange(), self.trace.now_s(), None
        try:
            async with asyncio.timeout(inspection.timeout_s()):
                found, etag = await self._read_patiently(exchange, inspection.link)
        except (OriginError, TimeoutError) as error:
            self._note_failure(error, answers if answers == inspection.link.answers else None)
            return
        self._answers_at_outage = None
        try:
            refusal = "" if found is None else self._refusal_by(found, site := await identify())
        except Fenced as error:
            refusal = str(error)
        if self._lease_until != lease_until:  # a renewal has read the fence meanwhile
            return
        until = began.plus(found.lease_s if found else self._lease_s)
        may_renew = self._renewal is not None and self._renewal.done() and not (self.is_unchecked or self.refusal)
        if may_renew and found is not None and (found.owner, found.state) == (site, "held"):
            self.trace.read(exchange, asked_s, found.owner, found, etag)
            self._lease_until = until  # the shipment of the write then needs no read of its own
        else:
            self.trace.inspect(exchange, site, found, etag)
            if self.refusal and not refusal:
                self._lease_until = min(lease_until, began)  # only a renewal may turn a refusal into a lease
        await self._note(refusal, until)

    async def _read_patiently(self, exchange: str, link: OriginLink) -> tuple[FenceRecord, str] | tuple[None, None]:
        """Read the fence, and outwait a circuit that is open only because the origin's responses are late."""
        while True:
            try:
                return await self._read(exchange)
            except OriginUnavailable:
                if link.breaker.has_failed or not link.breaker.is_open:
                    raise
            await self._clock.sleep(PROBE_EVERY_S)

    def _note_failure(self, error: OriginError | TimeoutError, answers: int | None) -> None:
        """Record whether a failed inspection has shown an outage, in which write-back may go on.

        `answers` is `OriginLink.answers`, or None if the origin has answered other requests during the inspection.
        Raises OriginThrottled if the failure is neither an outage nor a refusal.
        """
        self._answers_at_outage = None
        if isinstance(error, OriginCorrupted | NewerFormat) or (
            isinstance(error, OriginRefused) and error.reply.status
        ):
            is_denied = isinstance(error, OriginRefused) and error.reply.status == 403
            is_rejected = isinstance(error, OriginRefused) and error.reply.code in KEY_CODES
            reason = f"{error}; {REJECTED if is_rejected else PERMISSIONS}" if is_denied else str(error)
            if not self.read_failure:
                log.warning("writes are refused until the origin's fence can be read", reason=reason)
            self.read_failure = f"the fence cannot be read: {reason}"
            return
        self.read_failure = ""
        if answers is None or (isinstance(error, OriginThrottled) and error.reply.status):
            raise OriginThrottled("the origin is too busy to show its fence")
        self._answers_at_outage = answers
        self.trace.step(events.MissFence)

    def _refusal_by(self, found: FenceRecord, site: SiteIdentity) -> str:
        may_hold = next_record(found, FenceRecord(site, "held", self._lease_s), self._may_claim)
        return "" if may_hold else self._reason(found, site)

    def _set_refusal(self, refusal: str) -> None:
        if refusal and not self.refusal:
            log.error("this site is fenced", reason=refusal)
        self.refusal = refusal

    async def _note(self, refusal: str, until: Instant) -> None:
        """Apply a read's result, which is valid until `until`, and then record on the disks whether it is a refusal."""
        self._set_refusal(refusal)
        self._admits_until = Instant() if refusal else max(self._admits_until, until)
        self.read_failure, self._answers_at_outage = "", None
        self.is_unchecked, is_refused = False, bool(refusal)
        if (inspection := self._inspection) is None or (self._is_cleared and not is_refused):
            return
        is_recorded = self._is_cleared = False
        try:
            if refusal.startswith(REPLACED):
                await inspection.on_successor()
            if await inspection.records.counter(inspection.key) != is_refused:
                await inspection.records.set_counter(inspection.key, int(is_refused))
            is_recorded, self._is_cleared = True, not is_refused
        except AmberioError as error:  # the next read tries again
            log.warning("the state of the fence is not recorded on disk", reason=str(error))
        finally:
            if is_refused:
                self.trace.step(events.RememberRefusal if is_recorded else events.FailToRemember)

    async def _read(self, exchange: str) -> tuple[FenceRecord, str] | tuple[None, None]:
        with in_exchange(exchange):
            return await read_fence(self.origin_bucket, self._prefix)

    async def _write(self, record: FenceRecord, etag: str | None) -> None:
        key, body = self._prefix + FENCE_KEY, msgspec.json.encode(record)
        exchange, sent_s, written = self.trace.new_exchange(), self.trace.now_s(), None
        try:
            with in_exchange(exchange):
                written = await self.origin_bucket.put(key, body, if_match=etag, if_absent=etag is None)
        finally:
            self.trace.write(exchange, sent_s, record, etag, written)

    def _reason(self, found: FenceRecord, site: SiteIdentity) -> str:
        if found.owner.lineage == site.lineage and found.owner != site and not site.replaces(found.owner):
            return f"{REPLACED} (epoch {found.owner.epoch}); send clients there, and shut this one down"
        if found.state == "released":
            return "the origin was detached; detach it with --objects abandon, and attach it again"
        return (
            "the origin belongs to another cluster; use that one, detach it there, or use another prefix. If it is "
            "lost, run `amberio recover` with the origin's URL, that cluster's --key and a new --data, or give up its "
            f"state by deleting {self._prefix}{SITE_START} at the origin"
        )
