"""The fence of an exclusive origin: an object that names the one site which may write there. Spec: Fence.tla.

A site is one cluster's disks; `amberio recover` makes a new site of the same lineage, with a higher epoch. A node
writes only under a lease, which is a recent read of the fence. So an idle node sends nothing.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Literal

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import Fenced, NotAtOrigin, OriginChanged, OriginCorrupted, OriginError, OriginUnavailable
from impl.origin.bucket.interface import OriginBucket
from impl.origin.bucket.retries import InDoubt
from impl.origin.definition import SITE_START

FENCE_KEY: Final = SITE_START + "fence"
FENCE_BYTES_MAX: Final = 4096
WAIT_LEASES: Final = 1.5
"""The half allows for the rates of clocks, and lets the last requests of the former owner arrive."""
ATTEMPTS_MAX: Final = 8
CHECK_S: Final = 1.0

log = structlog.get_logger(__name__)


class SiteIdentity(msgspec.Struct, frozen=True):
    """`id` is random, and `lineage` is the id of the site with epoch 0."""

    id: str
    lineage: str
    epoch: int = 0

    def replaces(self, other: "SiteIdentity") -> bool:
        """Was this site recovered from the other one, directly or not?"""
        return self.lineage == other.lineage and self.epoch > other.epoch


class FenceRecord(msgspec.Struct, frozen=True):
    """The content of a fence. While it is `taking`, leases of the former owner may be valid for `lease_s`."""

    owner: SiteIdentity
    state: Literal["taking", "held", "released"]
    lease_s: float


async def read_fence(origin_bucket: OriginBucket, prefix: str) -> tuple[FenceRecord, str] | tuple[None, None]:
    """The fence below a prefix, and its etag. Raises OriginError."""
    try:
        fetched = await origin_bucket.get(prefix + FENCE_KEY, 0, FENCE_BYTES_MAX)
        body = b"".join([chunk async for chunk in fetched.chunks])
        return msgspec.json.decode(body, type=FenceRecord), fetched.about.etag
    except NotAtOrigin:
        return None, None
    except (msgspec.DecodeError, UnicodeError, OriginCorrupted) as error:
        remedy = "make sure that no other site runs, and delete it"
        raise OriginCorrupted(f"{prefix}{FENCE_KEY} is damaged ({error}); {remedy}") from None


def next_record(found: FenceRecord | None, held: FenceRecord, may_claim: bool) -> FenceRecord | None:
    """What a site writes on its way to `held`; None if the origin is not for it (spec: Take, Finish)."""
    if found is None:
        return held
    if found.state == "released":
        return held if may_claim and not found.owner.replaces(held.owner) else None
    if held.owner.replaces(found.owner):
        return replace(found, owner=held.owner, state="taking")
    return held if found.owner == held.owner else None


class OriginFence:
    """One node's lease on the fence of one origin. Without `identify`, there is no fence, and all writes pass.

    `origin_bucket` is not guarded. `refusal` is why this site may not write, as last read, or "".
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
    ) -> None:
        """`may_claim` a released origin: not for a node that may only have missed the detachment."""
        self.origin_bucket = origin_bucket
        self._prefix = prefix
        self._identify = identify
        self._clock = clock
        self._lease_s = lease_s
        self.is_recovered = is_recovered
        self._may_claim = may_claim
        self._until_s = self._until_ms = -math.inf
        self._renewal: asyncio.Task[None] | None = None
        self.refusal = ""

    async def hold(self) -> None:
        """Return under a lease, after claiming or taking the origin if need be. Raises Fenced, OriginError."""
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
        """Raises Fenced if the origin is another site's. This only fails early, so it does not wait out an outage.

        Unless it `renews`, the fence is read only if it never was, or has refused.
        """
        if self._identify and not self._is_fresh() and (renews or self.refusal or self._renewal is None):
            with suppress(OriginError, TimeoutError):
                async with asyncio.timeout(CHECK_S):
                    await self.hold()
        if self.refusal:
            raise Fenced(self.refusal)

    async def guard(self, is_write: bool) -> None:
        """For `OriginBucket.guarded`. A recovered site does not read, either, while the former one may still write."""
        if is_write:
            await self.hold()
        elif self.is_recovered and self._until_s == -math.inf:
            with suppress(Fenced):
                await self.hold()

    async def release(self) -> None:
        """Let any cluster attach the origin, if it is this site's. Raises OriginError."""
        if self._identify is not None:
            found, etag = await read_fence(self.origin_bucket, self._prefix)
            if found is not None and found.state == "held" and found.owner == await self._identify():
                await self._write(replace(found, state="released"), etag)

    def close(self) -> None:
        """Abandon a renewal in progress."""
        if self._renewal is not None:
            self._renewal.cancel()

    def _is_fresh(self) -> bool:
        """By both clocks: the monotonic one stands still while a machine is suspended."""
        return self._clock.monotonic_s() < self._until_s and self._clock.now_ms() < self._until_ms

    async def _renew(self, identify: Callable[[], Awaitable[SiteIdentity]]) -> None:
        """Read the fence, and either begin a lease or take one step towards it."""
        site = await identify()
        began_s, began_ms = self._clock.monotonic_s(), self._clock.now_ms()
        found, etag = await read_fence(self.origin_bucket, self._prefix)
        is_ours = found is not None and (found.owner, found.state) == (site, "held")
        if not is_ours and (new := next_record(found, FenceRecord(site, "held", self._lease_s), self._may_claim)):
            if found is not None and found.state == "taking" and new.state == "held":
                await self._clock.sleep(WAIT_LEASES * found.lease_s)
            with suppress(OriginChanged, InDoubt):  # the next read shows who has won
                await self._write(new, etag)
            return
        assert found is not None
        refusal = "" if is_ours else self._reason(found, site)
        if refusal and not self.refusal:
            log.error("this site is fenced", reason=refusal)
        self.refusal = refusal
        self._until_s, self._until_ms = began_s + found.lease_s, began_ms + 1000 * found.lease_s

    async def _write(self, record: FenceRecord, etag: str | None) -> None:
        body = msgspec.json.encode(record)
        await self.origin_bucket.put(self._prefix + FENCE_KEY, body, if_match=etag, if_absent=etag is None)

    def _reason(self, found: FenceRecord, site: SiteIdentity) -> str:
        if found.owner.lineage == site.lineage and found.owner != site and not site.replaces(found.owner):
            return (
                f"`amberio recover` has given the origin to another site (epoch {found.owner.epoch}); send clients "
                "there, and shut this one down"
            )
        if found.state == "released":
            return "the origin was detached; detach it with --objects abandon, and attach it again"
        return (
            "the origin belongs to another cluster; use that one, detach it there, or use another prefix. If it is "
            f"lost, run `amberio recover`, or give up its state by deleting {self._prefix}{SITE_START} at the origin"
        )
