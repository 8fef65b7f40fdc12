"""The origins of buckets, and what the cluster caches of them (docs/operate/cache.md)."""

import re
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import asdict, replace

from impl.api.admin.endpoints import endpoint
from impl.api.http.exchange import Request
from impl.base.errors import InvalidArgument
from impl.origin.definition import AccessKey, Detachment, Location, Origin, OriginMode, origin_of
from impl.origin.pages.calls import Key, NodeReport
from impl.origin.service import CacheService
from impl.services.buckets import warming
from impl.services.buckets.origins import Attachments, NewCredentials
from impl.services.buckets.service import Buckets
from impl.services.buckets.transfers import TransferProgress, Transfers
from impl.services.registers import walk
from impl.services.rules.bucket import START

PINS_BYTES_MAX: Final = 8192
_URL: Final = re.compile(r"s3://([A-Za-z0-9][\w.-]{1,254})(?:/([^\x00-\x1f]{0,512}))?", re.ASCII)
_ENDPOINT: Final = re.compile(
    r"https?://([\w-]{1,63}(\.[\w-]{1,63})*|\[[0-9a-fA-F:]+\])(:(?P<port>[0-9]{1,5}))?(/[\w.-]+)*/?", re.ASCII
)
_Token = Annotated[str, Meta(pattern=r"^[!-~]+\Z", max_length=8192)]
_Rate = Annotated[int, Meta(ge=0, le=2**50)]
RATE_MIN: Final = 64 * 1024


class OfBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A bucket of this cluster."""

    bucket: str


class OriginSettings(OfBucket, frozen=True):
    """The settings of an origin; those that are left out keep their values, or get their defaults.

    `url` is `s3://BUCKET[/PREFIX]`, at AWS unless there is an `endpoint_url`. Give an access key, or `credentials`.
    """

    url: str | None = None
    endpoint_url: str | None = None
    region: Annotated[str, Meta(pattern=r"^[A-Za-z0-9_-]{1,63}\Z")] | None = None
    addressing: Literal["auto", "path", "virtual"] | None = None
    credentials: Literal["environment", "anonymous"] | None = None
    access_key_id: _Token | None = None
    secret_access_key: Annotated[str, Meta(min_length=1, max_length=1024)] | None = None
    session_token: _Token | None = None
    mode: OriginMode | None = None
    accepts_ignored_conditions: bool | None = None
    is_read_only: bool | None = None
    ttl_s: Annotated[float, Meta(ge=0, le=10**10)] | None = None
    serves_stale: bool | None = None
    upload_bytes_per_s: _Rate | None = None
    download_bytes_per_s: _Rate | None = None


class Detaching(OfBucket, frozen=True):
    """What becomes of the `objects` of an exclusive bucket: see docs/operate/origins.md."""

    objects: Detachment = "fetch"


class Flushing(OfBucket, frozen=True):
    """`cursor` is from the last step."""

    cursor: Annotated[str, Meta(max_length=2048)] | None = None


class StatusQuery(OfBucket, frozen=True):
    """`probe`: each node sends the origin a request first, instead of reporting how its last one ended."""

    probe: bool = False


class OfPrefix(OfBucket, frozen=True):
    """The keys of a bucket that begin with `prefix`."""

    prefix: Annotated[str, Meta(max_length=1024)] = ""


class Warming(OfPrefix, frozen=True):
    """`cursor` is from the last step."""

    cursor: str | None = None


class Pinning(OfPrefix, frozen=True):
    """Adds a pin, or removes one."""

    is_pinned: bool = True


class Attachment(msgspec.Struct, frozen=True):
    """A bucket and its origin, without any secret."""

    bucket: str
    origin: Origin


class CacheStatus(Attachment, frozen=True):
    """The figures are sums over the `nodes` that answered, each since its start; `silent` says why others did not.

    What is saved is what clients have read less what was fetched, warming and read-ahead included. A hit is a read
    that did not wait for the origin. The ratios are the hits' share of all reads; null before the first read.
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


class Flushed(msgspec.Struct, frozen=True):
    """One step: the objects that the origin has, their bytes, and the paths that it lacks, with the reason."""

    objects: int
    size_bytes: int
    failed: dict[str, str]
    next_cursor: str | None


class Warmed(msgspec.Struct, frozen=True):
    """One step: the objects finished, the bytes, and the keys that could not be read, with the reason."""

    objects: int
    size_bytes: int
    skipped: dict[str, str]
    next_cursor: str | None


class Dropped(msgspec.Struct, frozen=True):
    """The bytes that were freed. `silent` nodes keep their pages, but in shared mode their entries no longer count."""

    size_bytes: int
    silent: dict[str, str]


class OriginsAdmin:
    """The operations on origins and the cache."""

    def __init__(self, buckets: Buckets, attachments: Attachments, caches: CacheService, transfers: Transfers) -> None:
        self._transfers = transfers
        self._node = buckets.node
        self._attachments = attachments
        self._caches = caches

    @endpoint("GET", "/origins", "ListOrigins")
    async def all(self) -> list[Attachment]:
        """The buckets that have an origin."""
        return [
            Attachment(path.removeprefix(START), origin)
            async for path, head in walk(self._node, START)
            if (origin := origin_of(head))
        ]

    @endpoint("PUT", "/buckets/{bucket}/origin", "AttachOrigin")
    async def attach(self, params: OriginSettings, request: Request) -> Attachment:
        """Test an origin, and attach a bucket to it. A missing bucket is created for the caller's account."""
        if params.url is None:
            raise InvalidArgument("url is missing; give the origin as s3://BUCKET or s3://BUCKET/PREFIX")
        credentials = _credentials_in(params) or "environment"
        wanted = edited(Origin("", Location(""), is_read_only=credentials == "anonymous"), params)
        origin = await self._attachments.attach(params.bucket, wanted, credentials, request.identity.owner)
        return Attachment(params.bucket, origin)

    @endpoint("POST", "/buckets/{bucket}/origin", "ChangeOrigin")
    async def change(self, params: OriginSettings) -> Attachment:
        """Change some settings of a bucket's origin."""
        origin = await self._attachments.change(params.bucket, lambda old: edited(old, params), _credentials_in(params))
        return Attachment(params.bucket, origin)

    @endpoint("DELETE", "/buckets/{bucket}/origin", "DetachOrigin")
    async def detach(self, params: Detaching) -> OfBucket:
        """Detach a bucket from its origin, which keeps its objects. If exclusive, this begins a transfer."""
        await self._attachments.detach(params.bucket, params.objects)
        return OfBucket(params.bucket)

    @endpoint("POST", "/buckets/{bucket}/origin/flush", "FlushOrigin")
    async def flush(self, params: Flushing) -> Flushed:
        """Ship the next changes that the origin lacks. Repeat it with `next_cursor` until that is null."""
        await self._attachments.get(params.bucket)
        step = await self._transfers.transferrer.step(params.bucket, params.cursor, is_flush=True)
        return Flushed(step.objects, step.size_bytes, step.failed, step.next_after)

    @endpoint("GET", "/buckets/{bucket}/cache", "GetCacheStatus")
    async def status(self, params: StatusQuery) -> CacheStatus:
        """A bucket's origin, what is cached of it, and what that has saved."""
        _, origin = await self._attachments.get(params.bucket)
        nodes, silent = await self._caches.reports(params.bucket, origin.id, probes=params.probe)
        traffic = [report.traffic for report in nodes.values()]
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
            transfer=await self._transfers.progress(params.bucket),
        )

    @endpoint("POST", "/buckets/{bucket}/cache/warm", "WarmCache")
    async def warm(self, params: Warming) -> Warmed:
        """Fetch the next objects below a prefix. Repeat it with `next_cursor` until that is null."""
        _, origin = await self._attachments.get(params.bucket)
        try:
            position = msgspec.json.decode(params.cursor or "[]", type=warming.Position)
        except msgspec.DecodeError:
            raise InvalidArgument("cursor is not from an earlier step; leave it out to start again") from None
        if origin.is_shared:
            step = await warming.warm(self._caches.cache.shared(params.bucket, origin), params.prefix, position)
        else:
            step = await warming.warm_exclusive(self._node, params.bucket, origin, params.prefix, position)
        cursor = None if step.next is None else msgspec.json.encode(step.next).decode()
        return Warmed(step.objects, step.size_bytes, step.skipped, cursor)

    @endpoint("POST", "/buckets/{bucket}/cache/pin", "PinCache")
    async def pin(self, params: Pinning) -> CacheStatus:
        """Have what is cached below a prefix, now or later, evicted only if nothing else is left; or end that."""

        def edit(origin: Origin) -> Origin:
            pins = {*origin.pins, params.prefix} if params.is_pinned else {*origin.pins} - {params.prefix}
            if len(msgspec.json.encode(pins)) > PINS_BYTES_MAX:
                raise InvalidArgument(f"the pins would have more than {PINS_BYTES_MAX} bytes; pin a common prefix")
            return replace(origin, pins=tuple(sorted(pins)))

        await self._attachments.change(params.bucket, edit)
        return await self.status(StatusQuery(params.bucket))

    @endpoint("POST", "/buckets/{bucket}/cache/evict", "EvictCache")
    async def evict(self, params: OfPrefix) -> Dropped:
        """Delete the clean data below a prefix from all nodes, unless it is pinned."""
        return await self._drop(params, with_pages=True)

    @endpoint("POST", "/buckets/{bucket}/cache/invalidate", "InvalidateCache")
    async def invalidate(self, params: OfPrefix) -> Dropped:
        """Have the next read of each key below a prefix ask the origin."""
        return await self._drop(params, with_pages=False)

    async def _drop(self, params: OfPrefix, *, with_pages: bool) -> Dropped:
        _, origin = await self._attachments.get(params.bucket)
        return Dropped(*await self._caches.drop(Key(params.bucket, origin.id, params.prefix), with_pages=with_pages))


def _credentials_in(params: OriginSettings) -> NewCredentials | None:
    if params.access_key_id and params.secret_access_key and params.credentials is None:
        return AccessKey(params.access_key_id, params.secret_access_key, params.session_token)
    if params.access_key_id or params.secret_access_key or params.session_token:
        raise InvalidArgument("give access_key_id with secret_access_key, or credentials, or neither")
    return params.credentials


def edited(origin: Origin, params: OriginSettings) -> Origin:
    """The origin with the settings that are given, other than credentials. Raises InvalidArgument."""
    given = {name: value for name, value in asdict(params).items() if value is not None}
    for name in ("upload_bytes_per_s", "download_bytes_per_s"):
        if 0 < given.get(name, 0) < RATE_MIN:
            raise InvalidArgument(f"{name} is {given[name]}; use at least {RATE_MIN}, or 0 for no limit")
    own = {name: given[name] for name in Origin.__struct_fields__ if name in given and name != "credentials"}
    return replace(origin, location=_edited_location(origin.location, params), **own)


def _edited_location(location: Location, params: OriginSettings) -> Location:
    if params.url is not None:
        found = _URL.fullmatch(params.url)
        prefix = ((found and found[2]) or "").removesuffix("/")
        if found is None or (prefix and not {"", ".", ".."}.isdisjoint(prefix.split("/"))):
            raise InvalidArgument(f"url is {params.url[:200]!r}; use s3://BUCKET or s3://BUCKET/PREFIX")
        location = replace(location, bucket=found[1], prefix=prefix and f"{prefix}/")
    if (url := params.endpoint_url) is not None:
        found = _ENDPOINT.fullmatch(url)
        if url and (found is None or int(found["port"] or 0) > 65535):
            raise InvalidArgument(f'endpoint_url is {url[:200]!r}; use a URL such as https://host:9000, or "" for AWS')
        location = replace(location, endpoint_url=url.rstrip("/") or None)
    return replace(
        location, region=params.region or location.region, addressing=params.addressing or location.addressing
    )
