"""Resolves a path to its exclusive origin.

A bucket's own origin wins. The section `archive` defines the default origin, that of all other paths. A bucket is read
from memory under a lease, so resolving costs no message.

A `Route` says where a path belongs now, and `Head.origin` where a head is. They differ after an origin was attached,
changed or detached, until the head is assigned again (assigner.py).
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.errors import AmberioError, ArchiveError, NotInArchive
from impl.base.model import BUCKETS_START, CONTROL_START, SYSTEM_START, Head, object_of
from impl.config.tiers import DEFAULT_START, ArchiveSettings
from impl.node.context import NodeContext
from impl.origin.bucket.fence import OriginFence
from impl.origin.bucket.interface import Archive
from impl.origin.bucket.retries import ArchiveLimits
from impl.origin.client.client import OriginClient
from impl.origin.definition import Origin, Transfer, origin_of
from impl.origin.exclusive.site import SiteRegister
from impl.origin.exclusive.tier import OriginMonitor, OriginTier
from impl.protocol.tiering import Seen

BUCKET_CHARS: Final = range(3, 64)
CLOSE_S: Final = 5.0
"""How long a closing node waits for its origins."""
UNUSED_S: Final = 3600.0
"""How long the client of a former origin stays open for requests in progress."""
CUTOFFS_START: Final = CONTROL_START + "archive-cutoffs/"
"""Followed by a bucket's name: the register with its `Cutoff` (impl/services/recovery/cutoffs.py)."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class Route:
    """The origins of a path.

    `target` gets its writes. `lookup` has its object if it has no register. `former` is the origin that its bucket is
    leaving, by a `transfer`. If a site was lost during a move, the target is `inherited`: it has the later writes.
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

    def origin_for(self, path: str, current: str = "") -> str:
        """The origin that a head should have, given its `current` one; "" for none.

        In the mode `none`, a path that was shipped on demand is still kept up to date.
        """
        if self.target is None or (self.target.mode_of(path) == "none" and not current.startswith(DEFAULT_START)):
            return ""
        return self.target.id


NO_ROUTE: Final = Route()


class Cutoff(msgspec.Struct, frozen=True):
    """By its own clock, the time up to which the default origin's copies below a bucket's name are stale.

    It `may_be_early` after an origin was abandoned, as that may have interrupted the attachment which sets it.
    """

    until_ms: int = 0
    may_be_early: bool = False


def cutoff_in(head: Head | None) -> Cutoff:
    """The content of such a register, which need not exist."""
    return msgspec.json.decode(head.body, type=Cutoff) if head and head.body else Cutoff()


@dataclass
class _Client:
    archive: Archive
    fence: OriginFence
    monitor: OriginMonitor
    origin: Origin
    used_s: float


class Resolver:
    """The exclusive origins that one node has open. `read_bucket` reads a bucket's register, or its cutoff's."""

    def __init__(
        self,
        context: NodeContext,
        default: OriginTier | None,
        read_bucket: Callable[[str], Awaitable[Head | None]],
        connect: Callable[[str, Origin], Awaitable[OriginClient]],
        site: SiteRegister,
        is_leased: Callable[[str], bool],
        limits: ArchiveLimits,
    ) -> None:
        self._context = context
        self._read_bucket = read_bucket
        self.default = default
        self._default_route = Route(default, default if context.settings.looks_up_archive else None)
        self.attached: dict[str, tuple[Origin, Route]] = {}
        """The buckets that had an exclusive origin of their own when they were last resolved."""
        self._followers: list[Callable[[str], None]] = []
        self._clients: dict[object, _Client] = {}
        self._connect = connect
        self.site = site
        self._limits = limits
        self._is_leased = is_leased

    async def route(self, path: str) -> Route:
        """Where a path belongs now; a version, where its object does. Raises NoQuorum."""
        if object_of(path).startswith(SYSTEM_START):
            return NO_ROUTE
        if not (bucket := self.bucket_of(path)):
            return self._default_route
        origin = origin_of(await self._read_bucket(BUCKETS_START + bucket))
        if origin is None or origin.is_shared:
            self.attached.pop(bucket, None)
            return self._default_route if origin is None else NO_ROUTE
        known = self.attached.get(bucket)
        if known is None or known[0] != origin:
            known = self.attached[bucket] = origin, self._route_of(bucket, origin)
            for follower in self._followers:
                follower(bucket)
        return known[1]

    def follow(self, on_attached: Callable[[str], None]) -> None:
        """Call this function with the name of each bucket that is found to have a new or changed origin."""
        self._followers.append(on_attached)

    def hides(self, tier: OriginTier, seen: Seen) -> bool:
        """Is this object neither to be read nor replaced? Without `init_scan`, a recovery adopts no foreign ones."""
        return not (tier.bucket or self._context.settings.init_scan.enabled or seen.write)

    async def is_stale(self, tier: OriginTier, path: str, seen: Seen) -> bool:
        """Has a lost site shipped this object or record before its bucket left the default origin? Raises NoQuorum."""
        if tier.bucket or not seen.is_inherited or not (bucket := self.bucket_of(path)):
            return False
        return 0 < seen.modified_at_ms <= cutoff_in(await self._read_bucket(CUTOFFS_START + bucket)).until_ms

    def is_in_memory(self, path: str) -> bool:
        """Whether `route` needs no other node now."""
        return not (bucket := self.bucket_of(path)) or self._is_leased(BUCKETS_START + bucket)

    async def find(self, path: str, head: Head) -> OriginTier | None:
        """The origin of a head; None if it has none, or one that was detached. Raises NoQuorum.

        The default origin stands in for earlier ones, of which it may be a copy. What is read from it is verified.
        """
        if not head.origin:
            return None
        if head.origin.startswith(DEFAULT_START):
            return self.default
        return next((tier for tier in (await self.route(path)).tiers if tier.id == head.origin), None)

    async def holding(self, path: str, head: Head) -> OriginTier:
        """As `find`, but raises NotInArchive if there is none."""
        if (tier := await self.find(path, head)) is None:
            raise NotInArchive(f"{path!r} has no origin, or one that was detached")
        return tier

    async def may_release(self, path: str, head: Head) -> bool:
        """May a head's body or register be left to its origin? Not while it is detached. Raises NoQuorum."""
        route = await self.route(path)
        is_staying = route.former is None or route.transfer == "move"
        return route.target is not None and route.target.id == head.origin and is_staying

    def latest(self, path: str) -> OriginTier | None:
        """A path's origin as it was last resolved. For scheduling and reports, never for safety."""
        bucket, slash, _ = object_of(path).partition("/")
        known = self.attached.get(bucket) if slash else None
        return self.default if known is None else next((tier for tier in known[1].tiers if tier.bucket), self.default)

    def failed(self, path: str, error: ArchiveError) -> None:
        """Record that a path's origin does not respond, or refuses all requests."""
        if (tier := self.latest(path)) is not None:
            tier.monitor.failed(error)

    def tiers(self) -> list[OriginTier]:
        """All origins in use, the default one first."""
        own = [tier for _, route in self.attached.values() for tier in route.tiers if tier.bucket]
        return own if self.default is None else [self.default, *own]

    def endangered(self) -> list[str]:
        """A line for each origin that may delete the bodies of versions."""
        return [
            f"the origin of {tier.bucket or 'the archive'} has the only copies of old versions, and may not keep them; "
            "enable its versioning, remove its lifecycle rules for noncurrent versions, and let the cluster read them"
            for tier in self.tiers()
            if tier.monitor.endangers_links
        ]

    def fenced(self) -> list[str]:
        """A line for each origin to which this site may not write, as far as this node has noticed."""
        refusals = ((tier.bucket or "the archive", tier.fence.refusal) for tier in self.tiers() if tier.fence)
        return [f"{name} is fenced: {refusal}" for name, refusal in refusals if refusal]

    @asynccontextmanager
    async def fence_of(self, bucket: str, origin: Origin) -> AsyncIterator[OriginFence]:
        """The fence of an origin that is being attached or detached."""
        from impl.origin.bucket.origin import open_origin  # lazy import, as below

        archive = open_origin(
            origin,
            partial(self._connect, bucket, origin),
            self._limits,
            self._context.clock,
            self._context.random,
        )
        try:
            with closing(self.site.fence(archive, origin.location.prefix, may_claim=True)) as fence:
                yield fence
        finally:
            await archive.close()

    async def run_pass(self) -> None:
        """Probe the origins that have failed, and close those that are no longer attached. Raises AmberioError."""
        for bucket in list(self.attached):
            with suppress(AmberioError):  # it stays as it was
                await self.route(f"{bucket}/")
        for key, client in list(self._clients.items()):
            now_s = self._context.clock.monotonic_s()
            if any(tier.archive is client.archive for tier in self.tiers()):
                client.used_s = now_s
            elif now_s - client.used_s > UNUSED_S:
                await self._clients.pop(key).archive.close()
        # a bucket's own origin was tested when it was attached
        due = [tier.monitor for tier in self.tiers() if not tier.bucket or tier.monitor.trouble]
        await asyncio.gather(*(monitor.run_pass() for monitor in due))
        for tier in self.tiers():
            await tier.monitor.watch_features()

    async def close(self) -> None:
        """Close all origins."""
        opened = [each for each in (self.default, *self._clients.values()) if each is not None]
        for fence in filter(None, (each.fence for each in opened)):
            fence.close()
        try:
            async with asyncio.timeout(CLOSE_S):
                await asyncio.gather(*(each.archive.close() for each in opened))
        except TimeoutError:
            log.warning("the origin does not respond; abandoning requests in progress", waited_s=CLOSE_S)

    def bucket_of(self, path: str) -> str:
        """The name of a path's bucket; "" if it can have none."""
        bucket, slash, _ = object_of(path).partition("/")
        return bucket if slash and len(bucket) in BUCKET_CHARS and self._context.settings.s3.enabled else ""

    def _route_of(self, bucket: str, origin: Origin) -> Route:
        if origin.transfer == "abandon":
            return Route(self.default, transfer=origin.transfer)
        own = self._open(bucket, origin)
        if origin.is_detaching:
            return Route(self.default, own if origin.transfer == "fetch" else None, own, origin.transfer)
        former = None if origin.previous is None else self._open(bucket, origin.previous)
        is_inherited = former is not None and self._context.settings.site.may_precede(origin.exclusive_since_ms)
        return Route(own, former or own, former, origin.transfer, own if is_inherited else None)

    def _open(self, bucket: str, origin: Origin) -> OriginTier:
        from impl.origin.bucket.origin import (
            open_origin,  # lazy import: botocore is slow, and a node may have no origin
        )

        context = self._context
        key = (origin.id, origin.is_read_only, origin.upload_bytes_per_s, origin.download_bytes_per_s)
        settings = _settings_of(origin, context.settings.archive)
        if key not in self._clients:
            archive = open_origin(
                origin,
                lambda: self._connect(bucket, client.origin),
                self._limits,
                context.clock,
                context.random,
            )
            fence = self.site.fence(archive, settings.key_prefix, writes=not origin.is_read_only)
            archive = archive.guarded(fence.guard)
            monitor = OriginMonitor(archive, settings, context.store.records, was_there=True)
            self._clients[key] = _Client(archive, fence, monitor, origin, context.clock.monotonic_s())
        client: _Client = self._clients[key]
        client.origin = origin
        return OriginTier(origin.id, client.archive, settings, client.monitor, bucket, origin, client.fence)


def _settings_of(origin: Origin, limits: ArchiveSettings) -> ArchiveSettings:
    """The limits and times of the section `archive` apply to each origin."""
    prefix = origin.location.prefix
    return replace(limits, kind="s3", mode=origin.mode, rules=(), s3=None, directory=None, key_prefix=prefix)
