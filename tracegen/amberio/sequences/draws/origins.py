"""Random parameters for shared origins and their objects, derived from those for S3 where possible."""

from dataclasses import replace
from functools import partial
from itertools import repeat
from typing import Any, Final

from tracegen.amberio.model.rules.origins import ORIGIN_KEY, SHORT_TTL_S, is_offered
from tracegen.amberio.model.rules.shared import NO_CACHE, with_origins
from tracegen.amberio.model.state import LOCATIONS, Bucket
from tracegen.amberio.model.steps import ACCOUNTS, Document
from tracegen.amberio.sequences.draws import objects
from tracegen.amberio.sequences.draws.draw import DRAWS, Draw, Prerequisite, draws

NAMES: Final = ("edge-1", "edge-2", "edge-3")
"""The names of shared buckets. Other modules do not draw these buckets while they are attached to an origin."""
_WEIGHTS: Final = {
    "GetObject": 20,
    "PutObject": 8,
    "ListObjectVersions": 2,
    **dict.fromkeys(("HeadObject", "DeleteObject", "CopyObject", "ListObjects", "ListObjectsV2"), 3),
    **dict.fromkeys(("PostObject", "DeleteObjects", "PutObjectTagging", "PutBucketPolicy"), 1),
    **dict.fromkeys(("UploadPart", "UploadPartCopy", "CompleteMultipartUpload"), 1),
    **dict.fromkeys(("GetObjectTagging", "DeleteObjectTagging", "GetObjectAttributes", "GetBucketVersioning"), 0.5),
    **dict.fromkeys(("CreateMultipartUpload", "AbortMultipartUpload", "ListParts", "ListMultipartUploads"), 0.4),
    **dict.fromkeys(("PutBucketVersioning", "PutBucketEncryption", "DeleteBucket"), 0.3),
}
_OTHER_WRITERS_WEIGHTS: Final = {
    "PutObject": 8,
    "DeleteObject": 2,
    **dict.fromkeys(("PutObjectTagging", "CopyObject"), 1),
    **dict.fromkeys(("CreateMultipartUpload", "UploadPart", "CompleteMultipartUpload"), 0.5),
}
_IN_OUTAGES: Final[tuple[tuple[str, Document], ...]] = (
    *((name, {}) for name in (*2 * ("GetObject", "PutObject"), "HeadObject", "DeleteObject", "GetObjectTagging")),
    *((name, {}) for name in ("ListObjectsV2", "ListObjectVersions")),
    *((name, {"Extra": NO_CACHE}) for name in ("GetObject", "ListObjectsV2")),
    ("ListObjectsV2", {"Delimiter": "/", "MaxKeys": 1}),
)


def _settings(draw: Draw) -> dict[str, Any]:
    return {
        "ttl_s": draw.sometimes(0, SHORT_TTL_S, SHORT_TTL_S, 3600, share=0.7),
        "is_read_only": draw.sometimes(True, False, False, False, share=0.5),
        "serves_stale": draw.sometimes(True, True, False, share=0.7),
        "upload_bytes_per_s": draw.sometimes(0, 10**6),
        "download_bytes_per_s": draw.sometimes(0, 10**6),
        **draw.pick({}, {"credentials": "environment"}, *4 * [ORIGIN_KEY], ORIGIN_KEY | {"secret_access_key": "wrong"}),
    }


@draws("admin:AttachOrigin", weight=0.7, feature="origins")
def attach(draw: Draw) -> Document:
    name = draw.existing(NAMES, f"edge-{len(draw.state.buckets)}")  # detached buckets may have got objects
    return {"bucket": name, "url": draw.existing(LOCATIONS, "s3://absent/", "cloud"), **_settings(draw)}


@draws("admin:DetachOrigin", "admin:FlushOrigin", "admin:GetCacheStatus", weight=0.4, feature="origins")
def any_attached(draw: Draw) -> dict[str, Any]:
    return {"bucket": draw.existing([_shared_bucket(draw).name], *NAMES)}


@draws("admin:ChangeOrigin", weight=1.5, feature="origins")
def change(draw: Draw) -> Document:
    return any_attached(draw) | _settings(draw) | {"url": draw.sometimes(*LOCATIONS, "s3://absent/")}


@draws("admin:WarmCache", "admin:EvictCache", "admin:InvalidateCache", weight=1.5, feature="origins")
def any_prefix(draw: Draw) -> dict[str, Any]:
    return any_attached(draw) | {"prefix": draw.sometimes("a", "a/", "b", share=0.6)}


@draws("admin:PinCache", feature="origins")
def pin(draw: Draw) -> Document:
    settings = {"copies": draw.sometimes(1, 3), "interval_s": draw.sometimes(1, 60)}
    return any_prefix(draw) | {"is_pinned": draw.sometimes(False), **settings}


draws("admin:ListOrigins", "operator:AwaitTtl", weight=0.7, feature="origins")(lambda draw: {})


@draws("operator:CheckOutage", weight=3, feature="origin_outages")
def check_outage(draw: Draw) -> Document:
    bucket = _attached_bucket(draw)
    return {
        "Bucket": bucket.name,
        "Key": draw.key(bucket, 0.7),
        "filled_by": draw.pick("WarmCache", "WarmCache", "GetObject", "PutObject"),
        "size_bytes": draw.content().size_bytes,
        "awaits_ttl": draw.maybe(0.4),
        "requests": draw.rng.sample(_IN_OUTAGES, 4),
    }


@draws("operator:CheckPin", weight=2, feature="origin_outages")
def check_pin(draw: Draw) -> Document:
    return {
        "Bucket": _attached_bucket(draw).name,
        "prefix": draw.sometimes("a", "a/", "b"),
        "copies": draw.sometimes(1, 3),
        "writes": {rest: draw.content().size_bytes for rest in ("a", "b/c") if draw.maybe()},
        "cuts_power": draw.maybe(),
        "stops": draw.rng.randrange(4),
    }


@draws("operator:CycleOrigin", weight=1.5, feature="origin_cycles")
def cycle_origin(draw: Draw) -> Document:
    draw.needs((bucket := draw.bucket()).objects, "s3:PutObject")
    modes = [draw.pick("write_through", "write_back") for _ in range(draw.pick(1, 2))]
    may_delete = "archive" in draw.state.features and not any(bucket.settings.values())
    deleted = min(bucket.objects, default=None) if may_delete else None
    return {"bucket": bucket.name, "prefix": f"cycle-{draw.rng.getrandbits(32)}", "modes": modes, "deleted": deleted}


@draws("cloud:PutBucketVersioning", feature="versioned_origins")
def put_versioning(draw: Draw) -> Document:
    at = _origins_bucket(draw)
    status = "Suspended" if at.versioning == "Enabled" and draw.maybe() else "Enabled"
    return {"Bucket": at.name, "VersioningConfiguration": {"Status": status}}


def _attached_bucket(draw: Draw) -> Bucket:
    attached = [each for each in with_origins(draw.state).buckets.values() if each.origin or each.exclusive]
    return draw.existing(attached, draw.bucket())


def _origins_bucket(draw: Draw) -> Bucket:
    origin = _shared_bucket(draw).origin
    assert origin is not None
    return draw.state.cloud[origin.url]


def _shared_bucket(draw: Draw) -> Bucket:
    """Draw a shared bucket, filled with its origin's objects. The first is preferred, so that steps hit its cache."""
    shared = [each for each in with_origins(draw.state).buckets.values() if each.origin]
    if not shared:
        raise Prerequisite("admin:AttachOrigin")
    rivals = [each for each in shared if each.name == draw.rival.get("Bucket")]
    return draw.rng.choice(rivals or 2 * shared[:1] + shared)


def _of_s3(draw: Draw, name: str, bucket: Bucket) -> dict[str, Any]:
    """Draw the parameters of the S3 operation `name` in this bucket, without conditions on dates.

    The cache knows no exact dates. A few steps may come before the origin gets versioning, and leave null versions.
    """
    if draw.uses("versioned_origins", 1.0 if bucket.versioning else 0.4):
        draw.needs(bucket.versioning, "cloud:PutBucketVersioning")
    plain = replace(bucket, origin=None, settings=bucket.settings | {"publicAccessBlock": {}})  # No step lifts it here.
    state, draw.state = draw.state, replace(draw.state, buckets={bucket.name: plain})
    try:
        drawn = next(
            each for each in map(DRAWS[f"s3:{name}"].parameters, repeat(draw)) if each["Bucket"] == bucket.name
        )
    except Prerequisite as first:
        raise Prerequisite(str(first).replace("s3:", "shared:" if bucket.origin else "cloud:")) from None
    finally:
        draw.state = state
    return {field: value for field, value in drawn.items() if not field.endswith("Since")}


def _through_cache(name: str, draw: Draw) -> Document:
    bucket = _shared_bucket(draw)
    drawn = _of_s3(draw, name, bucket)
    if name in ("GetObject", "HeadObject", "ListObjects", "ListObjectsV2"):
        drawn["Extra"] = draw.sometimes(NO_CACHE, share=0.15)
        if bucket.origin and bucket.origin.settings["serves_stale"]:
            drawn["Stalls"] = None  # A long stall counts as an outage.
    elif name == "DeleteObjects":
        offered = [each for each in drawn["Delete"]["Objects"] if is_offered(each["Key"])]
        drawn["Delete"]["Objects"] = offered or [{"Key": "a"}]
    elif "Copy" in name and draw.maybe():
        drawn |= objects.copy_source(draw)[0]
    draw.account = draw.pick(bucket.owner, *ACCOUNTS) if "policy" in bucket.settings and draw.maybe() else bucket.owner
    return drawn


def _at_origin(name: str, draw: Draw) -> Document:
    drawn = _of_s3(draw, name, _origins_bucket(draw))
    return {field: value for field, value in drawn.items() if not field.startswith(("ACL", "Grant"))}


for _name, _weight in _WEIGHTS.items():
    draws(f"shared:{_name}", weight=_weight, feature="origins")(partial(_through_cache, _name))
for _name, _weight in _OTHER_WRITERS_WEIGHTS.items():
    draws(f"cloud:{_name}", weight=_weight, feature="origins")(partial(_at_origin, _name))
