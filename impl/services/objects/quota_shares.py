"""The division of a bucket's free quota among the nodes, so that together they never admit more than fits.

Each bucket with a quota has one register, its *tally*. A node admits a write only from a *claim* that it has entered
there, with a conditional write that fails if the sum below would exceed the quota:

    the last measurement, by any node
    + the writes that have ended since that measurement began
    + the claims of all nodes

This is the rule of Quota.tla, with the writes of all nodes as `Ours`: entering a claim is `Reserve`, and reporting a
write as ended is `End`. A busy node claims a part of the free quota ahead, so most writes need no access to the tally.
Once a second, it reports the writes that have ended and returns what it has not used.

A claim is a lease. If its node stops renewing it, the others count it as ended, and the next measurement shows how much
of it was written. A node that is only slow finds its claim gone, and claims anew before it commits a write.
"""

import asyncio
from math import inf
from typing import Any, Final, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import AmberioError, NoQuorum, OutcomeUnknown, Overloaded
from impl.base.model import QUOTAS_START, Stored
from impl.node.interface import ObjectNode
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.rules.bucket import Bucket, Quota

RENEWAL_S: Final = 1.0
LEASE_S: Final = 2.0
"""The time after a renewal for which a node relies on its claim."""
EXPIRY_MS: Final = 3000
"""The age at which other nodes end a claim. It exceeds `LEASE_S`, so that the claim's node has stopped using it."""
ATTEMPTS_MAX: Final = 32
"""The maximum number of attempts to change a tally while other nodes change it concurrently."""

log = structlog.get_logger(__name__)


class Amount(msgspec.Struct, frozen=True, array_like=True):
    """A number of bytes and a number of versions. Subtraction stops at zero."""

    size_bytes: int = 0
    versions: int = 0

    def __add__(self, other: "Amount") -> "Amount":
        return Amount(self.size_bytes + other.size_bytes, self.versions + other.versions)

    def __sub__(self, other: "Amount") -> "Amount":
        return Amount(max(0, self.size_bytes - other.size_bytes), max(0, self.versions - other.versions))


NOTHING: Final = Amount()


class Claim(msgspec.Struct, frozen=True, array_like=True):
    """The amount that one node may be writing, and the time at which the node last confirmed it."""

    amount: Amount
    renewed_ms: int


class Measurement(msgspec.Struct, frozen=True):
    """The amount that a list has `found` in a bucket, and the `epoch` and `ended` of its tally when the list began."""

    epoch: str
    ended: Amount
    found: Amount = NOTHING


class Tally(msgspec.Struct, frozen=True):
    """The content of the register through which the nodes share a bucket's quota.

    `epoch` distinguishes the tally from an earlier one of the same bucket. `ended` is the sum of all writes that were
    admitted and have ended, so it only grows. `claims` has an entry for each run of a node that holds a claim.
    """

    epoch: str
    ended: Amount = NOTHING
    claims: dict[str, Claim] = {}
    measurement: Measurement | None = None

    @property
    def total(self) -> Amount | None:
        """The most that the bucket can hold once all claims are written, or None if it has not been measured."""
        if self.measurement is None:
            return None
        stored = self.measurement.found + (self.ended - self.measurement.ended)
        return sum((claim.amount for claim in self.claims.values()), stored)

    def with_claim(self, holder: str, claim: Claim) -> "Tally":
        """Return the tally with a holder's claim replaced. An empty claim leaves no entry."""
        others = {name: each for name, each in self.claims.items() if name != holder}
        return replace(self, claims=others if claim.amount == NOTHING else others | {holder: claim})

    def without_expired(self, now_ms: int) -> "Tally":
        """Return the tally in which the claims that were not renewed in time count as ended writes."""
        live = {name: claim for name, claim in self.claims.items() if now_ms - claim.renewed_ms < EXPIRY_MS}
        expired = (claim.amount for name, claim in self.claims.items() if name not in live)
        return replace(self, ended=sum(expired, self.ended), claims=live)


class Shortage(NamedTuple):
    """The reason why a node could not claim enough for a write.

    `excess` describes the limit that the write would exceed, and is None if the bucket has not been measured yet.
    `is_contended` is true if other nodes hold claims, a part of which they may soon return.
    """

    excess: str | None
    is_contended: bool


def excess_of(quota: Quota, used: Amount, more: Amount) -> str | None:
    """Return a description of the limit that adding `more` to `used` would exceed, or None if it fits.

    A write that adds nothing always fits, even if the bucket is over its quota.
    """
    total = used + more
    if more.size_bytes and quota.bytes_max is not None and total.size_bytes > quota.bytes_max:
        return f"{total.size_bytes:,} bytes, and its quota is {quota.bytes_max:,}"
    if more.versions and quota.objects_max is not None and total.versions > quota.objects_max:
        return f"{total.versions:,} objects, and its quota is {quota.objects_max:,}"
    return None


async def delete_tally(node: ObjectNode, bucket: Bucket) -> None:
    """Delete a bucket's tally, if it has one. Errors of the deletion propagate."""
    await node.delete(_path_of(bucket), condition=NO_CONDITION, write_id=None)


class Share:
    """This node's claim on the quota of one bucket.

    The claim covers the writes that are running, those that have ended but are not yet reported, and a spare amount.
    """

    def __init__(self, node: ObjectNode, clock: Clock, bucket: Bucket) -> None:
        self._node = node
        self._clock = clock
        self._path = _path_of(bucket)
        self._holder = f"{node.node_id} {node.incarnation}"
        self._running: dict[asyncio.Task[Any], Amount] = {}
        self._ended = self._spare = NOTHING
        self._demand = NOTHING
        """The amount that this node has admitted recently. It halves at each renewal."""
        self._measurement: Measurement | None = None
        self._etag = ""
        """The etag of the bucket's settings under which the spare amount was claimed."""
        self._valid_until_s = -inf
        self._lock = asyncio.Lock()
        self._renewing: asyncio.Task[None] | None = None

    async def take(self, bucket: Bucket, wanted: Amount) -> Shortage | None:
        """Cover the current task's write with this node's claim. Return None, or the reason why it does not fit.

        `wanted` is the write's whole amount, including what earlier calls of the task have taken.

        Raises:
            NoQuorum, Overloaded: The tally could not be changed.
        """
        if wanted == NOTHING or self._take_spare(bucket, wanted):
            return None
        async with self._lock:
            return None if self._take_spare(bucket, wanted) else (await self._update(bucket, wanted))[1]

    async def begin_measurement(self, bucket: Bucket) -> Measurement:
        """Return the start of a measurement, whose list must begin after this call. The errors are those of `take`."""
        async with self._lock:
            tally, _ = await self._update(bucket)
        return Measurement(tally.epoch, tally.ended)

    def end_measurement(self, begun: Measurement, found: Amount) -> None:
        """Record what the list has found. The next change of the tally passes it on to the other nodes."""
        self._measurement = replace(begun, found=found)
        self._keep_renewing()

    def _take_spare(self, bucket: Bucket, wanted: Amount) -> bool:
        more = self._lacking(wanted)
        is_valid = self._etag == bucket.etag and self._clock.monotonic_s() < self._valid_until_s
        if not is_valid or more - self._spare != NOTHING:
            return False
        self._spare -= more
        self._admit(more)
        return True

    def _lacking(self, wanted: Amount) -> Amount:
        return wanted - self._running.get(_current_task(), NOTHING)

    def _admit(self, more: Amount) -> None:
        if (task := _current_task()) not in self._running:
            task.add_done_callback(self._end)
        self._running[task] = self._running.get(task, NOTHING) + more
        self._demand += more

    def _end(self, task: asyncio.Task[Any]) -> None:
        self._ended += self._running.pop(task)

    async def _update(self, bucket: Bucket | None, wanted: Amount = NOTHING) -> tuple[Tally, Shortage | None]:
        """Bring the tally up to date with this node, and claim `wanted` for the current task if that fits.

        The caller holds the lock. If `bucket` is None, a missing tally is not created, since the bucket may be gone.
        """
        self._spare = NOTHING
        self._keep_renewing()  # A write whose outcome is unknown may leave a claim too.
        for _ in range(ATTEMPTS_MAX):
            began_s, time = self._clock.monotonic_s(), self._node.quorum_time()
            head = await self._node.head(self._path)
            generation = head.generation if head else 0
            found = msgspec.json.decode(head.body, type=Tally) if head and head.body else None
            tally = (found or Tally(f"{self._holder} {time.latest_ms} {generation}")).without_expired(time.earliest_ms)
            if self._holder not in tally.claims:
                self._running = dict.fromkeys(self._running, NOTHING)
            ended, running, measurement = self._ended, sum(self._running.values(), NOTHING), self._measurement
            if measurement is not None and measurement.epoch == tally.epoch:
                tally = replace(tally, measurement=measurement)
            tally = replace(tally, ended=tally.ended + ended).with_claim(self._holder, Claim(running, time.latest_ms))
            more, spare, shortage = self._lacking(wanted), NOTHING, None
            if bucket is not None and more != NOTHING:
                spare, shortage = self._divide(tally, bucket.documents.quota or Quota(), more)
            if shortage is None:
                tally = tally.with_claim(self._holder, Claim(running + more + spare, time.latest_ms))
            if tally != found and (bucket or found) and not await self._write(tally, generation):
                continue
            self._ended -= ended
            self._measurement = None if self._measurement is measurement else self._measurement
            self._spare, self._valid_until_s = spare, began_s + LEASE_S
            self._etag = bucket.etag if bucket else self._etag
            if shortage is None and more != NOTHING:
                self._admit(more)
            return tally, shortage
        raise Overloaded("the bucket's quota is being claimed by too many nodes at once; try again")

    def _divide(self, tally: Tally, quota: Quota, more: Amount) -> tuple[Amount, Shortage | None]:
        """Return the spare amount to claim together with `more`, or else the reason why `more` does not fit.

        The spare amount is the recent demand, but at most half of this node's even part of what remains free.
        """
        is_contended = bool(tally.claims.keys() - {self._holder})
        if (used := tally.total) is None:
            return NOTHING, Shortage(None, is_contended)
        if (excess := excess_of(quota, used, more)) is not None:
            return NOTHING, Shortage(excess, is_contended)
        parts, used = 2 * len(self._node.members()), used + more

        def spare(demand: int, limit: int | None, taken: int) -> int:
            return demand if limit is None else min(demand, max(0, limit - taken) // parts)

        return Amount(
            spare(self._demand.size_bytes, quota.bytes_max, used.size_bytes),
            spare(self._demand.versions, quota.objects_max, used.versions),
        ), None

    async def _write(self, tally: Tally, generation: int) -> bool:
        """Replace the tally unless it has changed since it had this generation, and return whether that was confirmed.

        If other nodes change the tally many times during the write, its outcome is unknown at once. The caller may then
        try again: that replaces this node's claim, and at worst counts ended writes twice until the next measurement.
        """
        began_s = self._clock.monotonic_s()
        body, unchanged = msgspec.json.encode(tally), Condition("generation_is", generation=generation)
        stored = Stored(body, (), len(body), str(generation))
        try:
            written = await self._node.write(self._path, stored, condition=unchanged, write_id=None, content_type="")
        except OutcomeUnknown as error:
            if self._clock.monotonic_s() < began_s + LEASE_S:
                return False
            raise NoQuorum("the bucket's quota could not be claimed; nothing was written") from error
        return written.outcome != "refused"

    def _keep_renewing(self) -> None:
        if self._renewing is None or self._renewing.done():
            self._renewing = asyncio.create_task(self._renew())

    async def _renew(self) -> None:
        """Update the tally at intervals, until this node claims nothing and has nothing to report."""
        while True:
            await self._clock.sleep(RENEWAL_S)
            self._demand = Amount(self._demand.size_bytes // 2, self._demand.versions // 2)
            async with self._lock:
                try:
                    tally, _ = await self._update(None)
                except AmberioError as error:
                    log.debug("a claim on a quota was not renewed", path=self._path, reason=str(error))
                    continue
            if self._holder not in tally.claims and not self._running and self._measurement is None:
                self._demand = NOTHING
                return


def _path_of(bucket: Bucket) -> str:
    return f"{QUOTAS_START}{bucket.name}/{bucket.creation_id}"


def _current_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task is not None
    return task
