"""The model's rules for the S3 operations on objects."""

import zlib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import accumulate
from typing import Any, Final

from tracegen.amberio.model import access
from tracegen.amberio.model.access import bucket_of, is_allowed
from tracegen.amberio.model.patterns import ANY, OneOf, Unordered
from tracegen.amberio.model.principals import DENIED
from tracegen.amberio.model.request import Refusal, Request, read, rule
from tracegen.amberio.model.rules import lifecycle, versions
from tracegen.amberio.model.rules.versions import FAILED, authorized_version, checksum_fields, digest, shown_id
from tracegen.amberio.model.state import Bucket, Checksum, Retention, State, Version
from tracegen.amberio.model.steps import ANONYMOUS, Document, Moment, Step

CUSTOMER_KEYS: Final = ("a" * 32, "b" * 32)
"""The keys that clients have for SSE-C."""


@rule("s3:PutObject", is_idempotent=True)
def put_object(request: Request) -> Document:
    body, bucket = versions.body_of(request), bucket_of(request)
    version = versions.new_version(request, bucket)
    version = replace(version, body=body, etag=versions.etag_of(request, version, body))
    version = versions.write(request, bucket, request["Key"], version)
    return {"ETag": version.etag, **checksum_fields(version), **written_fields(bucket, request["Key"], version)}


@rule("s3:CopyObject", is_idempotent=True)
def copy_object(request: Request) -> Document:
    bucket, key = bucket_of(request), request["Key"]
    version = versions.new_version(request, bucket)
    versions.check_may_compare(request, bucket)
    source_bucket, source = versions.copy_source(request)
    if source.encryption and not version.encryption:
        is_managed = "ServerSideEncryption" in source.encryption
        version = replace(version, encryption=source.encryption if is_managed else {"ServerSideEncryption": "AES256"})
    if request["CopySource"] == {"Bucket": bucket.name, "Key": key} and request["MetadataDirective"] != "REPLACE":
        changes = request.given("StorageClass", "WebsiteRedirectLocation") or version.encryption or source.encryption
        request.check(changes, "400 InvalidRequest")
    if request["MetadataDirective"] != "REPLACE":
        version = replace(
            version, headers={**source.headers, "WebsiteRedirectLocation": request["WebsiteRedirectLocation"]}
        )
    if request["TaggingDirective"] != "REPLACE":
        version = replace(version, tags=source.tags)
        if source.tags:
            authorized_version(request, "s3:GetObjectTagging", source_bucket, request["CopySource"])
            keys = access.condition_keys(request, source.tags)
            for action in ("s3:PutObject", "s3:PutObjectTagging"):
                request.require(is_allowed(request, action, bucket, key, access.NEW_OBJECT, keys), DENIED)
    if source.checksum and not request["ChecksumAlgorithm"]:
        version = replace(version, checksum=Checksum(source.checksum.algorithm))
    version = replace(version, body=source.body, etag=versions.etag_of(request, version, source.body))
    version = versions.write(request, bucket, key, version)
    may_lack_source = request.step.is_repeated and "VersionId" not in request["CopySource"]
    return {
        "CopyObjectResult": {"ETag": version.etag, "LastModified": version.modified, **checksum_fields(version)},
        "CopySourceVersionId": OneOf((shown_id(source), None)) if may_lack_source else shown_id(source),
        **written_fields(bucket, key, version),
    }


def written_fields(bucket: Bucket, key: str, version: Version) -> Document:
    """Return the response fields that writes and reads of a version share: its id, expiration and encryption."""
    return {"VersionId": shown_id(version), "Expiration": lifecycle.expiry(bucket, key, version), **version.encryption}


@rule("s3:GetObject", "s3:HeadObject")
def get_object(request: Request) -> Document:
    overrides = request.given(*(f"Response{name}" for name in versions.STORED_HEADERS))
    request.check(not overrides or request.step.caller != ANONYMOUS, "400 InvalidRequest")
    bucket, key = bucket_of(request), request["Key"]
    version = authorized_version(request, "s3:GetObject", bucket)
    versions.check_customer_key(request, version)
    versions.check_conditions(request, version)
    response = {
        "AcceptRanges": "bytes",
        "ETag": version.etag,
        "LastModified": version.modified,
        "StorageClass": None if version.storage_class == "STANDARD" else version.storage_class,
        "ReplicationStatus": version.replication,
        **version.headers,
        **{name.removeprefix("Response"): value for name, value in overrides.items()},
        **written_fields(bucket, key, version),
        **_selected_bytes(request, version),
    }
    if request["VersionId"]:
        del response["Expiration"]
    if version.restored_until and version.restored_until > request.state.day:
        response["Restore"] = Moment(version.restored_until)
    tagging = "s3:GetObjectVersionTagging" if request["VersionId"] else "s3:GetObjectTagging"
    if version.tags and is_allowed(request, tagging, bucket, key, version):
        response["TagCount"] = len(version.tags)
    if version.retention and is_allowed(request, "s3:GetObjectRetention", bucket, key):
        response["ObjectLockMode"], response["ObjectLockRetainUntilDate"] = version.retention
    if version.legal_hold and is_allowed(request, "s3:GetObjectLegalHold", bucket, key):
        response["ObjectLockLegalHoldStatus"] = version.legal_hold
    return response | {"Body": None} if request.step.name == "HeadObject" else response


def _selected_bytes(request: Request, version: Version) -> Document:
    size_bytes, number, span = len(version.body), request["PartNumber"], versions.range_in_force(request, version)
    fields: dict[str, Any] = checksum_fields(version) if request["ChecksumMode"] else {}
    request.require((number or 1) <= (len(version.parts) or 1), "416 InvalidPartNumber")
    if number and version.parts:
        ends = [0, *accumulate(len(part.body) for part in version.parts)]
        selected = range(ends[number - 1], ends[number])
        if fields and version.checksum and version.checksum.type == "COMPOSITE":
            fields |= part_checksum(version, version.parts[number - 1].body)
        elif len(selected) < size_bytes:
            fields = {}
        fields["PartsCount"] = len(version.parts)
    elif span:
        selected = request.require(versions.byte_range(span, size_bytes), "416 InvalidRange")
        fields = fields if len(selected) == size_bytes else {}
    else:
        selected = range(size_bytes)
    if selected and (number or span):
        fields |= {"HTTPStatus": 206, "ContentRange": f"bytes {selected[0]}-{selected[-1]}/{size_bytes}"}
    return {"Body": version.body[selected.start : selected.stop], "ContentLength": len(selected), **fields}


def part_checksum(version: Version, body: bytes) -> dict[str, str]:
    """Return the checksum field for a part's body, by the algorithm of `version`, or {} if that has none."""
    checksum = version.checksum
    return {f"Checksum{checksum.algorithm}": digest(checksum.algorithm, body)} if checksum else {}


@rule("s3:GetObjectAttributes")
def get_attributes(request: Request) -> Document:
    bucket = bucket_of(request)
    read_action = "s3:GetObjectVersion" if request["VersionId"] else "s3:GetObject"
    found = bucket.find(request["Key"], request["VersionId"])
    request.check(is_allowed(request, read_action, bucket, request["Key"], found), DENIED)
    version = authorized_version(request, "s3:GetObjectAttributes", bucket)
    authorized_version(request, "s3:GetObject", bucket)
    versions.check_customer_key(request, version)
    attributes = {
        "ETag": version.etag.strip('"') if isinstance(version.etag, str) else ANY,
        "Checksum": {name: value.partition("-")[0] for name, value in checksum_fields(version).items()},
        "ObjectParts": _parts_page(version, request["PartNumberMarker"] or 0, request["MaxParts"] or 1000),
        "StorageClass": version.storage_class,
        "ObjectSize": len(version.body),
    }
    asked = {name: attributes[name] for name in request["ObjectAttributes"]}
    return {"LastModified": version.modified, "VersionId": shown_id(version), **asked}


def _parts_page(version: Version, after: int, most: int) -> Document:
    """Return the `ObjectParts` of GetObjectAttributes. Parts are listed only if the checksum is composite."""
    listed = version.parts if version.checksum and version.checksum.type == "COMPOSITE" else ()
    page = {
        "TotalPartsCount": len(version.parts),
        "PartNumberMarker": after,
        "NextPartNumberMarker": after + most if listed[after + most :] else ANY,
        "MaxParts": most,
        "IsTruncated": after + most < len(listed),
        "Parts": [
            {"PartNumber": number, "Size": len(part.body), **part_checksum(version, part.body)}
            for number, part in enumerate(listed[after : after + most], after + 1)
        ],
    }
    return page if version.parts else {}


@rule("s3:DeleteObject", is_idempotent=True)
def delete_object(request: Request) -> Document:
    key, version_id = request["Key"], request["VersionId"]
    bucket = access.authorized_bucket(request, "s3:DeleteObjectVersion" if version_id else "s3:DeleteObject", key)
    if version_id:
        version = bucket.find(key, version_id)
        bypasses = versions.may_bypass(request, bucket, key)
        request.require(not (version and versions.is_locked(version, request.state.day, bypasses=bypasses)), DENIED)
        versions.remove(request, bucket, key, version_id)
        return {
            "VersionId": version_id if bucket.versioning else ANY,
            "DeleteMarker": (version and version.is_marker) or None,
        }
    current = bucket.current(key)
    if etag := request["IfMatch"]:
        request.check(current, versions.absence(request, bucket, key))
        seen = current if request.step.name == "DeleteObject" else None
        request.require(etag == "*" or is_allowed(request, "s3:GetObject", bucket, key, seen), DENIED)
        request.require(etag in ("*", request.require(current, versions.absence(request, bucket, key)).etag), FAILED)
    request.require(current is None or request["IfMatchSize"] in (None, len(current.body)), FAILED)
    marker = versions.delete_current(request, bucket, key)
    return {"VersionId": marker.id if bucket.versioning else shown_id(marker), "DeleteMarker": True} if marker else {}


@rule("s3:DeleteObjects", is_idempotent=True)
def delete_objects(request: Request) -> Document:
    bucket_of(request)
    deleted, errors, denials = [], [], 0
    for at, entry in enumerate(entries := request["Delete"]["Objects"]):
        named = {"Key": entry["Key"], "VersionId": entry.get("VersionId")}
        step = request.step.but(**named, IfMatch=entry.get("ETag"), IfMatchSize=entry.get("Size"))
        one = Request(request.state, step, f" of entry {at}{request.attempt}")
        one.checked = request.checked
        with suppress(Refusal):
            result = delete_object(one)
            marker = (
                {"DeleteMarker": True, "DeleteMarkerVersionId": result["VersionId"]}
                if result.get("DeleteMarker")
                else {}
            )
            deleted.append(named | marker)
        if one.errors:
            errors.append(named | {"Code": OneOf([error[4:] for error in one.errors]), "Message": ANY})
            denials += DENIED in one.errors
    if denials == len(entries):
        request.may_fail(DENIED)
    return {"Deleted": Unordered([] if request["Delete"].get("Quiet") else deleted), "Errors": Unordered(errors)}


# -- properties that change after the write


def _addressed(request: Request) -> tuple[Bucket, Version]:
    """Return the request's bucket and version, after authorizing the IAM action named like its operation."""
    bucket = bucket_of(request)
    if request.step.name.endswith(("Retention", "LegalHold")):
        versions.check_lock(request, bucket, _requested_retention(request))
        request.require(is_allowed(request, request.step.operation, bucket, request["Key"]), DENIED)
    return bucket, authorized_version(request, request.step.operation, bucket)


def _requested_retention(request: Request) -> Retention | None:
    document = request["Retention"]
    return Retention(document["Mode"], document["RetainUntilDate"]) if document else None


@rule("s3:PutObjectTagging", "s3:DeleteObjectTagging", is_idempotent=True)
def put_tagging(request: Request) -> Document:
    bucket, version = _addressed(request)
    event = "ObjectTagging:Put" if request["Tagging"] else "ObjectTagging:Delete"
    versions.amend(request, bucket, event, replace(version, tags=access.requested_tags(request)))
    return {"VersionId": shown_id(version)}


@rule("s3:GetObjectTagging")
def get_tagging(request: Request) -> Document:
    _, version = _addressed(request)
    return {"VersionId": shown_id(version), "TagSet": Unordered(access.tag_set(version.tags))}


@rule("s3:PutObjectAcl", is_idempotent=True)
def put_acl(request: Request) -> None:
    bucket = bucket_of(request)
    request.check(access.ownership(bucket) != "BucketOwnerEnforced", "400 AccessControlListNotSupported")
    found = bucket.find(request["Key"], request["VersionId"])
    grants = access.requested_grants(request, bucket, (found and found.owner) or bucket.owner)
    versions.amend(request, bucket, "ObjectAcl:Put", replace(_addressed(request)[1], grants=grants))


@rule("s3:GetObjectAcl")
def get_acl(request: Request) -> Document:
    bucket, version = _addressed(request)
    return access.acl_document(bucket, version.owner or bucket.owner, version.grants)


@rule("s3:PutObjectRetention", is_idempotent=True)
def put_retention(request: Request) -> None:
    bucket, version = _addressed(request)
    old, new = version.retention, _requested_retention(request)
    if old and versions.is_retained(
        version, request.state.day, bypasses=versions.may_bypass(request, bucket, request["Key"])
    ):
        is_extended = new and (new.until == old.until or new.until.day > old.until.day)
        request.check(new and is_extended and new.mode == old.mode, DENIED)
    versions.amend(request, bucket, "ObjectRetention:Put", replace(version, retention=new))


@rule("s3:GetObjectRetention")
def get_retention(request: Request) -> Document:
    mode, until = request.require(_addressed(request)[1].retention, "404 NoSuchObjectLockConfiguration")
    return {"Retention": {"Mode": mode, "RetainUntilDate": until}}


@rule("s3:PutObjectLegalHold", is_idempotent=True)
def put_legal_hold(request: Request) -> None:
    bucket, version = _addressed(request)
    versions.amend(request, bucket, "ObjectLegalHold:Put", replace(version, legal_hold=request["LegalHold"]["Status"]))


@rule("s3:GetObjectLegalHold")
def get_legal_hold(request: Request) -> Document:
    status = request.require(_addressed(request)[1].legal_hold, "404 NoSuchObjectLockConfiguration")
    return {"LegalHold": {"Status": status}}


def customer_key(version: Version) -> str | None:
    """Return the SSE-C key that is needed to read a version, or None if the version does not use SSE-C."""
    needed = version.encryption.get("SSECustomerKeyMD5")
    return needed and next(key for key in CUSTOMER_KEYS if digest("MD5", key.encode()) == needed)


def with_range(whole: Step, version: Version | None) -> list[Step]:
    """Return a GetObject step, together with a read of a range that is derived from the version's bytes.

    The bytes also decide which read comes first, because only that read may find the caches empty.
    """
    if not version or not version.body:
        return [whole]
    crc = zlib.crc32(version.body)
    first, last = sorted(each % len(version.body) for each in (crc >> 1, crc >> 12))
    ranged = whole.but(Range=f"bytes={first}-{last}")
    return [ranged, whole] if crc % 2 else [whole, ranged]


def read_version(state: State, bucket: Bucket, key: str, version: Version) -> Iterator[Step]:
    """Yield reads of a version's body and headers and, where the run uses them, of its tags and ACL."""
    named = {"Bucket": bucket.name, "Key": key, "VersionId": version.id}
    whole = read("s3:GetObject", **named, ChecksumMode="ENABLED", SSECustomerKey=customer_key(version))
    yield from with_range(whole, version)
    if version.tags:
        yield read("s3:GetObjectTagging", **named)
    if "acls" in state.features:
        yield read("s3:GetObjectAcl", **named)


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of every object version in all buckets, except delete markers."""
    for bucket in state.buckets.values():
        for key, own in bucket.objects.items():
            for version in (each for each in own if not each.is_marker):
                yield from read_version(state, bucket, key, version)
                yield from _read_parts(bucket, key, version)


def _read_parts(bucket: Bucket, key: str, version: Version) -> Iterator[Step]:
    named = {"Bucket": bucket.name, "Key": key, "VersionId": version.id, "SSECustomerKey": customer_key(version)}
    if count := len(version.parts):
        yield read("s3:GetObject", **named, PartNumber=count, ChecksumMode="ENABLED")
        page = {"PartNumberMarker": count // 2, "MaxParts": 1}
        yield read("s3:GetObjectAttributes", **named, **page, ObjectAttributes=["ObjectParts", "Checksum"])
