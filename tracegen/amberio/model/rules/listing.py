"""The model's rules for listing objects, versions and uploads.

The client follows all pages of a list and merges them, so a rule predicts the whole list.
"""

from collections.abc import Iterable, Iterator

from tracegen.amberio.model.access import authorized_bucket, owner_document, ownership
from tracegen.amberio.model.patterns import OneOf, Unordered
from tracegen.amberio.model.request import Request, read, rule
from tracegen.amberio.model.state import Bucket, State, Upload, Version
from tracegen.amberio.model.steps import Document, Step, common_prefix


@rule("s3:ListObjects", "s3:ListObjectsV2")
def list_objects(request: Request) -> Document:
    bucket, is_v2 = authorized_bucket(request, "s3:ListBucket"), request.step.name.endswith("V2")
    keys, common = _rolled_up(request, filter(bucket.current, bucket.objects))
    owner = owner_document(bucket.owner) if request["FetchOwner"] or not is_v2 else None
    entries = [{**_entry(key, bucket.objects[key][0]), "Owner": owner} for key in keys]
    for entry in entries if bucket.exclusive and request.state.forgets_registers else ():
        entry |= {name: OneOf((entry[name], None)) for name in ("ChecksumAlgorithm", "ChecksumType")}
    return {
        "Name": bucket.name,
        "MaxKeys": request["MaxKeys"] or 1000,
        "KeyCount": len(keys) + len(common["CommonPrefixes"]) if is_v2 else None,
        "Contents": entries,
        **common,
    }


@rule("s3:ListObjectVersions")
def list_versions(request: Request) -> Document:
    bucket = authorized_bucket(request, "s3:ListBucketVersions")
    keys, common = _rolled_up(request, bucket.objects)
    ids = [each.id for each in bucket.objects.get(request["KeyMarker"], ())]
    listed_before = ids.index(request["VersionIdMarker"]) + 1 if request["VersionIdMarker"] in ids else 0
    entries = [
        {**_entry(key, version), "VersionId": version.id, "IsLatest": at == 0, "Owner": owner_document(bucket.owner)}
        for key in keys
        for at, version in enumerate(bucket.objects[key])
        if key != request["KeyMarker"] or at >= listed_before
    ]
    return {
        "Name": bucket.name,
        "MaxKeys": request["MaxKeys"] or 1000,
        "Versions": [each for each in entries if "ETag" in each],
        "DeleteMarkers": [each for each in entries if "ETag" not in each],
        **common,
    }


@rule("s3:ListMultipartUploads")
def list_uploads(request: Request) -> Document:
    bucket = authorized_bucket(request, "s3:ListBucketMultipartUploads")
    keys, common = _rolled_up(request, {upload.key for upload in bucket.uploads.values()})
    entries = [
        {**upload_fields(bucket, upload), "UploadId": upload_id, "Initiated": upload.version.modified}
        for key in keys
        for upload_id, upload in bucket.uploads.items()
        if upload.key == key
    ]
    uploads = entries if len(entries) == len(keys) else Unordered(entries)  # those of one key are sorted by their ids
    return {"Bucket": bucket.name, "MaxUploads": request["MaxUploads"] or 1000, "Uploads": uploads, **common}


def upload_fields(bucket: Bucket, upload: Upload) -> Document:
    """Return the fields that describe an upload in both ListMultipartUploads and ListParts."""
    return {
        "Key": upload.key,
        "Initiator": owner_document(upload.initiator or bucket.owner),
        "Owner": owner_document((upload.version.owner if ownership(bucket) else upload.initiator) or bucket.owner),
        "StorageClass": upload.version.storage_class,
        **algorithm_fields(upload.version),
    }


def algorithm_fields(version: Version) -> Document:
    """Return an upload's fields `ChecksumAlgorithm` and `ChecksumType`, or {} if the client chose no algorithm."""
    checksum = version.checksum
    return (
        {"ChecksumAlgorithm": checksum.algorithm, "ChecksumType": checksum.type}
        if checksum and not checksum.is_default
        else {}
    )


def _entry(key: str, version: Version) -> Document:
    if version.is_marker:
        return {"Key": key, "LastModified": version.modified}
    checksum = None if version.is_opaque and not version.parts else version.checksum
    return {
        "Key": key,
        "LastModified": version.modified,
        "ETag": version.etag,
        "Size": len(version.body),
        "StorageClass": version.storage_class,
        "ChecksumAlgorithm": checksum and [checksum.algorithm],
        "ChecksumType": checksum and checksum.type,
    }


def _rolled_up(request: Request, keys: Iterable[str]) -> tuple[list[str], Document]:
    """Apply a list request's prefix, marker and delimiter to keys.

    Returns:
        The sorted keys that are listed individually, and the fields that all lists have, including `CommonPrefixes`.
    """
    prefix, delimiter = request["Prefix"] or "", request["Delimiter"]
    after = request["Marker"] or request["StartAfter"] or request["KeyMarker"] or ""
    resumed = request["VersionIdMarker"] and after
    single, common = [], {}
    for key in sorted(key for key in keys if key.startswith(prefix) and (key > after or key == resumed)):
        if not (shared := common_prefix(key, prefix, delimiter or "")):
            single.append(key)
        elif shared > after:
            common[shared] = {"Prefix": shared}
    echoed = request.given(
        "Prefix", "Delimiter", "Marker", "StartAfter", "KeyMarker", "VersionIdMarker", "EncodingType"
    )
    return single, {**echoed, "CommonPrefixes": list(common.values())}


def read_lists(bucket: Bucket) -> Iterator[Step]:
    """Yield the steps that list a bucket's versions and multipart uploads."""
    yield read("s3:ListObjectVersions", Bucket=bucket.name, EncodingType="url")
    yield read("s3:ListMultipartUploads", Bucket=bucket.name, EncodingType="url")


def read_back(state: State) -> Iterator[Step]:
    """Yield the steps that list the versions, uploads and objects of each bucket without a shared origin."""
    for bucket in state.own_buckets.values():
        yield from read_lists(bucket)
        yield read("s3:ListObjectsV2", Bucket=bucket.name, EncodingType="url")
        yield from _read_pages(bucket)


def _read_pages(bucket: Bucket) -> Iterator[Step]:
    """Yield lists of a bucket in up to four pages each. The number of versions decides if they have a delimiter."""
    count = sum(map(len, bucket.objects.values()))
    named = {"Bucket": bucket.name, "EncodingType": "url", "Delimiter": "/" if count % 2 else None}
    if len(bucket.objects) > 1:
        yield read("s3:ListObjectsV2", **named, StartAfter="0", MaxKeys=1 + len(bucket.objects) // 4)
    if bucket.versioning:
        yield read("s3:ListObjectVersions", **named, MaxKeys=1 + count // 4)
    if len(bucket.uploads) > 1:
        yield read("s3:ListMultipartUploads", **named, MaxUploads=1 + len(bucket.uploads) // 4)
