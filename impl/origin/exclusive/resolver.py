"""Resolves a path to its exclusive origin.

A bucket's own origin wins. All other paths belong to the default origin, if there is one. A bucket is read
from memory under a lease, so resolving costs no message.

A `Route` says where a path belongs now, and `Head.origin` where a head is. They differ after an origin was attached,
changed or detached, until the head is assigned again (assigner.py).
"""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Final

import msgspec
import structlog

from impl.base.errors import AmberioError, NotAtOrigin, OriginError
from impl.base.model import BUCKET_OWNER, BUCKETS_START, CONTROL_START, SYSTEM_START, Head, attribute, object_of
from impl.base.shares import Holder
from impl.config.tiers import DEFAULT_START
from impl.node.context import NodeContext
from impl.origin.definition.interface import OriginTrouble
from impl.origin.definition.origin import ALL_BUCKETS, Origin, Transfer, origin_of
from impl.origin.exclusive.site import SiteRegister
from impl.origin.exclusive.tier import OriginMonitor, OriginTier
from impl.origin.remote.bucket import outdated
from impl.origin.remote.bucket.fence import OriginFence
from impl.origin.remote.connections import Origins
from impl.protocol.tiering import Seen

BUCKET_CHARS: Final = range(3, 64)
CLOSE_S: Final = 5.0
"""The maximum time for which a closing node waits for its requests to origins."""
UNUSED_S: Final = 3600.0
"""The time for which the client of a former origin stays open for requests in progress."""
CUTOFFS_START: Final = CONTROL_START + "archive-cutoffs/"
"""The path prefix of the registers with each bucket's `Cutoff` (impl/services/recovery/cutoffs.py)."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class Route:
    """The exclusive origins that currently serve a path. Each is None if there is no such origin.

    Attributes:
        target: The origin to which the path's writes are shipped.
        lookup: The origin at which the path is looked up if it has no register.
        former: The origin that the bucket is leaving by a move or a detachment.
        transfer: The transfer that is running for the bucket, or "".
        inherited: The target again, if a site was lost during the move. It then has that site's later writes.
    """

    target: OriginTier | None = None
    lookup: OriginTier | None = None
    former: OriginTier | None = None
    transfer: Transfer = ""
    inherited: OriginTier | None = None

    @property
    def tiers(self) -> list[OriginTier]:
        """The origins that may have bodies, the target first."""
        return [tier for tier in (self.target, self.former) if tier is not None]

    @property
    def sources(self) -> list[OriginTier]:
        """The origins in which a path without a register is looked up, in that order."""
        return [tier for tier in (self.inherited, self.lookup) if tier is not None]

    @cached_property
    def in_use(self) -> tuple[str, ...]:
        """The value of `OriginTerms.in_use` for a write. The default origin stands in for earlier default origins."""
        return tuple(tier.id if tier.bucket else DEFAULT_START for tier in self.tiers)

    @property
    def own_lookup_id(self) -> str:
        """The id of `lookup` if that is the bucket's own origin, and otherwise ""."""
        return self.lookup.id if self.lookup and self.lookup.bucket else ""

    def is_write_back(self, path: str) -> bool:
        """Return whether a write to a path is acknowledged before it is shipped."""
        return self.target is not None and self.target.mode_of(path) == "write_back"

    def origin_for(self, path: str, current: str = "") -> str:
        """Return the id of the origin to which a path's head should be shipped, or "" for none.

        `current` is the id that the head has now. It matters in the mode `none`, where a path that was shipped on
        demand is still kept up to date until its origin is detached.
        """
        if self.target is None:
            return ""
        was_shipped = bool(current) if self.target.bucket else current.startswith(DEFAULT_START)
        return self.target.id if was_shipped or self.target.mode_of(path) != "none" else ""


NO_ROUTE: Final = Route()


class Cutoff(msgspec.Struct, frozen=True):
    """The time up to which the default origin's copies of a bucket's objects are stale, and must not be recovered.

    `until_ms` is by the default origin's clock. `may_be_early` is true from the start of an attachment until its end
    sets the time, and so stays true if the attachment is cut short.
    """

    until_ms: int = 0
    may_be_early: bool = False


def cutoff_in(head: Head | None) -> Cutoff:
    """Return the `Cutoff` in the head of a register below CUTOFFS_START, or a cutoff of 0 if there is none."""
    return msgspec.json.decode(head.body, type=Cutoff) if head and head.body else Cutoff()


@dataclass
class _Opened:
    tier: OriginTier
    used_s: float


class Resolver:
    """The component that finds the exclusive origins of paths, and keeps those origins open on one node.

    Args:
        read_bucket: Returns the head of a bucket's register, or of its cutoff's register, given the path.
        is_leased: Returns whether this node can read such a path from memory.
        default_was_there: The result of `was_there_before` for the default origin.
    """

    def __init__(
        self,
        context: NodeContext,
        origins: Origins,
        read_bucket: Callable[[str], Awaitable[Head | None]],
        site: SiteRegister,
        is_leased: Callable[[str], bool],
        *,
        default_was_there: bool,
    ) -> None:
        self._context = context
        self._read_bucket = read_bucket
        self.attached: dict[str, tuple[Origin, Route]] = {}
        """The record and route of each bucket that had its own exclusive origin when it was last resolved."""
        self._owners: dict[str, str] = {}
        self._followers: list[Callable[[str], None]] = []
        self._opened: dict[object, _Opened] = {}
        self.origins = origins
        self.site = site
        self._is_leased = is_leased
        default = None if origins.default is None else self._open("", origins.default, was_there=default_was_there)
        self.default = default
        self.default_route = Route(default, default if default and default.origin.lookups != "none" else None)

    async def route(self, path: str) -> Route:
        """Return the exclusive origins that serve a path now. A version has the same route as its object.

        System paths and the paths of shared buckets get NO_ROUTE. Raises NoQuorum if the bucket cannot be read.
        """
        if object_of(path).startswith(SYSTEM_START):
            return NO_ROUTE
        if not (bucket := self.bucket_of(path)):
            return self.default_route
        origin = origin_of(head := await self._read_bucket(BUCKETS_START + bucket))
        self.origins.note(bucket, origin)
        if head is None or origin is None or origin.is_shared:
            self.attached.pop(bucket, None)
            return self.default_route if origin is None else NO_ROUTE
        self._owners[origin.id] = attribute(head.attributes, BUCKET_OWNER)
        known = self.attached.get(bucket)
        if known is None or known[0] != origin:
            known = self.attached[bucket] = origin, self._route_of(bucket, origin)
            for follower in self._followers:
                follower(bucket)
        return known[1]

    def follow(self, on_attached: Callable[[str], None]) -> None:
        """Register a callback for the name of each bucket that is found to have a new or changed exclusive origin."""
        self._followers.append(on_attached)

    def hides(self, tier: OriginTier, seen: Seen) -> bool:
        """Return whether an origin's object must be neither imported nor replaced.

        That applies to objects which Amberio has not shipped, unless `Origin.lookups` is `all`.
        """
        return tier.origin.lookups != "all" and not seen.write

    async def is_stale(self, tier: OriginTier, path: str, seen: Seen) -> bool:
        """Return whether an object or record at the default origin is an outdated copy that must not be imported.

        It is outdated if a lost site shipped it before its bucket left the default origin. Raises NoQuorum if the
        bucket's cutoff cannot be read.
        """
        if tier.bucket or not seen.is_inherited or not (bucket := self.bucket_of(path)):
            return False
        return 0 < seen.modified_at_ms <= cutoff_in(await self._read_bucket(CUTOFFS_START + bucket)).until_ms

    def is_in_memory(self, path: str) -> bool:
        """Return whether `route` can resolve a path now without asking another node."""
        return not (bucket := self.bucket_of(path)) or self._is_leased(BUCKETS_START + bucket)

    async def find(self, path: str, head: Head) -> OriginTier | None:
        """Return the open origin that a head names, or None if it names none or one that was detached.

        The default origin stands in for earlier default origins, of which it may be a copy. That is safe because the
        bytes that are read from it are verified. Raises NoQuorum if the bucket cannot be read.
        """
        if not head.origin:
            return None
        if head.origin.startswith(DEFAULT_START):
            return self.default
        return next((tier for tier in (await self.route(path)).tiers if tier.id == head.origin), None)

    async def holding(self, path: str, head: Head) -> OriginTier:
        """Return the open origin that a head names. Raises NotAtOrigin if there is none, and NoQuorum like `find`."""
        if (tier := await self.find(path, head)) is None:
            raise NotAtOrigin(f"{path!r} has no origin, or one that was detached")
        return tier

    async def may_release(self, path: str, head: Head) -> bool:
        """Return whether a head's origin will keep serving its path, so that its body or register may be evicted.

        The result is false during a detachment. Raises NoQuorum if the bucket cannot be read.
        """
        route = await self.route(path)
        is_staying = route.former is None or route.transfer == "move"
        return route.target is not None and route.target.id == head.origin and is_staying

    def latest(self, path: str) -> OriginTier | None:
        """Return a path's origin as it was last resolved, or None if it has none.

        The result may be outdated. Use it for scheduling and reports, and never where safety depends on it.
        """
        bucket, slash, _ = object_of(path).partition("/")
        known = self.attached.get(bucket) if slash else None
        return self.default if known is None else next((tier for tier in known[1].tiers if tier.bucket), self.default)

    def is_pinned(self, path: str) -> bool:
        """Return whether a pin covers a path, as of the last time that its bucket was resolved."""
        return (tier := self.latest(path)) is not None and tier.origin.is_pinned(object_of(path).partition("/")[2])

    def holder_of(self, origin_id: str) -> Holder:
        """Return the account and the origin id by which an origin's fair share of the cache is computed.

        The account is the one that owned the origin's bucket when that was last resolved, or "".
        """
        return Holder(self._owners.get(origin_id, ""), origin_id)

    def failed(self, path: str, error: OriginError) -> None:
        """Record that a path's origin does not respond, or refuses all requests."""
        if (tier := self.latest(path)) is not None:
            tier.monitor.failed(error)

    def tiers(self) -> list[OriginTier]:
        """Return all exclusive origins that this node is using, with the default origin first."""
        own = [tier for _, route in self.attached.values() for tier in route.tiers if tier.bucket]
        return own if self.default is None else [self.default, *own]

    def endangered(self) -> list[str]:
        """Return a warning for each origin whose noncurrent versions still hold the only copies of bodies."""
        return [
            f"{tier.title} has the only copies of some old versions as its own noncurrent versions; "
            "let no lifecycle rule expire those until the cluster has copied them, which ends this warning"
            for tier in self.tiers()
            if tier.monitor.endangers_links
        ]

    def fenced(self) -> list[str]:
        """Return a warning for each origin whose fence has refused this site, or could not be read since the start."""
        fenced = (tier for tier in self.tiers() if tier.fence.refusal)
        unchecked = (tier for tier in self.written() if tier.fence.is_unchecked and tier.trouble)
        return [
            *(f"{tier.bucket or tier.title} is fenced: {tier.fence.refusal}" for tier in fenced),
            *(f"the fence of {tier.title} is unchecked, so this site may have been replaced" for tier in unchecked),
        ]

    def trouble(self) -> OriginTrouble | None:
        """Return why one of this node's origins, in any mode, cannot be used. Return None if all can."""
        if refusal := next(filter(None, (tier.fence.refusal for tier in self.tiers())), None):
            return OriginTrouble(refusal, is_fenced=True)
        if failure := next(filter(None, (tier.fence.read_failure for tier in self.written())), None):
            return OriginTrouble(failure, is_fenced=False, is_fence_unreadable=True)
        return OriginTrouble(reason, is_fenced=False) if (reason := self.origins.trouble()) else None

    def is_any_silent(self) -> bool:
        """Return whether the circuit breaker of any exclusive origin is open."""
        return any(self.origins.link(tier.bucket or ALL_BUCKETS).breaker.is_open for tier in self.tiers())

    @asynccontextmanager
    async def fence_of(self, bucket: str, origin: Origin) -> AsyncIterator[OriginFence]:
        """Open an origin that is being attached or detached, and yield its fence for claiming or releasing it."""

        origin_bucket = self.origins.open(bucket, lambda: origin)
        try:
            with closing(self.site.fence(origin_bucket, origin.location.prefix, may_claim=True)) as fence:
                yield fence
        finally:
            await origin_bucket.close()

    async def mark_outdated(self, origin: Origin) -> str:
        """Mark any checkpoint at an origin to which this site stops writing, so that a recovery refuses it.

        Returns the reason for a failure, or "". Nothing is raised, because a site must be able to leave an origin that
        is gone.
        """
        if not self._context.settings.is_recoverable or origin.is_shared or origin.is_read_only:
            return ""
        try:
            async with asyncio.timeout(outdated.MARK_S):
                origin_bucket = await self.origins.open_former(origin)
                try:
                    await outdated.mark(origin_bucket, origin, await self.site.identity())
                finally:
                    await origin_bucket.close()
        except (AmberioError, TimeoutError) as error:
            return str(error) or "it does not answer"
        return ""

    async def run_pass(self) -> None:
        """Probe the origins that have failed, and close those that are no longer attached. Raises AmberioError."""
        for bucket in list(self.attached):
            with suppress(AmberioError):  # it stays as it was
                await self.route(f"{bucket}/")
        for key, opened in list(self._opened.items()):
            now_s = self._context.clock.monotonic_s()
            if any(tier.origin_bucket is opened.tier.origin_bucket for tier in self.tiers()):
                opened.used_s = now_s
            elif now_s - opened.used_s > UNUSED_S:
                self._owners.pop(opened.tier.id, None)
                await self._opened.pop(key).tier.origin_bucket.close()
        for tier in self.written():
            tier.fence.inspect()
        await asyncio.gather(*(tier.monitor.run_pass() for tier in self.tiers()))
        await self.origins.probe_failed()

    async def close(self) -> None:
        """Close all origins."""
        opened = [each.tier for each in self._opened.values()]
        for tier in opened:
            tier.fence.close()
        try:
            async with asyncio.timeout(CLOSE_S):
                await asyncio.gather(*(each.origin_bucket.close() for each in opened))
        except TimeoutError:
            log.warning("the origin does not respond; abandoning requests in progress", waited_s=CLOSE_S)

    def bucket_of(self, path: str) -> str:
        """Return the first segment of a path if that could be the name of an S3 bucket, and otherwise ""."""
        bucket, slash, _ = object_of(path).partition("/")
        return bucket if slash and len(bucket) in BUCKET_CHARS and self._context.settings.s3.enabled else ""

    def is_written(self, tier: OriginTier) -> bool:
        """Return False for a default origin that gets writes only on demand, and True for any other origin."""
        return bool(tier.bucket) or self._context.settings.external_log is not None or tier.origin.modes != {"none"}

    def written(self) -> list[OriginTier]:
        """Return those of `tiers` for which `is_written` is true."""
        return [tier for tier in self.tiers() if self.is_written(tier)]

    async def _is_in_use(self, bucket: str, origin_id: str) -> bool:
        """Return whether a bucket uses an origin now, or False if the bucket cannot be read."""
        with suppress(AmberioError):
            return origin_id in (await self.route(f"{bucket}/")).in_use
        return False

    def _route_of(self, bucket: str, origin: Origin) -> Route:
        if origin.is_transferred:
            return self._route_of(bucket, after) if (after := origin.after_transfer) else self.default_route
        if origin.transfer == "abandon":
            return Route(self.default, transfer=origin.transfer)
        own = self._open(bucket, origin)
        if origin.is_detaching:
            return Route(self.default, own if origin.transfer == "fetch" else None, own, origin.transfer)
        former = None if origin.previous is None else self._open(bucket, origin.previous)
        is_inherited = former is not None and self._context.settings.site.may_precede(origin.exclusive_since_ms)
        return Route(own, former or own, former, origin.transfer, own if is_inherited else None)

    def _open(self, bucket: str, origin: Origin, *, was_there: bool = True) -> OriginTier:
        """Return the tier of an origin. Its fence and monitor outlast most changes of the record, such as a new key."""
        context = self._context
        key = (origin.id, origin.location, origin.is_read_only, origin.upload_bytes_per_s, origin.download_bytes_per_s)
        if (opened := self._opened.get(key)) is not None:
            opened.tier = dataclasses.replace(opened.tier, origin=origin)
            return opened.tier

        def current() -> Origin:
            return self._opened[key].tier.origin if key in self._opened else origin

        unguarded = self.origins.open(bucket or ALL_BUCKETS, current, was_there=was_there)
        link = self.origins.link(bucket or ALL_BUCKETS)
        # attaching has claimed the fence of a bucket's origin; nobody does that for the default origin
        fence = self.site.fence(
            unguarded,
            origin.location.prefix,
            may_claim=not bucket,
            writes=not origin.is_read_only,
            inspection=self.site.inspection(current, link),
            is_in_use=partial(self._is_in_use, bucket, origin.id) if bucket else None,
        )
        guarded, is_cache = unguarded.guarded(fence.guard), context.settings.shipping.is_cache(origin.id)
        monitor = OriginMonitor(guarded, origin, context.store.records, link, was_there=was_there, is_cache=is_cache)
        self._opened[key] = _Opened(OriginTier(origin, bucket, guarded, monitor, fence), context.clock.monotonic_s())
        return self._opened[key].tier
