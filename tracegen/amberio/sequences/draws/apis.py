"""Random parameters for forms, gRPC and the native API, derived from those for S3 where possible."""

from typing import Any

from tracegen.amberio.model.rules.forgeries import FORGERIES
from tracegen.amberio.model.rules.native import normalised
from tracegen.amberio.model.state import Bucket, Version
from tracegen.amberio.model.steps import ACCOUNTS, ROOT, Document, Moment
from tracegen.amberio.sequences.draws import objects
from tracegen.amberio.sequences.draws.buckets import any_bucket
from tracegen.amberio.sequences.draws.draw import BUCKETS, DRAWS, KEYS, Draw, draws


def _without(drawn: Document, *starts: str) -> dict[str, Any]:
    return {name: value for name, value in drawn.items() if not name.startswith(starts)}


@draws("http:PutForged", weight=8, feature="signatures")
def put_forged(draw: Draw) -> Document:
    return any_bucket(draw) | {"Forgery": draw.pick(*FORGERIES)}


@draws("s3:PostObject", weight=8, feature="forms")
def post_object(draw: Draw) -> Document:
    statuses = ({"success_action_status": status} for status in ("200", "201"))
    drawn = _without(objects.put_object(draw), "If", "ContentMD5")
    size_bytes = drawn["Body"].size_bytes
    sizes = sorted(max(size_bytes + draw.pick(-1, 0, 0, 1), 0) for _ in range(2))
    return drawn | {
        "NamesFile": (drawn["Key"] in KEYS and draw.maybe(0.3)) or None,
        "via": draw.pick("form", "form", "form-v2"),
        "Form": draw.sometimes(*statuses, {"success_action_redirect": "https://example.org/done"}),
        "Sizes": draw.sometimes([1, 100_000], sizes, sizes, share=0.5),
    }


# -- gRPC

draws("grpc:CreateBucket", "grpc:DeleteBucket", weight=0.4, feature="grpc")(
    lambda draw: {"Bucket": draw.pick(*BUCKETS)}
)
draws("grpc:DeleteObject", weight=2, feature="grpc")(lambda draw: _without(objects.delete_object(draw), "IfMatchSize"))


@draws("grpc:PutObject", "grpc:PutObjectStream", weight=3, feature="grpc")
def grpc_put(draw: Draw) -> Document:
    drawn = _without(objects.put_object(draw), *(objects.HEADERS.keys() - {"ContentType"}))
    wrong_bytes = 7 + (drawn["Body"].size_bytes == 7)
    return drawn | {"Size": draw.sometimes(wrong_bytes, share=0.08), "via": draw.pick("", "bearer")}


@draws("grpc:GetObject", "grpc:GetObjectStream", "grpc:HeadObject", weight=1.5, feature="grpc")
def grpc_get(draw: Draw) -> Document:
    drawn = _without(objects.get_object(draw), "Response", "PartNumber", "IfRange", "IfModified", "IfUnmodified")
    drawn = {name: value for name, value in drawn.items() if not str(value).startswith("W/")}  # gRPC has no weak ETags
    has_offset = "=-" not in drawn.get("Range", "") and drawn.get("Range") != "bytes=0-"
    return drawn if has_offset else _without(drawn, "Range")


@draws("grpc:ListObjects", weight=1.5, feature="grpc")
def grpc_list(draw: Draw) -> Document:
    return _without(DRAWS["s3:ListObjectsV2"].parameters(draw), "Encoding", "Fetch") | {"Brief": draw.sometimes(True)}


# -- the native API


def _blob(draw: Draw, share: float = 0.9) -> tuple[dict[str, Any], Bucket, Version]:
    bucket = draw.bucket()
    if bucket.name not in draw.state.buckets or draw.uses("outside_buckets"):
        bucket = (draw.state.outside | draw.state.buckets).get("loose") or Bucket("loose", ROOT, Moment(0))
        draw.account = bucket.owner if "outside_buckets" in draw.state.features else draw.account
    key = draw.key(bucket, share)
    named: dict[str, Any] = {
        "Bucket": bucket.name,
        "Key": key,
        "VersionId": draw.sometimes("null", *(each.id for each in bucket.objects.get(normalised(key), ()))),
        "ExpectedBucketOwner": draw.sometimes(*ACCOUNTS, share=0.05),
        "via": draw.pick("", "bearer", "sigv4", "presigned"),
    }
    return named, bucket, bucket.find(normalised(key), named["VersionId"]) or Version(modified=Moment(-1))


@draws("native:DeleteBlob", weight=3, feature="native")
def change_blob(draw: Draw, share: float = 0.9) -> dict[str, Any]:
    named, bucket, version = _blob(draw, share)
    generation = bucket.generations.get(normalised(named["Key"]))
    if draw.maybe(0.3 if generation else 0.05):
        named["IfGeneration"] = generation or 999_999
    elif draw.maybe(0.35):
        named[draw.pick("IfMatch", "IfNoneMatch")] = objects.any_etag(draw, version)
    is_versioned = draw.sometimes(True, share=0.1 if bucket.name in draw.state.buckets else 0.4)
    return named | {"Versioned": is_versioned, "is_repeated": draw.maybe(0.1)}


@draws("native:PutBlob", weight=8, feature="native")
def put_blob(draw: Draw) -> Document:
    of_s3 = objects.put_object(draw)
    return change_blob(draw, 0.4) | {
        name: of_s3.get(name) for name in ("Body", "ContentType", "ContentMD5", "VersionId")
    }


@draws("native:GetBlob", weight=5, feature="native")
@draws("native:HeadBlob", feature="native")
def get_blob(draw: Draw) -> Document:
    named, _, version = _blob(draw, 0.6)
    first, last = objects.offsets(draw, version)
    spans: list[Document] = [
        {},
        {},
        objects.range_headers(draw, version),
        objects.range_headers(draw, version),
        {"End": last + 1},
        {"Start": first},
        {"Start": first, "End": last + 1},
    ]
    return {**named, **_without(objects.read_options(draw, version), "SSE"), **draw.pick(*spans)}


@draws("native:ListBlobs", weight=2, feature="native")
def list_blobs(draw: Draw) -> Document:
    named = _blob(draw)[0]
    prefix = named["Bucket"] + draw.pick("", "/", "/", "//a", f"/{named['Key']}")
    return {
        "Prefix": prefix,
        "Limit": draw.sometimes(1, 2),
        "Exact": draw.sometimes(True),
        "IncludeDeleted": draw.sometimes(True),
        **draw.delays(),
    }


draws("native:GetSlot", weight=0.4, feature="native")(lambda draw: any_bucket(draw) | {"Key": draw.pick(*KEYS)})


@draws("native:ListNodes", "native:GetHealth", "native:ListOwners", weight=0.3, feature="native")
def of_cluster(draw: Draw) -> dict[str, Any]:
    draw.account = ROOT
    return {}


draws("native:GetOwner", weight=0.3, feature="native")(lambda draw: any_bucket(draw) | of_cluster(draw))
draws("native:PutOwner", weight=0.7, feature="native")(
    lambda draw: any_bucket(draw) | of_cluster(draw) | {"Owner": draw.pick(*ACCOUNTS, "nobody")}
)
