"""The model's rules for administering origins in shared mode, and their cache (docs/operate/cache.md)."""

from collections.abc import Iterator
from typing import Final

from tracegen.amberio.model.access import new_bucket
from tracegen.amberio.model.patterns import ANY, Including, OneOf, Satisfying
from tracegen.amberio.model.principals import authorize_admin, principal_of
from tracegen.amberio.model.request import INVALID, Request, read, rule
from tracegen.amberio.model.rules.limits import administered_bucket
from tracegen.amberio.model.state import REGION, Attachment, Bucket, ExclusiveOrigin, State
from tracegen.amberio.model.steps import Document, Step

CONFLICT: Final = "409 AttachmentConflict"
TOO_LARGE: Final = "409 PinTooLarge"
SMALL_CACHES: Final = frozenset({"small_cache", "eviction", "evicted_bodies", "full_disks"})
"""The features with which a pin may find no space."""
SHORT_TTL_S: Final = 3
ORIGIN_KEY: Final = {"access_key_id": "cloud", "secret_access_key": "secret-of-cloud"}
_DEFAULTS: Final = {
    "ttl_s": 60,
    "is_read_only": False,
    "serves_stale": False,
    "upload_bytes_per_s": 0,
    "download_bytes_per_s": 0,
}
_PIN_DEFAULTS: Final = {"copies": 2, "interval_s": 300}
_OF_ONE_WRITER: Final = ("object-lock", "encryption", "lifecycle", "notification", "replication", "quota")


@rule("admin:AttachOrigin")
def attach(request: Request) -> Document:
    authorize_admin(request)
    state, name = request.state, request["bucket"]
    if name in state.buckets and "archive" in state.features:  # which may still have objects that were deleted
        request.may_fail(CONFLICT)
    bucket = state.buckets.setdefault(name, new_bucket(name, principal_of(request).account, request.now()))
    request.check(not bucket.origin and not bucket.objects, CONFLICT)
    check_may_be_shared(request, bucket)
    bucket.origin = _edited(request, Attachment(request.chosen("OriginId"), "", _DEFAULTS))
    bucket.uploads.clear()
    return _shown(name, bucket.origin)


@rule("admin:ChangeOrigin")
def change(request: Request) -> Document:
    bucket, before = _attached(request)
    bucket.origin = _edited(request, before)
    return _shown(bucket.name, bucket.origin)


@rule("admin:DetachOrigin")
def detach(request: Request) -> Document:
    _attached(request)[0].origin = None
    _forget(request.state, request["bucket"])
    return request.given("bucket")


@rule("admin:ListOrigins")
def list_origins(request: Request) -> list[object]:
    authorize_admin(request)
    default: list[object] = [Including({"bucket": "*"})] if "archive" in request.state.features else []
    return default + [
        _shown(name, origin) if isinstance(origin, Attachment) else _shown_exclusive(name, origin)
        for name, each in sorted(request.state.buckets.items())
        if (origin := each.origin or each.exclusive)
    ]


@rule("admin:GetCacheStatus")
def status(request: Request) -> object:
    bucket, origin = _attached(request)
    ratio = Satisfying("a ratio", lambda found: 0 <= (found or 0) <= 1)
    figures = {"hit_ratio": ratio, "byte_hit_ratio": ratio, "pinned_bytes": ANY if origin.pins else 0}
    warning = None if origin.settings["serves_stale"] else Satisfying("a warning", bool)
    pins = [
        Including({**pin, "prefix": prefix, "copies": min(pin["copies"], len(request.state.nodes)), "warning": warning})
        for prefix, pin in sorted(origin.pins.items())
    ]
    is_moving = "membership" in request.state.features  # The cluster then has more members than the model.
    return Including({**_shown(bucket.name, origin), **figures, "pins": ANY if is_moving else pins})


@rule("admin:PinCache")
def pin(request: Request) -> object:
    """Predict pinning or unpinning a prefix. Pins do not nest: a wider one replaces those inside it."""
    (bucket, origin), prefix = _attached(request), request["prefix"] or ""
    pins = {each: pin for each, pin in origin.pins.items() if each != prefix}
    if request["is_pinned"] is not False:
        request.require((request["copies"] or 1) <= len(request.state.nodes), INVALID)
        request.require(not prefix.startswith(tuple(pins)), CONFLICT)
        renew(request.state, bucket.name, origin, prefix)
        if request.state.features & SMALL_CACHES:
            request.may_fail(TOO_LARGE)
        pins = {each: pin for each, pin in pins.items() if not each.startswith(prefix)}
        pins[prefix] = {**origin.pins.get(prefix, _PIN_DEFAULTS), **request.given(*_PIN_DEFAULTS)}
    bucket.origin = origin._replace(pins=pins)
    return status(request)


@rule("admin:WarmCache")
def warm(request: Request) -> Document:
    """Predict the totals of warming the cache with the origin's objects under a prefix.

    Objects under SSE-C are skipped. The client adds up the responses of all calls that the warming takes. Unless the
    cache may have lost some, the other objects must all have stayed in it.
    """
    bucket, origin = _attached(request)
    renew(request.state, bucket.name, origin, request["prefix"] or "")
    at, prefix = request.state.cloud[origin.url], request["prefix"] or ""
    found = {key: version for key in at.objects if key.startswith(prefix) and (version := at.current(key))}
    skipped = {key: ANY for key, version in found.items() if "SSECustomerKeyMD5" in version.encryption}
    sizes = [len(version.body) for key, version in found.items() if key not in skipped]
    may_lose = request.state.features & {*SMALL_CACHES, "faults", "membership", "repairs", "disk_changes"}
    missing = ANY if may_lose else Satisfying("only skipped keys", lambda found: set(found) <= skipped.keys())
    return {"objects": len(sizes), "size_bytes": sum(sizes), "skipped": skipped, "missing": missing}


@rule("admin:InvalidateCache", "admin:EvictCache")
def drop(request: Request) -> Document:
    """Predict the effect of `amberio origin invalidate` or `amberio origin evict` on the keys below a prefix.

    Eviction only frees the space of unpinned objects. The cache may go on treating a key as absent until the TTL ends,
    because it records absences as ranges, which can begin before the prefix.
    """
    (bucket, origin), state = _attached(request), request.state
    is_eviction, before = request.step.name == "EvictCache", dict(state.outdated)
    _forget(state, bucket.name, request["prefix"] or "", *origin.pins if is_eviction else ())
    for path in before if is_eviction else ():
        state.outdated[path] = state.outdated[path] or tuple(each for each in before[path] if not each)
    return {"size_bytes": ANY, "silent": ANY if request.state.nodes[1:] else None}


@rule("admin:FlushOrigin")
def flush(request: Request) -> Document:
    """Predict that flushing a shared bucket sends nothing, since such a bucket has nothing that its origin lacks."""
    _attached(request)
    return {"objects": 0, "size_bytes": 0}


@rule("operator:AwaitTtl")
def await_ttl(request: Request) -> None:
    """Model a wait of `SHORT_TTL_S` seconds, after which buckets with at most that TTL serve no stale objects."""
    state = request.state
    origins = {name: each.origin for name, each in state.buckets.items() if each.origin}
    for name, origin in request.require(origins, "no bucket has an origin").items():
        if origin.settings["ttl_s"] <= SHORT_TTL_S:
            for path in (path for path in state.outdated if path[0] == name):
                state.expired[path], state.outdated[path] = state.expired.get(path, ()) + state.outdated[path], ()
        for prefix in origin.pins:  # A pin lists its prefix in the background.
            renew(state, name, origin, prefix)


@rule("operator:CheckOutage")
def check_outage(request: Request) -> None:
    """Check that only an outage can make plain requests for a key fail. `steps_of_outage` changes the state."""
    bucket, key = request.require(request.state.buckets.get(request["Bucket"]), "no such bucket"), request["Key"]
    request.require(bucket.origin or bucket.exclusive, "it has no origin of its own")
    request.check({"policy", "quota", "lifecycle"}.isdisjoint(bucket.settings) and is_offered(key), "it has rules")
    request.check(not (bucket.origin and bucket.origin.settings["is_read_only"]), "it is read-only")
    version = (request.state.cloud[bucket.origin.url] if bucket.origin else bucket).current(key)
    request.check(not version or "SSECustomerKeyMD5" not in version.encryption, "it is never cached")


@rule("operator:CheckPin")
def check_pin(request: Request) -> None:
    """Check that a prefix may be pinned, and that only an outage can fail its reads. See `steps_of_pin`."""
    bucket = request.require(request.state.buckets.get(request["Bucket"]), "no such bucket")
    request.require(bucket.origin or bucket.exclusive, "it has no origin of its own")
    request.check({"policy", "quota", "lifecycle"}.isdisjoint(bucket.settings), "it has rules")
    request.check((request["copies"] or 1) <= len(request.state.nodes), "the cluster has too few nodes")
    request.check("origin_faults" not in request.state.features, "the origin may refuse an object")


@rule("operator:CutUplink", "operator:RepairUplink")
def switch_uplink(request: Request) -> None:
    """Model cutting or repairing the uplink in `steps_of_pin`. Neither changes the state that clients see."""


@rule("operator:CycleOrigin")
def cycle_origin(request: Request) -> None:
    """Model attaching a bucket to an exclusive origin, moving it, and detaching it again.

    The objects stay as they are, except that the key in the step's parameter `deleted` loses all its versions.
    """
    state, name = request.state, request["bucket"]
    bucket = request.require(state.buckets.get(name), "there is no such bucket")
    request.require(not (bucket.origin or bucket.exclusive or state.is_logged(name)), "it cannot be attached")
    request.require(not (state.is_recovered and "archive" in state.features), "the origin may have objects of it")
    request.require(all(len(key.encode()) < 900 and is_offered(key) for key in bucket.objects), "a key does not fit")
    if request["deleted"]:
        request.require(not any(bucket.settings.values()), "its rules may refuse or report a delete")
        bucket.objects.pop(request["deleted"], None)
    bucket.generations.clear()


def check_may_be_shared(request: Request, bucket: Bucket, error: str = CONFLICT) -> None:
    """Record `error` if the bucket has a setting that a shared origin rules out, such as versioning or a quota.

    Such features would miss the changes that other writers make at the origin.
    """
    request.check(not bucket.versioning and not any(map(bucket.settings.get, _OF_ONE_WRITER)), error)


def renew(state: State, bucket: str, origin: Attachment, prefix: str) -> None:
    """Model a list of the origin, which may start the TTL again for expired states that have the current ETag."""
    for (name, key), expired in state.expired.items():
        if name == bucket and key.startswith(prefix) and (current := state.cloud[origin.url].current(key)):
            alike = tuple(each for each in expired if each and each[0].etag == current.etag)
            state.outdated[name, key] = alike + state.outdated[name, key]
            state.expired[name, key] = tuple(each for each in expired if each not in alike)


def _attached(request: Request) -> tuple[Bucket, Attachment]:
    authorize_admin(request)
    bucket = administered_bucket(request)
    return bucket, request.require(bucket.origin, CONFLICT)


def _edited(request: Request, origin: Attachment) -> Attachment:
    if request["url"] not in (None, origin.url):
        origin = origin._replace(id=request.chosen("OriginId"), url=request["url"])
        _forget(request.state, request["bucket"])
    request.require(origin.url in request.state.cloud and request.given(*ORIGIN_KEY) in ({}, ORIGIN_KEY), INVALID)
    if request["access_key_id"] or request["credentials"]:
        origin = origin._replace(key=request["access_key_id"] and request.chosen("KeyName"))
    return origin._replace(settings={**origin.settings, **request.given(*_DEFAULTS)})


def _forget(state: State, bucket: str, prefix: str = "", *pins: str) -> None:
    for name, key in state.outdated:
        if name == bucket and key.startswith(prefix) and not f"{key}/".startswith(pins):  # The pin `a/` covers `a`.
            state.outdated[name, key] = state.expired[name, key] = ()


def _shown(name: str, origin: Attachment) -> Document:
    """Return a pattern for an attachment in the admin API. It has no secret, and may omit default settings."""
    bucket, _, prefix = origin.url.removeprefix("s3://").partition("/")
    stored = {"access_key_id": ORIGIN_KEY["access_key_id"], "name": origin.key}
    fields = {
        "id": origin.id,
        "location": {"bucket": bucket, "prefix": prefix, "region": OneOf((None, REGION))},
        "credentials": stored if origin.key else OneOf((None, "environment")),
        "pins": sorted(origin.pins),
        "pin_settings": [{"prefix": key, "reserved_bytes": ANY, **pin} for key, pin in sorted(origin.pins.items())],
        "attached_ms": ANY,
        "has_md5_etags": ANY,
        "lists_in_order": OneOf((None, True)),
        "omits_empty_folders": ANY,
        "tested_nesting": OneOf((None, "listed")),
        **{
            each: OneOf((None, value)) if value == _DEFAULTS[each] else value for each, value in origin.settings.items()
        },
    }
    return {"bucket": name, "origin": fields}


def _shown_exclusive(name: str, origin: ExclusiveOrigin) -> Document:
    rules = [{"prefix": prefix, "mode": mode} for prefix, mode in origin.rules.items()]
    return {"bucket": name, "origin": Including({"mode": origin.mode, "rules": rules})}


def read_back(state: State) -> Iterator[Step]:
    """Yield a read of the list of attached origins, if the run attaches any."""
    if {"origins", "exclusive_origins"} & state.features:
        yield read("admin:ListOrigins")


def is_offered(key: str) -> bool:
    """Return whether a key is allowed at an origin: it has no segment `.` or `..`, which an origin might resolve."""
    return {".", ".."}.isdisjoint(key.split("/"))
