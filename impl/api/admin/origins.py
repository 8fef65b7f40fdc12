"""The section of the admin API for origins of all modes, and for what the cluster caches of them."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Annotated, Final, Literal
from urllib.parse import quote

import msgspec
from msgspec import Meta
from msgspec.structs import asdict, replace

from impl.api.admin.endpoints import endpoint
from impl.api.http import arguments
from impl.api.http.exchange import Request
from impl.base.errors import ChecksumMismatch, InvalidArgument, NeverWritten
from impl.base.model import version_path
from impl.base.requester import in_background
from impl.base.units import duration
from impl.node.versions.reading import versions_of
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.operations import NodeReport
from impl.origin.cache.calls.pins import Readiness
from impl.origin.definition.interface import Lag, ShippingOperations
from impl.origin.definition.options import OriginOptions, edited
from impl.origin.definition.origin import ALL_BUCKETS, AccessKey, Detachment, Location, Origin, Pin, origin_of
from impl.origin.remote.progress import Progress, fetching, shipping
from impl.origin.service import CacheService
from impl.services.buckets import warming
from impl.services.buckets.origins import Attachments, NewCredentials
from impl.services.buckets.service import Buckets
from impl.services.buckets.transfers import TransferProgress, Transfers
from impl.services.registers import walk
from impl.services.rules.bucket import START

REFUSED_MAX: Final = 100
"""The maximum number of refused paths that one `ShippingStatus` lists. Its field `quarantined` counts them all."""
RESHIPMENTS_MAX: Final = 2
"""The number of times that `ShipToOrigin` ships an object again if other bytes come back, before it reports damage.

A late request can replace an object between its shipment and the read, and another shipment repairs that.
"""

Decision = Literal["retry", "drop", "keep-ours", "take-theirs"]


class OfBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request or response that names a bucket of this cluster."""

    bucket: str


class Detaching(OfBucket, frozen=True):
    """A request to detach a bucket from its origin.

    If the origin is exclusive (this cluster is its only writer), `objects` selects what happens to the bucket's
    objects. See docs/operate/origins.md.
    """

    objects: Detachment = "fetch"


class Flushing(OfBucket, frozen=True):
    """A request for one step of sending a bucket's pending changes to its origin.

    `cursor` is the previous step's `next_cursor`, or null to start.
    """

    cursor: Annotated[str, Meta(max_length=2048)] | None = None


class StatusQuery(OfBucket, frozen=True):
    """A request for the status of a bucket's cache and origin.

    If `probe` is true, each node first sends the origin a request, instead of reporting how its last request ended.
    """

    probe: bool = False


class OfPrefix(OfBucket, frozen=True):
    """A request that applies to those keys of a bucket that begin with `prefix`."""

    prefix: Annotated[str, Meta(max_length=1024)] = ""


class Warming(OfPrefix, frozen=True):
    """A request for one step of fetching the objects below a prefix into the cache.

    `cursor` is the previous step's `next_cursor`, or null to start.
    """

    cursor: str | None = None


class Pinning(OfPrefix, frozen=True):
    """A request to pin a prefix in the cache or, if `is_pinned` is false, to unpin it.

    `copies` is the number of nodes that hold each byte (2), and `interval_s` the time between comparisons with the
    origin (300). If the prefix is already pinned, a setting that is null keeps its value.
    """

    is_pinned: bool = True
    copies: Annotated[int, Meta(ge=1)] | None = None
    interval_s: Annotated[float, Meta(ge=1, le=366 * 86_400)] | None = None


class PinStatus(Readiness, frozen=True):
    """The settings of a pin, whether it is ready for an outage of its origin, and what it lacks.

    `is_fetching` is true while the cluster has something left to try. `objects` and `size_bytes` count the objects
    below the pin, and the `missing_` fields those that lack a copy or metadata. `unfetched_bytes` is the part of
    those that the cluster has yet to fetch, and can. `reasons` is empty if the pin is ready.
    `compared_ms` is the time since which all keys have been compared with the origin, or null if some are unknown.
    `reserved_bytes` is the space that the pin has reserved on each node. `warning` is set if the bucket's TTL would end
    the service in an outage.
    """

    prefix: str
    copies: int
    interval_s: float
    reserved_bytes: int
    warning: str | None


class Attachment(msgspec.Struct, frozen=True):
    """A bucket and its origin, without any secret."""

    bucket: str
    origin: Origin


class CacheStatus(Attachment, frozen=True):
    """The origin of a bucket, and the usage and effectiveness of its cache.

    The figures are sums over the nodes that responded, each counting since its start. `nodes` has their reports by node
    id, and `silent` maps each other node to the reason why it did not respond.

    Saved traffic is the traffic that the cache kept away from the origin. For example, if clients read 10 GB and the
    cache fetched 3 GB, it saved 7 GB. Warming and read-ahead count as fetches.

    A hit is a read that did not wait for the origin. The ratios are the hits' share of all reads, from 0 to 1, in
    requests and in bytes. They are null before the first read.

    `fetching` is the progress of all pins together, and `shipping` that of the backlog. Each is null if nothing waits.
    """

    cached_bytes: int
    pinned_bytes: int
    saved_requests: int
    saved_bytes: int
    hit_ratio: float | None
    byte_hit_ratio: float | None
    nodes: dict[str, NodeReport]
    silent: dict[str, str]
    transfer: TransferProgress | None
    pins: list[PinStatus] = []
    fetching: Progress | None = None
    shipping: Progress | None = None


class Flushed(msgspec.Struct, frozen=True):
    """The result of one step of sending a bucket's pending changes to its origin.

    `objects` and `size_bytes` count the objects of this step that the origin now has. `failed` maps each path that the
    origin still lacks to the reason. `next_cursor` is null after the last step.
    """

    objects: int
    size_bytes: int
    failed: dict[str, str]
    next_cursor: str | None


class Warmed(msgspec.Struct, frozen=True):
    """The result of one step of fetching objects into the cache.

    `objects` counts the objects that this step finished, and `size_bytes` the bytes that it covered. `skipped` maps
    each key that could not be read to the reason. The last steps check the result, and `missing` maps each key that is
    not in the cache to the reason. `next_cursor` is null after the last step.
    """

    objects: int
    size_bytes: int
    skipped: dict[str, str]
    missing: dict[str, str]
    next_cursor: str | None


class Dropped(msgspec.Struct, frozen=True):
    """The result of evicting or invalidating a prefix in the cache.

    `size_bytes` is the space that was freed. `silent` maps each node that did not respond to the reason. Such a node
    keeps its cached pages, but in shared mode its cached metadata is no longer trusted.
    """

    size_bytes: int
    silent: dict[str, str]


class OfPath(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that names an object by its `path`, which is `bucket/key`."""

    path: str


class Resolving(OfPath, frozen=True):
    """An operator's decision about an object that could not be shipped to its origin.

    "retry" ships a quarantined object now, and "drop" gives up shipping its current version. "keep-ours" and
    "take-theirs" resolve a conflict in favour of the cluster's version or the origin's version.
    """

    decision: Decision


class ShippingQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for a node's shipping status. The list of refused paths begins after the path in `after`."""

    after: str = ""


class ShippedResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of shipping an object to its origin, or of resolving its quarantine.

    `generation` is the object's generation after the operation. `target` is its key at the origin, and is present only
    if the object was shipped on demand.
    """

    path: str
    generation: int
    target: str = ""


class RestoredResponse(msgspec.Struct, frozen=True):
    """The result of copying an object from its origin back to the cluster's disks.

    `may_be_evicted` is true if eviction is on, so that the body may leave the disks again at any time.
    """

    path: str
    size_bytes: int
    may_be_evicted: bool


class RefusedItem(msgspec.Struct, frozen=True):
    """An object that the origin refuses although it accepts others.

    `is_dropped` is true if an operator chose not to ship the object. `is_conflict` is true if another writer has
    changed the object at the origin.
    """

    path: str
    reason: str
    since_ms: int
    is_dropped: bool
    is_conflict: bool


class ShippingStatus(Lag, frozen=True):
    """A node's backlog of changes for all exclusive origins, and a page of the paths that the origins refuse."""

    refused: list[RefusedItem]


class OriginsAdmin:
    """The section of the admin API that attaches buckets to origins, and manages caching and shipping."""

    def __init__(
        self,
        buckets: Buckets,
        attachments: Attachments,
        caches: CacheService,
        transfers: Transfers,
        shipping: ShippingOperations,
    ) -> None:
        self._shipping = shipping
        self._connections = caches.cache.origins
        self._transfers = transfers
        self._node = buckets.node
        self._attachments = attachments
        self._caches = caches

    @endpoint("GET", "/origins", "ListOrigins")
    async def all(self) -> list[Attachment]:
        """List the buckets that have an origin. The default origin comes first, under the bucket name `*`."""
        default = [Attachment(ALL_BUCKETS, self._connections.default)] if self._connections.default else []
        return default + [
            Attachment(path.removeprefix(START), origin)
            async for path, head in walk(self._node, START)
            if (origin := origin_of(head))
        ]

    @endpoint("PUT", "/buckets/{bucket}/origin", "AttachOrigin")
    async def attach(self, params: OriginOptions, request: Request) -> Attachment:
        """Test an origin, and attach a bucket to it. A missing bucket is created for the caller's account."""
        if params.url is None:
            raise InvalidArgument("url is missing; give the origin as s3://BUCKET, s3://BUCKET/PREFIX or file:///DIR")
        credentials = _credentials_in(params) or "environment"
        wanted = edited(Origin("", Location(), is_read_only=credentials == "anonymous"), params)
        origin = await self._attachments.attach(params.bucket, wanted, credentials, request.identity.owner)
        return Attachment(params.bucket, origin)

    @endpoint("POST", "/buckets/{bucket}/origin", "ChangeOrigin")
    async def change(self, params: OriginOptions) -> Attachment:
        """Change the given settings of a bucket's origin, and keep the others."""
        origin = await self._attachments.change(params.bucket, lambda old: edited(old, params), _credentials_in(params))
        return Attachment(params.bucket, origin)

    @endpoint("DELETE", "/buckets/{bucket}/origin", "DetachOrigin")
    async def detach(self, params: Detaching) -> OfBucket:
        """Detach a bucket from its origin, which keeps its objects. For an exclusive origin, start a transfer."""
        await self._attachments.detach(params.bucket, params.objects)
        return OfBucket(params.bucket)

    @endpoint("POST", "/buckets/{bucket}/origin/flush", "FlushOrigin")
    async def flush(self, params: Flushing) -> Flushed:
        """Send the origin the next changes that it lacks. Repeat the call with `next_cursor` until that is null."""
        name, _ = await self._origin_of(params.bucket)
        with in_background():
            step = await self._transfers.transferrer.step(name, params.cursor, is_flush=True)
        return Flushed(step.objects, step.size_bytes, step.failed, step.next_after)

    @endpoint("GET", "/buckets/{bucket}/cache", "GetCacheStatus")
    async def status(self, params: StatusQuery) -> CacheStatus:
        """Return a bucket's origin, whether its pins are ready, how much is cached, and how much traffic was saved."""
        name, origin = await self._origin_of(params.bucket)
        pins = await asyncio.gather(*(self._status_of(params.bucket, origin, pin) for pin in origin.all_pins))
        nodes, silent = await self._caches.reports(params.bucket, origin.id, probes=params.probe)
        traffic = [report.traffic for report in nodes.values()]
        flows = [report.flow for report in nodes.values()]
        reads, read_bytes = sum(each.reads for each in traffic), sum(each.read_bytes for each in traffic)
        saved_requests = max(reads - sum(each.fetches for each in traffic), 0)
        saved_bytes = max(read_bytes - sum(each.fetched_bytes for each in traffic), 0)
        return CacheStatus(
            params.bucket,
            origin,
            cached_bytes=sum(report.usage.cached_bytes for report in nodes.values()),
            pinned_bytes=sum(report.usage.pinned_bytes for report in nodes.values()),
            saved_requests=saved_requests,
            saved_bytes=saved_bytes,
            hit_ratio=1 - sum(each.misses for each in traffic) / reads if reads else None,
            byte_hit_ratio=1 - sum(each.missed_bytes for each in traffic) / read_bytes if read_bytes else None,
            nodes=dict(sorted(nodes.items())),
            silent=silent,
            transfer=await self._transfers.progress(name),
            pins=pins,
            fetching=fetching(flows, sum(pin.unfetched_bytes for pin in pins)),
            shipping=shipping(flows, len(nodes) + len(silent)),
        )

    @endpoint("POST", "/buckets/{bucket}/cache/warm", "WarmCache")
    async def warm(self, params: Warming) -> Warmed:
        """Cache the next objects below a prefix. Repeat the call with `next_cursor` until that is null."""
        _, origin = await self._attachments.get(params.bucket)
        try:
            position = msgspec.json.decode(params.cursor or "[]", type=warming.Position)
        except msgspec.DecodeError:
            raise InvalidArgument("cursor is not from an earlier step; leave it out to start again") from None
        step = await warming.warm(
            self._node, self._caches, origin, Key(params.bucket, origin.id, params.prefix), position
        )
        cursor = None if step.next is None else msgspec.json.encode(step.next).decode()
        return Warmed(step.objects, step.size_bytes, step.skipped, step.missing, cursor)

    @endpoint("POST", "/buckets/{bucket}/cache/pin", "PinCache")
    async def pin(self, params: Pinning) -> CacheStatus:
        """Pin or unpin a prefix. Pinning reserves the space of its objects, which the cluster then fetches."""
        if params.is_pinned:
            await self._attachments.pin(params.bucket, params.prefix, params.copies, params.interval_s)
        else:
            await self._attachments.unpin(params.bucket, params.prefix)
        return await self.status(StatusQuery(params.bucket))

    @endpoint("POST", "/buckets/{bucket}/cache/evict", "EvictCache")
    async def evict(self, params: OfPrefix) -> Dropped:
        """Delete the cached data below a prefix from all nodes, unless it is pinned or the origin lacks it."""
        return await self._drop(params, with_pages=True)

    @endpoint("POST", "/buckets/{bucket}/cache/invalidate", "InvalidateCache")
    async def invalidate(self, params: OfPrefix) -> Dropped:
        """Invalidate the cached keys below a prefix, so that the next read of each key asks the origin."""
        return await self._drop(params, with_pages=False)

    @endpoint("GET", "/origins/shipping", "GetShippingStatus")
    async def shipping(self, params: ShippingQuery) -> ShippingStatus:
        """Return the responding node's backlog for all exclusive origins, and the paths that they refuse."""
        named = await self._shipping.refusals.named(params.after, REFUSED_MAX)
        refused = [RefusedItem(path, why.reason, why.since_ms, why.is_dropped, why.is_conflict) for path, why in named]
        return ShippingStatus(**asdict(self._shipping.lag()), refused=refused)

    @endpoint("POST", "/origins/ship", "ShipToOrigin")
    async def ship(self, params: OfPath) -> ShippedResponse:
        """Send all versions of an object to its origin now, whatever the mode, and read the current one back."""
        if self._node.is_logged(path := _checked_path(params)):
            raise InvalidArgument(f"{path[:200]!r} is shipped with its log; see `amberio log status`")
        for _ in range(RESHIPMENTS_MAX):
            with suppress(ChecksumMismatch):
                return await self._ship_and_verify(path)
        return await self._ship_and_verify(path)

    @endpoint("POST", "/origins/restore", "RestoreFromOrigin")
    async def restore(self, params: OfPath) -> RestoredResponse:
        """Bring the bodies of all versions of an object back from its origin to the disks of its replicas."""
        path, cold = _checked_path(params), self._node.cold_tier
        is_marked = await self._for_older_versions(path, self._node.restore)
        size_bytes = 0 if is_marked else await self._node.restore(path)
        return RestoredResponse(path, size_bytes, cold is not None and cold.evicts)

    @endpoint("POST", "/origins/quarantine", "ResolveQuarantine")
    async def resolve(self, params: Resolving) -> ShippedResponse:
        """Decide what becomes of an object that its origin refuses, or that someone else has changed there."""
        path, conflicts = _checked_path(params), self._shipping.conflicts
        if params.decision == "retry":
            return await self._ship(path)
        decide = {
            "drop": self._shipping.refusals.drop,
            "keep-ours": conflicts.keep_ours,
            "take-theirs": conflicts.take_theirs,
        }
        return ShippedResponse(path, await decide[params.decision](path))

    async def _status_of(self, bucket: str, origin: Origin, pin: Pin) -> PinStatus:
        readiness = await self._caches.pins.readiness(Key(bucket, origin.id, pin.prefix))
        settings = replace(pin, copies=min(pin.copies, len(self._node.members())))
        warning = (
            f"in an outage, reads get 503 once the last comparison is older than the TTL of {duration(origin.ttl_s)}; "
            f"to keep serving, run `amberio origin change {bucket} --serve-stale`"
        )
        return PinStatus(**asdict(settings), **asdict(readiness), warning=warning if origin.expires_in_outage else None)

    async def _origin_of(self, bucket: str) -> tuple[str, Origin]:
        """Return the name under which transfers know an origin, and the origin. `bucket` may be ALL_BUCKETS."""
        if bucket == ALL_BUCKETS and self._connections.default is not None:
            return "", self._connections.default
        return bucket, (await self._attachments.get(bucket))[1]

    async def _ship_and_verify(self, path: str) -> ShippedResponse:
        shipped = await self._ship(path)
        await self._shipping.verify(path, shipped.generation)
        return shipped

    async def _ship(self, path: str) -> ShippedResponse:
        generation, target = await self._shipping.ship_now(path)
        await self._for_older_versions(path, self._shipping.ship_now)
        return ShippedResponse(path, generation, target)

    async def _for_older_versions(self, path: str, work: Callable[[str], Awaitable[object]]) -> bool:
        """Call `work` with the register path of each noncurrent version of an object that has its own register.

        Return whether the current version is a delete marker.
        """
        if (head := await self._node.head(path)) is None:
            return False
        async for version in versions_of(self._node, path, head):
            if version.is_indexed and version.id != head.version and not self._node.is_logged(path):
                with suppress(NeverWritten):  # it was removed meanwhile
                    await work(version_path(path, version.id))
        return head.marker

    async def _drop(self, params: OfPrefix, *, with_pages: bool) -> Dropped:
        _, origin = await self._attachments.get(params.bucket)
        return Dropped(*await self._caches.drop(Key(params.bucket, origin.id, params.prefix), with_pages=with_pages))


def _checked_path(params: OfPath) -> str:
    return arguments.raw_path(quote(params.path, safe=""))


def _credentials_in(params: OriginOptions) -> NewCredentials | None:
    if params.access_key_id and params.secret_access_key and params.credentials is None:
        return AccessKey(params.access_key_id, params.secret_access_key, params.session_token)
    if params.access_key_id or params.secret_access_key or params.session_token:
        raise InvalidArgument("give access_key_id with secret_access_key, or credentials, or neither")
    return params.credentials
