"""Random parameters for S3's objects, uploads and lists. All ways of writing an object share `properties`."""

from dataclasses import replace
from itertools import accumulate, pairwise
from typing import Any, Final
from urllib.parse import quote, urlencode

from tracegen.amberio.cluster.sim.small_limits import ALL_UNITS, USUAL_UNITS, near_boundary
from tracegen.amberio.model.access import tag_set
from tracegen.amberio.model.rules.objects import CUSTOMER_KEYS, customer_key
from tracegen.amberio.model.rules.uploads import part_entry
from tracegen.amberio.model.rules.versions import checksum_fields, digest
from tracegen.amberio.model.state import PART_BYTES_MIN, Bucket, Upload, Version
from tracegen.amberio.model.steps import ACCOUNTS, Content, Document, Moment
from tracegen.amberio.sequences.draws.access import acl, acl_or_document
from tracegen.amberio.sequences.draws.draw import TAGS, Draw, draws, without_none

ALGORITHMS: Final = ("CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256")
MODES: Final = ("GOVERNANCE", "COMPLIANCE")
PARTS_MAX: Final = 5
"""The number of parts at which an upload is usually completed at the latest."""
OTHER_ETAG: Final = f'"{32 * "0"}"'
HEADERS: Final[Document] = {
    "ContentType": ("text/plain", "text/html; charset=utf-8"),
    "CacheControl": ("no-cache", "max-age=60, public"),
    "ContentDisposition": ('attachment; filename="50%.txt"',),
    "ContentEncoding": ("gzip",),
    "ContentLanguage": ("en", "de-CH"),
    "Expires": (Moment(30),),
}
METADATA: Final = (
    {"colour": "amber"},
    {"a": "1", "b_c": "x,  y"},
    {"encoded": "=?UTF-8?B?YQ==?="},
    {"long": "x" * 1000, "longer": "y" * 1010},
)
MOST_TAGS: Final = {128 * "k": 256 * "v", **dict.fromkeys("abcdefghi", "+")}
"""As many tags as an object may have, of which one has the longest name and value."""
ENCRYPTIONS: Final[tuple[Document, ...]] = (
    *2 * [{"ServerSideEncryption": "AES256"}],
    *(
        {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": name}
        for name in (None, "payroll", "alias/payroll", "absent")
    ),
    *({"SSECustomerKey": key} for key in CUSTOMER_KEYS),
)


def properties(draw: Draw, bucket: Bucket) -> dict[str, Any]:
    """Draw the parameters that all writes of a new version share, such as key, metadata, tags and encryption."""
    drawn: dict[str, Any] = {"Bucket": bucket.name, "Key": draw.key(bucket, 0.4)}
    if draw.uses("metadata", 0.75):
        drawn |= {name: draw.sometimes(*values) for name, values in HEADERS.items()}
        drawn |= {
            "Metadata": draw.sometimes(*METADATA, share=0.7),
            "WebsiteRedirectLocation": draw.sometimes("/b", share=0.2),
        }
        drawn["StorageClass"] = draw.sometimes("STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", share=0.5)
    if draw.uses("tags", 0.5):
        drawn["Tagging"] = urlencode(draw.pick(*TAGS), quote_via=quote)
    if draw.uses("checksums", 0.6):
        drawn["ChecksumAlgorithm"] = draw.pick(*ALGORITHMS)
    if draw.uses("encryption", 0.5):
        drawn |= draw.pick(*ENCRYPTIONS)
    if draw.uses("acls", 0.5):
        drawn |= acl(draw)
    lock_share = 0.3 if "object-lock" in bucket.settings else 0.03
    if draw.uses("object_lock", lock_share):
        drawn |= {"ObjectLockMode": draw.pick(*MODES), "ObjectLockRetainUntilDate": draw.day()}
    if draw.uses("object_lock", lock_share):
        drawn["ObjectLockLegalHoldStatus"] = draw.pick("ON", "OFF")
    return drawn


def write_conditions(draw: Draw, current: Version | None) -> Document:
    """Draw a write's precondition: `IfNoneMatch`, an `IfMatch` that may fit `current`, or usually none."""
    if not draw.uses("conditions", 0.4):
        return {}
    return {"IfNoneMatch": "*"} if draw.maybe() else {"IfMatch": any_etag(draw, current)}


def any_etag(draw: Draw, version: Version | None) -> object:
    """Draw the value of a conditional header: the version's ETag, another ETag, or `*`."""
    return version.etag if version and version.etag and draw.maybe(0.6) else draw.pick(OTHER_ETAG, OTHER_ETAG, "*")


def _etags(draw: Draw, version: Version) -> object:
    """Draw the value of a read's conditional header, whose ETag may also be weak, unquoted or one of a list."""
    etag = any_etag(draw, version)
    if not isinstance(etag, str) or etag == "*":
        return etag
    return draw.sometimes(f"W/{etag}", etag.strip('"'), f"{OTHER_ETAG}, {etag}", share=0.4) or etag


def _body(draw: Draw, body: Content, algorithm: str | None) -> Document:
    if not draw.uses("checksums", 0.2):
        return {"Body": body}
    algorithm = draw.pick(algorithm or "MD5", "MD5")
    declared = digest(algorithm, draw.pick(bytes(body), b"other"))
    return {"Body": body, "ContentMD5" if algorithm == "MD5" else f"Checksum{algorithm}": declared}


def _customer_key(draw: Draw, version: Version) -> str | None:
    return draw.pick(None, *CUSTOMER_KEYS) if draw.uses("encryption", 0.15) else customer_key(version)


def read_options(draw: Draw, version: Version) -> dict[str, Any]:
    """Draw the SSE-C key and the conditional headers for a read of a version. They are sometimes wrong."""
    drawn: dict[str, Any] = {"SSECustomerKey": _customer_key(draw, version)}
    if draw.uses("conditions", 0.5):
        for name in draw.some(("IfMatch", "IfNoneMatch", "IfModifiedSince", "IfUnmodifiedSince"), 4):
            date = draw.pick(version.modified, version.modified, Moment(-1), Moment(-1), Moment(draw.state.day + 1))
            drawn[name] = _etags(draw, version) if "Match" in name else date
    return drawn


def copy_source(draw: Draw) -> tuple[dict[str, Any], Version]:
    """Draw the source of a copy, and return the request's parameters for it and the source version."""
    if draw.uses("copies", 0.05) and "origins" not in draw.state.features:
        draw.needs(len(draw.state.buckets) > 1, "s3:CreateBucket")
    named, version = draw.version()
    options = {f"CopySource{name}": value for name, value in read_options(draw, version).items()}
    return {"CopySource": named, "ExpectedSourceBucketOwner": draw.sometimes(*ACCOUNTS, share=0.05), **options}, version


def offsets(draw: Draw, version: Version) -> list[int]:
    """Draw two sorted byte offsets from 0 to the size of a version's body.

    Each offset is uniformly random, or within a byte of a boundary. The boundaries are the ends and the middle of the
    body or of one of its parts, and the places at which the server cuts either into pages, pieces or frames.
    """
    size_bytes = len(version.body)
    parts = list(pairwise(accumulate((len(part.body) for part in version.parts), initial=0)))
    units = ALL_UNITS if "small_limits" in draw.state.features else USUAL_UNITS

    def offset() -> int:
        start, stop = draw.pick((0, size_bytes), *parts)
        edge = draw.pick(start, start, (start + stop) // 2, stop, stop) + draw.pick(-1, 0, 1)
        cut = start + near_boundary(draw.rng, draw.pick(stop - start, draw.rng.randint(0, stop - start)), units)
        return min(max(draw.pick(edge, edge, cut, draw.rng.randint(0, size_bytes)), 0), size_bytes)

    return sorted((offset(), offset()))


def range_header(draw: Draw, version: Version) -> str:
    """Draw a Range header in any of its three forms. The range may reach beyond the version's body."""
    (first, last), size_bytes = offsets(draw, version), len(version.body)
    return "bytes=" + draw.pick(*3 * [f"{first}-{last}"], f"{first}-", f"-{size_bytes - first or size_bytes + 1}")


def range_headers(draw: Draw, version: Version) -> Document:
    """Draw the parameter `Range`, and sometimes an `IfRange` that may cancel it."""
    if_range = draw.sometimes(version.etag or None, OTHER_ETAG, share=0.2)
    return {"Range": range_header(draw, version), "IfRange": if_range}


@draws("s3:PutObject", weight=20)
def put_object(draw: Draw) -> Document:
    drawn = properties(draw, bucket := draw.bucket())
    return {
        **drawn,
        **_body(draw, draw.content(), drawn.get("ChecksumAlgorithm")),
        **write_conditions(draw, bucket.current(drawn["Key"])),
    }


@draws("s3:CopyObject", weight=8, feature="copies")
def copy_object(draw: Draw) -> Document:
    drawn = copy_source(draw)[0] | properties(draw, bucket := draw.bucket())
    drawn["MetadataDirective"] = draw.pick(None, "COPY", "REPLACE")
    drawn["TaggingDirective"] = "REPLACE" if "Tagging" in drawn else draw.sometimes("COPY", "REPLACE")
    return {**drawn, **write_conditions(draw, bucket.current(drawn["Key"]))}


@draws("s3:GetObject", weight=12)
@draws("s3:HeadObject", weight=3)
def get_object(draw: Draw) -> Document:
    drawn, version = draw.version()
    if draw.maybe(0.4):
        drawn |= range_headers(draw, version)
    elif draw.maybe(0.5 if version.parts else 0.05):
        drawn["PartNumber"] = draw.rng.randint(1, len(version.parts) + 2)
    if draw.uses("metadata", 0.1):
        drawn |= {f"Response{name}": draw.sometimes(*values) for name, values in HEADERS.items()}
    return {**drawn, **read_options(draw, version), "ChecksumMode": "ENABLED" if draw.uses("checksums", 0.7) else None}


@draws("s3:GetObjectAttributes", weight=2)
def get_attributes(draw: Draw) -> Document:
    named, version = draw.version_with(lambda each: each.parts) if draw.uses("uploads", 0.6) else draw.version()
    return named | {
        "ObjectAttributes": draw.some(("ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"), 5),
        "MaxParts": draw.sometimes(1, 2),
        "PartNumberMarker": draw.sometimes(1, 2),
        "SSECustomerKey": _customer_key(draw, version),
    }


def _bypass(draw: Draw) -> Document:
    return {"BypassGovernanceRetention": draw.uses("object_lock", 0.4) or None}


@draws("s3:DeleteObject", weight=7)
def delete_object(draw: Draw) -> Document:
    drawn, version = draw.version()
    if "VersionId" not in drawn and draw.uses("conditions", 0.5):
        conditions = {"IfMatch": any_etag(draw, version), "IfMatchSize": len(version.body) + draw.pick(0, 0, 1)}
        drawn |= {name: conditions[name] for name in draw.some(list(conditions))}
    return {**drawn, **_bypass(draw)}


@draws("s3:DeleteObjects", weight=2)
def delete_objects(draw: Draw) -> Document:
    """Draw the parameters of DeleteObjects.

    Each key appears either once without a version id, or only with version ids, because the server may process the
    entries in any order. Under lifecycle rules, only one version of a key appears. A batch is not atomic, so a rule may
    expire a version that is current only between two entries, and no model can predict whether it does.
    """
    bucket, empties = draw.bucket(), draw.maybe(0.2)
    versions_max = 1 if "lifecycle" in bucket.settings else None
    entries: list[Document] = []
    for key in dict.fromkeys([draw.key(bucket), draw.key(bucket), *(bucket.objects if empties else ())]):
        if (own := bucket.objects.get(key)) and (empties or draw.maybe(0.4)):
            named = (own if empties else draw.some(own))[:versions_max]
            entries += [{"Key": key, "VersionId": each.id} for each in named]
        else:
            current = bucket.current(key)
            etag = any_etag(draw, current) if draw.uses("conditions", 0.5) else None
            has_size = draw.uses("conditions", 0.2) and "origins" not in draw.state.features
            size_bytes = draw.pick(0, len(current.body) if current else 1) if has_size else None
            entries.append(without_none(Key=key, ETag=etag, Size=size_bytes))
    return {"Bucket": bucket.name, "Delete": without_none(Objects=entries, Quiet=draw.sometimes(True)), **_bypass(draw)}


@draws("s3:GetObjectTagging", "s3:DeleteObjectTagging", feature="tags")
@draws("s3:GetObjectAcl", feature="acls")
@draws("s3:GetObjectRetention", "s3:GetObjectLegalHold", feature="object_lock")
def any_version(draw: Draw) -> Document:
    return draw.version()[0]


@draws("s3:PutObjectTagging", weight=4, feature="tags")
def put_tagging(draw: Draw) -> Document:
    return draw.version()[0] | {"Tagging": {"TagSet": tag_set(draw.pick(*TAGS, *TAGS, {}, MOST_TAGS))}}


@draws("s3:PutObjectAcl", weight=3, feature="acls")
def put_acl(draw: Draw) -> Document:
    named, version = draw.version()
    return {**named, **acl_or_document(draw, version.owner or draw.account)}


@draws("s3:PutObjectRetention", weight=8, feature="object_lock")
def put_retention(draw: Draw) -> Document:
    named, version = draw.version_with(lambda each: each.retention)
    until = Moment(version.retention.until.day + draw.pick(-1, 0, 1)) if version.retention else draw.day()
    retention = {} if draw.maybe(0.15) else {"Mode": draw.pick(*MODES), "RetainUntilDate": until}
    return {**named, "Retention": retention, **_bypass(draw)}


@draws("s3:PutObjectLegalHold", weight=2, feature="object_lock")
def put_legal_hold(draw: Draw) -> Document:
    return draw.version()[0] | {"LegalHold": {"Status": draw.pick("ON", "OFF")}}


# -- uploads


def _upload(draw: Draw) -> tuple[dict[str, Any], Upload, Bucket]:
    bucket = draw.existing((each for each in draw.state.buckets.values() if each.uploads), draw.bucket())
    draw.account = bucket.owner
    draw.needs(bucket.uploads, "s3:CreateMultipartUpload")
    most = 1 if draw.maybe(0.7) else None  # The oldest upload is preferred, so that it gets finished.
    upload_id = draw.existing(list(bucket.uploads)[:most], "absent", share=0.97)
    upload = bucket.uploads.get(upload_id) or Upload("a", "", Version(modified=Moment(0)), {})
    return (
        {"Bucket": bucket.name, "Key": draw.existing([upload.key], "b", share=0.97), "UploadId": upload_id},
        upload,
        bucket,
    )


def _part(draw: Draw) -> tuple[dict[str, Any], Upload]:
    named, upload, _ = _upload(draw)
    draw.needs(not _is_full(upload) or draw.maybe(0.3), "s3:CompleteMultipartUpload")
    following = min(set(range(1, len(upload.parts) + 2)) - upload.parts.keys())
    number = following if draw.maybe(0.65) else draw.pick(1, following + 1, 9, 10, 10_000)
    named |= {"PartNumber": number, "SSECustomerKey": _customer_key(draw, upload.version)}
    return named | _repeated(draw, upload), upload


def _is_full(upload: Upload) -> bool:
    """Return whether an upload has enough parts, or ends with a part that is too small for another to follow."""
    parts = upload.parts
    return len(parts) >= PARTS_MAX or (bool(parts) and len(parts[max(parts)].body) < PART_BYTES_MIN)


def _part_content(draw: Draw, upload: Upload) -> Content:
    """Draw the body of a part. It is often as large as the upload's first part, and is sometimes empty."""
    if upload.parts and draw.maybe():
        return draw.content(0 if draw.maybe(0.15) else len(upload.parts[min(upload.parts)].body))
    content = draw.content()
    return content if content.size_bytes >= PART_BYTES_MIN else draw.content()


def _repeated(draw: Draw, upload: Upload) -> dict[str, Any]:
    """Draw an optional extra header that repeats an upload's encryption in a later request, as minio-go does."""
    mode = upload.version.encryption.get("ServerSideEncryption")
    return {"Extra": mode and draw.sometimes({"x-amz-server-side-encryption": mode})}


@draws("s3:CreateMultipartUpload", weight=4, feature="uploads")
def create_upload(draw: Draw) -> Document:
    drawn = properties(draw, draw.bucket())
    return drawn | {
        "ChecksumType": draw.pick(None, "COMPOSITE", "FULL_OBJECT") if "ChecksumAlgorithm" in drawn else None
    }


@draws("s3:UploadPart", weight=10, feature="uploads")
def upload_part(draw: Draw) -> Document:
    named, upload = _part(draw)
    algorithm = upload.version.checksum.algorithm if upload.version.checksum else None
    is_free = not upload.version.checksum or upload.version.checksum.is_default
    if draw.maybe(0.4 if is_free else 0.1):
        algorithm = draw.sometimes(*ALGORITHMS, share=0.6)
    return {**named, **_body(draw, _part_content(draw, upload), algorithm), "ChecksumAlgorithm": algorithm}


@draws("s3:UploadPartCopy", weight=4, feature="uploads")
def upload_part_copy(draw: Draw) -> Document:
    source, version = copy_source(draw)
    return {
        **source,
        **_part(draw)[0],
        "CopySourceRange": draw.sometimes("bytes={}-{}".format(*offsets(draw, version)), share=0.6),
    }


@draws("s3:CompleteMultipartUpload", weight=5, feature="uploads")
def complete_upload(draw: Draw) -> Document:
    named, upload, bucket = _upload(draw)
    wanted = min(draw.rng.randint(1, PARTS_MAX + 2), PARTS_MAX)  # This is drawn again after each new part.
    draw.needs(len(upload.parts) >= wanted or _is_full(upload), "s3:UploadPart")
    parts = [part for _, part in sorted(upload.parts.items()) if draw.maybe(0.93)]
    parts = [part for part in parts if len(part.body) >= PART_BYTES_MIN or part is parts[-1] or draw.maybe(0.3)]
    entries = [{**part_entry(upload, part), **({"ETag": OTHER_ETAG} if draw.maybe(0.03) else {})} for part in parts]
    if draw.maybe(0.2):
        entries = [{name: each[name] for name in ("PartNumber", "ETag")} for each in entries]
    if parts and draw.uses("checksums", 0.5):
        summed = tuple(parts if draw.maybe(0.8) else parts[:1])
        named |= checksum_fields(replace(upload.version, parts=summed, body=b"".join(part.body for part in summed)))
    return named | {
        "MultipartUpload": {"Parts": entries[::-1] if draw.maybe(0.05) else entries},
        "MpuObjectSize": draw.sometimes(sum(len(part.body) for part in parts), 3, share=0.15),
        "SSECustomerKey": customer_key(upload.version),
        **_repeated(draw, upload),
        **write_conditions(draw, bucket.current(upload.key)),
    }


@draws("s3:AbortMultipartUpload", weight=0.7, feature="uploads")
def abort_upload(draw: Draw) -> Document:
    return _upload(draw)[0]


@draws("s3:ListParts", weight=2, feature="uploads")
def list_parts(draw: Draw) -> Document:
    named, upload, _ = _upload(draw)
    page = {"MaxParts": draw.sometimes(1, 2), "PartNumberMarker": draw.sometimes(1, 2, 9)}
    return {**named, **page, "SSECustomerKey": customer_key(upload.version)}


# -- lists


def _listing(draw: Draw, marker: str, limit: str = "MaxKeys") -> dict[str, Any]:
    key = draw.key(bucket := draw.bucket())
    return {
        "Bucket": bucket.name,
        "Prefix": draw.sometimes("a", "a/", key, key[:2], share=0.4),
        "Delimiter": draw.sometimes("/", "/", "/", "b", "//", share=0.4),
        "EncodingType": draw.sometimes("url", share=0.5),
        marker: draw.sometimes("0", "a/", draw.key(bucket), share=0.4),
        limit: draw.pick(2, 3, 5) if draw.uses("long_lists", 0.5) else draw.sometimes(1, 2, 3, share=0.5),
        **draw.delays(),
    }


@draws("s3:ListObjectVersions", weight=4)
def list_versions(draw: Draw) -> Document:
    """Draw the parameters of ListObjectVersions.

    The markers may name a missing version or key, as if it had been deleted since the previous page.
    """
    drawn, (named, version) = _listing(draw, "KeyMarker"), draw.version()
    after = {
        "KeyMarker": draw.pick(named["Key"], named["Key"][:2]),
        "VersionIdMarker": draw.pick(version.id, "999999999999999"),
    }
    return drawn | after | {"Bucket": named["Bucket"]} if draw.maybe() else drawn


draws("s3:ListObjects", weight=1.5)(lambda draw: _listing(draw, "Marker"))
draws("s3:ListObjectsV2", weight=2)(lambda draw: _listing(draw, "StartAfter") | {"FetchOwner": draw.sometimes(True)})
draws("s3:ListMultipartUploads", weight=2, feature="uploads")(lambda draw: _listing(draw, "KeyMarker", "MaxUploads"))
