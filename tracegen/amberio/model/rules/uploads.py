"""The model's rules for S3 multipart uploads."""

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from tracegen.amberio.model import access
from tracegen.amberio.model.access import bucket_of, is_allowed
from tracegen.amberio.model.patterns import ANY, PRESENT
from tracegen.amberio.model.policies import WAIVED
from tracegen.amberio.model.principals import DENIED, principal_of
from tracegen.amberio.model.request import Request, read, rule
from tracegen.amberio.model.rules import lifecycle, versions
from tracegen.amberio.model.rules.limits import check_quota
from tracegen.amberio.model.rules.listing import algorithm_fields, upload_fields
from tracegen.amberio.model.rules.objects import customer_key, part_checksum, written_fields
from tracegen.amberio.model.state import PART_BYTES_MIN, Bucket, Checksum, Part, State, Upload
from tracegen.amberio.model.steps import Chosen, Document, Step

_INHERITED: Final = ("s3:x-amz-acl", "s3:x-amz-server-side", "s3:x-amz-storage", "s3:object-lock", "s3:RequestObject")
"""The prefixes of the condition keys that the later requests of an upload take from its first request."""


@rule("s3:CreateMultipartUpload")
def create(request: Request) -> Document:
    bucket = bucket_of(request)
    version = versions.new_version(request, bucket)
    if algorithm := request["ChecksumAlgorithm"]:
        kinds = {"CRC64NVME": ["FULL_OBJECT"], "SHA1": ["COMPOSITE"], "SHA256": ["COMPOSITE"]}.get(
            algorithm, ["COMPOSITE", "FULL_OBJECT"]
        )
        request.check(request["ChecksumType"] in (None, *kinds), "400 InvalidRequest")
        version = replace(version, checksum=Checksum(algorithm, request["ChecksumType"] or kinds[0]))
    upload = Upload(request["Key"], principal_of(request).account, version, access.condition_keys(request))
    bucket.uploads[request.chosen("UploadId")] = upload
    return {
        **request.given("Bucket", "Key"),
        "UploadId": request.chosen("UploadId"),
        **version.encryption,
        **algorithm_fields(version),
        **lifecycle.abort_fields(bucket, upload),
    }


@rule("s3:UploadPart")
def upload_part(request: Request) -> Document:
    body = versions.body_of(request)
    upload = _upload(request, bucket_of(request), "s3:PutObject")
    versions.check_customer_key(request, upload.version, if_wrong="400 InvalidRequest")
    if (checksum := upload.version.checksum) and not checksum.is_default:
        request.check(request["ChecksumAlgorithm"] in (None, checksum.algorithm), "400 InvalidRequest")
    part = _add_part(request, upload, body)
    return {"ETag": part.etag, **_checksum_of(upload, part), **upload.version.encryption}


@rule("s3:UploadPartCopy")
def upload_part_copy(request: Request) -> Document:
    bucket = bucket_of(request)
    found = bucket.uploads.get(request["UploadId"])
    keys = _condition_keys(request, bucket, found)
    request.check(is_allowed(request, "s3:PutObject", bucket, request["Key"], keys=keys), DENIED)
    request.check(found and found.key == request["Key"], "404 NoSuchUpload")
    if found:
        versions.check_customer_key(request, found.version, if_wrong="400 InvalidRequest")
    _, source = versions.copy_source(request)
    request.check(not (found and source.encryption) or found.version.encryption, "400 InvalidRequest")
    body = source.body
    if request["CopySourceRange"]:
        first, last = map(int, request["CopySourceRange"].removeprefix("bytes=").split("-"))
        request.check(last < len(body), "416 InvalidRange")
        body = body[first : last + 1]
    upload = _upload(request, bucket, "s3:PutObject")
    part = _add_part(request, upload, body)
    return {
        "CopyPartResult": {
            "ETag": part.etag,
            "LastModified": part.modified,
            **part_checksum(upload.version, part.body),
        },
        "CopySourceVersionId": versions.shown_id(source),
        **upload.version.encryption,
    }


@rule("s3:CompleteMultipartUpload", is_idempotent=True)
def complete(request: Request) -> Document:
    named = request["MultipartUpload"]["Parts"]
    numbers = [each["PartNumber"] for each in named]
    request.check(named, "400 MalformedXML")
    request.check(numbers == sorted(set(numbers)), "400 InvalidPartOrder")
    bucket = bucket_of(request)
    versions.check_may_compare(request, bucket)
    upload = _upload(request, bucket, "s3:PutObject")
    parts = tuple(upload.parts[number] for number in numbers if number in upload.parts)
    _check_entries(request, upload)
    request.check(all(len(part.body) >= PART_BYTES_MIN for part in parts[:-1]), "400 EntityTooSmall")
    body = b"".join(part.body for part in parts)
    request.check(request["MpuObjectSize"] in (None, len(body)), "400 InvalidRequest")
    version = replace(
        upload.version, body=body, parts=parts, etag=etag_of_parts(request, parts), modified=request.now()
    )
    checksum = versions.checksum_fields(version)
    request.check(request.given(*checksum).items() <= checksum.items(), "400 BadDigest")
    del bucket.uploads[request["UploadId"]]
    version = versions.write(request, bucket, upload.key, version)
    fields = {
        name: value for name, value in written_fields(bucket, upload.key, version).items() if "Customer" not in name
    }
    return {
        **request.given("Bucket", "Key"),
        "Location": PRESENT,
        "ETag": version.etag,
        **fields,
        **checksum,
    }


@rule("s3:AbortMultipartUpload")
def abort(request: Request) -> None:
    _upload(request, bucket := bucket_of(request), "s3:AbortMultipartUpload")
    del bucket.uploads[request["UploadId"]]


@rule("s3:ListParts")
def list_parts(request: Request) -> Document:
    upload = _upload(request, bucket := bucket_of(request), "s3:ListMultipartUploadParts")
    after, most = request["PartNumberMarker"] or 0, request["MaxParts"] or 1000
    parts = [part for number, part in sorted(upload.parts.items()) if number > after]
    return {
        **request.given("Bucket", "UploadId"),
        **upload_fields(bucket, upload),
        **lifecycle.abort_fields(bucket, upload),
        "PartNumberMarker": after,
        "NextPartNumberMarker": parts[most - 1].number if parts[most:] else ANY,
        "MaxParts": most,
        "IsTruncated": len(parts) > most,
        "Parts": [
            {**part_entry(upload, each), "Size": len(each.body), "LastModified": each.modified} for each in parts[:most]
        ],
    }


def part_entry(upload: Upload, part: Part) -> Document:
    """Return the number, ETag and checksum by which a CompleteMultipartUpload request names a part."""
    return {"PartNumber": part.number, "ETag": part.etag, **_checksum_of(upload, part)}


def _checksum_of(upload: Upload, part: Part) -> Document:
    if part.algorithm:
        return {f"Checksum{part.algorithm}": versions.digest(part.algorithm, part.body)}
    return part_checksum(upload.version, part.body)


def _check_entries(request: Request, upload: Upload) -> None:
    """Record an error unless a completion names existing parts. It needs their checksums only for a composite one."""
    is_composite = upload.version.checksum and upload.version.checksum.type == "COMPOSITE"
    for entry in request["MultipartUpload"]["Parts"]:
        part = upload.parts.get(entry["PartNumber"])
        request.check(part and entry.items() <= part_entry(upload, part).items(), "400 InvalidPart")
        request.check(not is_composite or any(name.startswith("Checksum") for name in entry), "400 InvalidRequest")


def _upload(request: Request, bucket: Bucket, action: str) -> Upload:
    upload = bucket.uploads.get(request["UploadId"])
    upload = upload if upload and upload.key == request["Key"] else None
    keys = _condition_keys(request, bucket, upload) if action == "s3:PutObject" else {}
    request.check(upload, "404 NoSuchUpload")
    request.require(is_allowed(request, action, bucket, request["Key"], keys=keys), DENIED)
    return request.require(upload, "404 NoSuchUpload")


def _condition_keys(request: Request, bucket: Bucket, upload: Upload | None) -> Document:
    """Return the condition keys of a request that adds a part to an upload, or completes the upload.

    In a shared bucket, conditions on the keys in `_INHERITED` are checked only when the upload is created.
    """
    inherited = (
        upload.condition_keys if upload and upload.key == request["Key"] and not bucket.origin else {WAIVED: _INHERITED}
    )
    return {**inherited, **access.own_keys(request)}


def _add_part(request: Request, upload: Upload, body: bytes) -> Part:
    replaced = upload.parts.get(request["PartNumber"])
    check_quota(request, bucket_of(request), len(body) - len(replaced.body if replaced else b""))
    etag = versions.etag_of(request, upload.version, body)
    part = Part(request["PartNumber"], body, etag, request.now(), request["ChecksumAlgorithm"])
    upload.parts[part.number] = part
    return part


def etag_of_parts(request: Request, parts: tuple[Part, ...]) -> str | Chosen:
    """Return the ETag of a multipart object, or a placeholder if the server has chosen the ETag of any part."""
    if any(isinstance(part.etag, Chosen) for part in parts):
        return request.chosen("ETag")
    return multipart_etag([part.body for part in parts])


def multipart_etag(bodies: Sequence[bytes]) -> str:
    """Return the usual ETag of an object whose parts have these bodies."""
    return f'"{hashlib.md5(b"".join(hashlib.md5(body).digest() for body in bodies)).hexdigest()}-{len(bodies)}"'


def split(body: bytes, starts: Sequence[int]) -> list[bytes]:
    """Cut a body into the parts that begin at the given offsets."""
    return [body[start:stop] for start, stop in pairwise((*starts, len(body)))]


def read_back(state: State) -> Iterator[Step]:
    """Yield ListParts steps that read the parts of all unfinished uploads, one part per page."""
    for bucket in state.buckets.values():
        for upload_id, upload in bucket.uploads.items():
            named = {"Bucket": bucket.name, "Key": upload.key, "SSECustomerKey": customer_key(upload.version)}
            for after in [0, *sorted(upload.parts)[:-1]]:
                yield read("s3:ListParts", **named, UploadId=upload_id, PartNumberMarker=after, MaxParts=1)
