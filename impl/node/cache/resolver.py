"""Resolves a path to its exclusive origin.

A bucket's own origin wins. The section `archive` defines the default origin, that of all other paths. A bucket is read
from memory under a lease, so resolving costs no message.

A `Route` says where a path belongs now, and `Head.origin` where a head is. They differ after an origin was attached,
changed or detached, until the head is assigned again (assigner.py).
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import structlog
from msgspec.structs import replace

from impl.archive.interface import Archive
from impl.config.tiers import DEFAULT_START, ArchiveSettings
from impl.errors import AmberioError, ArchiveError, NotInArchive
from impl.model import BUCKETS_START, SYSTEM_START, Head
from impl.node.cache.tier import OriginMonitor, OriginTier
from impl.node.context import NodeContext
from impl.origin.client import OriginClient
from impl.origin.definition import Origin, Transfer, origin_of

BUCKET_CHARS: Final = range(3, 64)
CLOSE_S: Final = 5.0
"""How long a closing node waits for its origins."""
UNUSED_S: Final = 3600.0
"""How long the client of a former origin stays open for requests in progress."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class Route:
    """The origins of a path.

    `target` gets its writes. `lookup` has its object if it has no register. `former` is the origin that its bucket is
    leaving, by a `transfer`.
    """

    target: OriginTier | None = None
    lookup: OriginTier | None = None
    former: OriginTier | None = None
    transfer: Transfer = ""

    @property
    def tiers(self) -> list[OriginTier]:
        """The origins that may have bodies, the target first."""
        return [tier for tier in (self.target, self.former) if tier is not None]

    def origin_for(self, path: str, current: str = "") -> str:
        """The origin that a head should have, given its `current` one; "" for none.

        In the mode `none`, a path that was shipped on demand is still kept up to date.
        """
        if self.target is None or (self.target.mode_of(path) == "none" and not current.startswith(DEFAULT_START)):
            return ""
        return self.target.id


NO_ROUTE: Final = Route()


@dataclass
class _Client:
    archive: Archive
    monitor: OriginMonitor
    origin: Origin
    used_s: float


class Resolver:
    """The exclusive origins that one node has open. `read_bucket` returns the head of a bucket's register."""

    def __init__(
        self,
        context: NodeContext,
        default: OriginTier | None,
        read_bucket: Callable[[str], Awaitable[Head | None]],
        connect: Callable[[str, Origin], Awaitable[OriginClient]],
        is_leased: Callable[[str], bool] = lambda path: True,
    ) -> None:
        self._context = context
        self._read_bucket = read_bucket
        self.default = default
        self._default_route = Route(default, default if context.settings.init_scan.enabled else None)
        self.attached: dict[str, tuple[Origin, Route]] = {}
        """The buckets that had an exclusive origin of their own when they were last resolved."""
        self.on_attached: Callable[[str], None] = lambda bucket: None
        self._clients: dict[object, _Client] = {}
        self._connect = connect
        self._is_leased = is_leased

    async def route(self, path: str) -> Route:
        """Where a path belongs now. Raises NoQuorum."""
        if path.startswith(SYSTEM_START):
            return NO_ROUTE
        if not (bucket := self._bucket_of(path)):
            return self._default_route
        origin = origin_of(await self._read_bucket(BUCKETS_START + bucket))
        if origin is None or origin.is_shared:
            self.attached.pop(bucket, None)
            return self._default_route if origin is None else NO_ROUTE
        known = self.attached.get(bucket)
        if known is None or known[0] != origin:
            known = self.attached[bucket] = origin, self._route_of(bucket, origin)
            self.on_attached(bucket)
        return known[1]

    def is_in_memory(self, path: str) -> bool:
        """Whether `route` needs no other node now."""
        return not (bucket := self._bucket_of(path)) or self._is_leased(BUCKETS_START + bucket)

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
        bucket, slash, _ = path.partition("/")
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

    async def close(self) -> None:
        """Close all origins."""
        archives = [each.archive for each in (self.default, *self._clients.values()) if each is not None]
        try:
            async with asyncio.timeout(CLOSE_S):
                await asyncio.gather(*(archive.close() for archive in archives))
        except TimeoutError:
            log.warning("the origin does not respond; abandoning requests in progress", waited_s=CLOSE_S)

    def _bucket_of(self, path: str) -> str:
        bucket, slash, _ = path.partition("/")
        return bucket if slash and len(bucket) in BUCKET_CHARS and self._context.settings.s3.enabled else ""

    def _route_of(self, bucket: str, origin: Origin) -> Route:
        if origin.transfer == "abandon":
            return Route(self.default, transfer=origin.transfer)
        own = self._open(bucket, origin)
        if origin.is_detaching:
            return Route(self.default, own if origin.transfer == "fetch" else None, own, origin.transfer)
        former = None if origin.previous is None else self._open(bucket, origin.previous)
        return Route(own, former or own, former, origin.transfer)

    def _open(self, bucket: str, origin: Origin) -> OriginTier:
        from impl.archive.origin import open_origin  # lazy import: botocore is slow, and a node may have no origin

        context, key = self._context, (origin.id, origin.upload_bytes_per_s, origin.download_bytes_per_s)
        settings = _settings_of(origin, context.settings.archive)
        if key not in self._clients:
            archive = open_origin(origin, lambda: self._connect(bucket, client.origin), context.clock, context.random)
            monitor = OriginMonitor(archive, settings, context.store.records, was_there=True)
            self._clients[key] = _Client(archive, monitor, origin, context.clock.monotonic_s())
        client: _Client = self._clients[key]
        client.origin = origin
        return OriginTier(origin.id, client.archive, settings, client.monitor, bucket, origin)


def _settings_of(origin: Origin, limits: ArchiveSettings) -> ArchiveSettings:
    """The limits and times of the section `archive` apply to each origin."""
    prefix = origin.location.prefix
    return replace(limits, kind="s3", mode=origin.mode, rules=(), s3=None, directory=None, key_prefix=prefix)
