"""The functions shared by all rules that write, read or delete an object version. No rule is declared here."""

import base64
import hashlib
import zlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from awscrt import checksums

from tracegen.amberio.model import access
from tracegen.amberio.model.access import is_allowed, require_payment
from tracegen.amberio.model.patterns import ANY, OneOf
from tracegen.amberio.model.principals import DENIED, principal_of
from tracegen.amberio.model.request import INVALID, Request
from tracegen.amberio.model.rules import events
from tracegen.amberio.model.rules.limits import check_quota_for
from tracegen.amberio.model.state import (
    MASTER_KEYS,
    NULL,
    Bucket,
    Checksum,
    Retention,
    Version,
)
from tracegen.amberio.model.steps import ANONYMOUS, Chosen, Document, Moment

FAILED: Final = "412 PreconditionFailed"
STORED_HEADERS: Final = (
    *("ContentType", "CacheControl", "ContentDisposition", "ContentEncoding", "ContentLanguage", "Expires"),
    *("Metadata", "WebsiteRedirectLocation"),
)
DIGESTS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "CRC32": lambda body: zlib.crc32(body).to_bytes(4),
    "CRC32C": lambda body: checksums.crc32c(body).to_bytes(4),
    "CRC64NVME": lambda body: checksums.crc64nvme(body).to_bytes(8),
    "SHA1": lambda body: hashlib.sha1(body).digest(),
    "SHA256": lambda body: hashlib.sha256(body).digest(),
    "MD5": lambda body: hashlib.md5(body).digest(),
}


def digest(algorithm: str, body: bytes) -> str:
    """Return a body's checksum in base64, by an algorithm in `DIGESTS` such as "CRC32"."""
    return base64.b64encode(DIGESTS[algorithm](body)).decode()


# -- writing


def new_version(request: Request, bucket: Bucket) -> Version:
    """Authorize a write, and return a version with the headers, tags, ACL, lock and encryption that it asks for.

    The version has no body yet, and is not stored.

    Raises:
        Refusal: The caller may not write the key.
    """
    rights = {
        "s3:PutObject": True,
        "s3:PutObjectTagging": request["Tagging"],
        "s3:PutObjectAcl": request.given("ACL", *access.GRANT_HEADERS),
        "s3:PutObjectRetention": request["ObjectLockMode"],
        "s3:PutObjectLegalHold": request["ObjectLockLegalHoldStatus"],
    }
    for action in filter(rights.get, rights):
        demand = request.require if action == "s3:PutObject" else request.check  # A writer may get other errors first.
        demand(is_allowed(request, action, bucket, request["Key"], access.NEW_OBJECT), DENIED)
    owner = _owner(request, bucket)
    grants = access.requested_grants(request, bucket, owner or bucket.owner)
    request.check(not grants or access.ownership(bucket) != "BucketOwnerEnforced", "400 AccessControlListNotSupported")
    retention = request["ObjectLockMode"] and Retention(request["ObjectLockMode"], request["ObjectLockRetainUntilDate"])
    if retention or request["ObjectLockLegalHoldStatus"]:
        check_lock(request, bucket, retention)
    return Version(
        modified=request.now(),
        headers={"ContentType": "binary/octet-stream", **request.given(*STORED_HEADERS)},
        storage_class=request["StorageClass"] or "STANDARD",
        tags=access.requested_tags(request),
        checksum=Checksum(request["ChecksumAlgorithm"] or "CRC64NVME", is_default=not request["ChecksumAlgorithm"]),
        encryption=_encryption(request, bucket),
        owner=owner,
        grants=grants,
        retention=retention,
        legal_hold=request["ObjectLockLegalHoldStatus"] or "",
    )


def body_of(request: Request) -> bytes:
    """Return a request's body, and record BadDigest if it does not match a checksum that the request declares."""
    body = bytes(request["Body"] or b"")
    for algorithm in DIGESTS:
        if declared := request["ContentMD5" if algorithm == "MD5" else f"Checksum{algorithm}"]:
            request.check(declared == digest(algorithm, body), "400 BadDigest")
    return body


def etag_of(request: Request, version: Version, body: bytes) -> str | Chosen:
    """Return the ETag of a version's body or part: its quoted MD5, or a placeholder under SSE-KMS and SSE-C."""
    return request.chosen("ETag") if version.is_opaque else f'"{hashlib.md5(body).hexdigest()}"'


def write(request: Request, bucket: Bucket, key: str, version: Version) -> Version:
    """Store a version as the newest of its key, and return it with its id and any default retention.

    The version's notifications and replication are queued. If the quota or a condition such as `IfMatch` forbids the
    write, an error is recorded in the request.
    """
    check_quota_for(request, bucket, key, version)
    current = bucket.current(key)
    if request["IfMatch"]:
        request.require(is_allowed(request, "s3:GetObject", bucket, key), DENIED)
        request.check(current, absence(request, bucket, key))
        request.check(current is None or request["IfMatch"] in ("*", current.etag), FAILED)
    request.check(not (request["IfNoneMatch"] and current), FAILED)
    default = bucket.settings.get("object-lock", {}).get("Rule", {}).get("DefaultRetention")
    if default and not version.retention:
        until = Moment(request.state.day + default["Days"], request.chosen("RetainUntil"))
        version = replace(version, retention=Retention(default["Mode"], until))
    if request.state.forgets_registers:
        version = replace(version, modified=time_of(request))
    version = _with_id(request, bucket, version)
    event = f"ObjectCreated:{events.CREATIONS.get(request.step.name, 'Put')}"
    bucket.add(key, version := events.report(request, bucket, key, event, version))
    return version


def check_may_compare(request: Request, bucket: Bucket) -> None:
    """Record AccessDenied if a write has `IfMatch`, and its caller may not read the key.

    `write` requires this too. A rule calls this function before it looks for a source or upload that may be missing.
    """
    request.check(not request["IfMatch"] or is_allowed(request, "s3:GetObject", bucket, request["Key"]), DENIED)


def time_of(request: Request, name: str = "Time") -> Moment:
    """Return the predicted Last-Modified time of an object that this request writes."""
    return Moment(request.state.day, ANY) if request.state.forgets_registers else request.now(name)


def amend(request: Request, bucket: Bucket, event: str, version: Version) -> None:
    """Replace the version with the same id at the request's key, and queue deliveries of the S3 event `event`."""
    if not event.startswith("ObjectTagging"):
        may_be_foreign(request, bucket, version)
    bucket.update(request["Key"], events.report(request, bucket, request["Key"], event, version))


def may_be_foreign(request: Request, bucket: Bucket, version: Version) -> None:
    """Allow the error ForeignObject if another writer created the version at the bucket's exclusive origin.

    The error is optional, because a transfer may have made the object the cluster's own by now.
    """
    if bucket.exclusive and version.is_foreign:
        request.may_fail("409 ForeignObject")


def _with_id(request: Request, bucket: Bucket, version: Version) -> Version:
    """Return a new version with its version id assigned.

    A replica keeps the id and time of the request's `Original`. It is an error if the key already has that id.
    """
    if original := request["Original"]:
        request.check(not bucket.find(request["Key"], original.id), INVALID)
        return replace(version, id=original.id, modified=original.modified, arrival_day=request.state.day)
    return replace(version, id=request.chosen("VersionId") if bucket.versioning == "Enabled" else NULL)


def _owner(request: Request, bucket: Bucket) -> str:
    writer, ownership = principal_of(request).account, access.ownership(bucket)
    is_kept = ownership == "ObjectWriter" or (
        ownership == "BucketOwnerPreferred" and request["ACL"] != "bucket-owner-full-control"
    )
    return writer if is_kept and not bucket.origin and writer not in (bucket.owner, ANONYMOUS) else ""


def _encryption(request: Request, bucket: Bucket) -> Document:
    (default,) = bucket.settings.get("encryption", {}).get("Rules", [{}])
    if key := request["SSECustomerKey"]:
        request.check("SSE-C" not in default.get("BlockedEncryptionTypes", {}).get("EncryptionType", ()), DENIED)
        return {"SSECustomerAlgorithm": "AES256", "SSECustomerKeyMD5": digest("MD5", key.encode())}
    kind, key_id = request["ServerSideEncryption"], request["SSEKMSKeyId"]
    if not kind and (by_default := default.get("ApplyServerSideEncryptionByDefault")):
        kind, key_id = by_default["SSEAlgorithm"], by_default.get("KMSMasterKeyID")
    if kind != "aws:kms":
        return {"ServerSideEncryption": kind} if kind else {}
    request.check((key_id or "default").removeprefix("alias/") in MASTER_KEYS, "400 KMS.NotFoundException")
    return {"ServerSideEncryption": kind, "SSEKMSKeyId": key_id or "alias/aws/s3"}


# -- deleting, and object lock (docs/use/buckets.md#object-lock)


def delete_current(request: Request, bucket: Bucket, key: str, kind: str = "ObjectRemoved") -> Version | None:
    """Delete an object without naming a version. Return the delete marker if versioning adds one, else None.

    `kind` is the category of the S3 event that is reported.
    """
    if not bucket.versioning and all(each.id == NULL for each in bucket.objects.get(key, ())):
        remove(request, bucket, key, NULL, kind)
        return None
    bucket.add(key, marker := _with_id(request, bucket, Version(is_marker=True, modified=request.now())))
    events.report(request, bucket, key, f"{kind}:DeleteMarkerCreated", marker)
    return marker


def remove(request: Request, bucket: Bucket, key: str, version_id: str | Chosen, kind: str = "ObjectRemoved") -> None:
    """Remove a version permanently if it exists, and report the S3 event `<kind>:Delete`."""
    if version := bucket.find(key, version_id):
        bucket.remove(key, version_id)
        events.report(request, bucket, key, f"{kind}:Delete", version)


def check_lock(request: Request, bucket: Bucket, retention: Retention | None = None) -> None:
    """Record an error if the bucket lacks object lock, or if the given retention does not end on a future day."""
    request.check("object-lock" in bucket.settings, "400 InvalidRequest")
    request.check(not retention or retention.until.day > request.state.day, INVALID)


def is_retained(version: Version, day: int, *, bypasses: bool = False) -> bool:
    """Return whether a retention period protects a version on the given day of the run.

    If `bypasses` is true, a retention in governance mode is ignored.
    """
    retention = version.retention
    return retention is not None and day < retention.until.day and not (bypasses and retention.mode == "GOVERNANCE")


def is_locked(version: Version, day: int, *, bypasses: bool = False) -> bool:
    """Return whether a legal hold or a retention period protects a version on the given day of the run.

    If `bypasses` is true, a retention in governance mode is ignored.
    """
    return version.legal_hold == "ON" or is_retained(version, day, bypasses=bypasses)


def may_bypass(request: Request, bucket: Bucket, key: str) -> bool:
    """Return whether a request asks to bypass retention in governance mode, and has the right to do so."""
    return bool(request["BypassGovernanceRetention"]) and is_allowed(
        request, "s3:BypassGovernanceRetention", bucket, key
    )


# -- reading


def authorized_version(request: Request, action: str, bucket: Bucket, named: Document | None = None) -> Version:
    """Return the object version that a request addresses, after authorizing an IAM action on it.

    Args:
        action: An action such as "s3:GetObject". If a version id is given, the action's variant for versions is
            checked, where there is one.
        named: The `Key` and optional `VersionId` to use instead of the request's own.

    Raises:
        Refusal: The action is denied, or the version is missing or is a delete marker.
    """
    named = named or request.step.parameters
    key, version_id = named["Key"], named.get("VersionId")
    version = bucket.find(key, version_id)
    if version_id and not action.endswith(("Retention", "LegalHold", "RestoreObject")):
        action = action.replace("Object", "ObjectVersion")
    may_act = is_allowed(request, action, bucket, key, version)
    if version is not None and not version.is_marker:
        request.require(may_act, DENIED)
        return version
    request.check(may_act, DENIED)
    if version_id and version:
        request.fail("405 MethodNotAllowed" if may_act else DENIED)
    request.fail(absence(request, bucket, key, "404 NoSuchVersion" if version_id else "404 NoSuchKey"))


def absence(request: Request, bucket: Bucket, key: str, error: str = "404 NoSuchKey") -> str:
    """Return the error for a missing key: `error` if the caller may list the key, and AccessDenied otherwise."""
    return error if is_allowed(request, "s3:ListBucket", bucket, keys={"s3:prefix": key}) else DENIED


def check_customer_key(request: Request, version: Version, prefix: str = "", if_wrong: str = DENIED) -> None:
    """Record an error unless the request has the version's SSE-C key, or neither of them uses SSE-C.

    Args:
        prefix: "CopySource" to check the key for the source of a copy.
        if_wrong: The error for a wrong key. A missing or needless key is an InvalidRequest.
    """
    given, needed = request[f"{prefix}SSECustomerKey"], version.encryption.get("SSECustomerKeyMD5")
    request.check(bool(given) == bool(needed), "400 InvalidRequest")
    request.check(not (given and needed) or digest("MD5", given.encode()) == needed, if_wrong)


def check_conditions(request: Request, version: Version, prefix: str = "") -> None:
    """End the rule with 412 or 304 unless the conditional headers of a read hold (RFC 9110, section 13.2.2).

    If `prefix` is "CopySource", the conditions on a copy's source are checked, and the error is always 412. Dates are
    compared by day, because steps use only the version's own date or that of another day.
    """
    unchanged = FAILED if prefix else "304 NotModified"
    if etag := request[f"{prefix}IfMatch"]:
        request.require(_is_named(version, etag), FAILED)
    elif since := request[f"{prefix}IfUnmodifiedSince"]:
        request.require(version.modified.day <= since.day, FAILED)
    if etag := request[f"{prefix}IfNoneMatch"]:
        request.require(not _is_named(version, etag, is_weak=True), unchanged)
    elif since := request[f"{prefix}IfModifiedSince"]:
        request.require(version.modified.day > since.day, unchanged)


def _is_named(version: Version, etags: str | Chosen, *, is_weak: bool = False) -> bool:
    """Return whether a conditional header names a version. A weak ETag matches only if `is_weak` is true."""
    if isinstance(etags, Chosen):
        return etags == version.etag
    named = (etags.replace("W/", "") if is_weak else etags).split(", ")
    return etags == "*" or version.etag in (*named, f'"{etags}"')


def range_in_force(request: Request, version: Version) -> str | None:
    """Return a read's Range header, or None if there is none or `IfRange` cancels it (RFC 9110, section 13.1.5)."""
    header: str | None = request["Range"]
    return header if request["IfRange"] in (None, version.etag) else None


def copy_source(request: Request) -> tuple[Bucket, Version]:
    """Return the bucket and version that a request copies from, after checking rights, SSE-C key and conditions.

    Raises:
        Refusal: The source is missing, the caller may not read it, or a condition fails.
    """
    bucket = request.require(request.state.buckets.get(request["CopySource"]["Bucket"]), "404 NoSuchBucket")
    request.require(request["ExpectedSourceBucketOwner"] in (None, bucket.owner), DENIED)
    require_payment(request, bucket)
    named = bucket.find(request["CopySource"]["Key"], request["CopySource"].get("VersionId", ""))
    request.check(not (named and named.is_marker), "400 InvalidRequest")
    version = authorized_version(request, "s3:GetObject", bucket, request["CopySource"])
    check_customer_key(request, version, "CopySource")
    check_conditions(request, version, "CopySource")
    return bucket, version


def byte_range(header: str, size_bytes: int) -> range:
    """Return the offsets that a Range header such as `bytes=5-` selects (RFC 9110, section 14.1.2).

    The result is empty if the range cannot be satisfied.
    """
    first, last = header.removeprefix("bytes=").split("-")
    if not first:
        return range(max(size_bytes - int(last), 0), size_bytes)
    return range(int(first), min(int(last or size_bytes) + 1, size_bytes))


def checksum_fields(version: Version) -> dict[str, Any]:
    """Return the response fields `Checksum<algorithm>` and `ChecksumType`, or {} for a version without a checksum."""
    if version.checksum is None:
        return {}
    algorithm, kind, _ = version.checksum
    if kind == "COMPOSITE":
        of_parts = b"".join(DIGESTS[algorithm](part.body) for part in version.parts)
        return {f"Checksum{algorithm}": f"{digest(algorithm, of_parts)}-{len(version.parts)}", "ChecksumType": kind}
    return {f"Checksum{algorithm}": digest(algorithm, version.body), "ChecksumType": kind}


def shown_id(version: Version) -> object:
    """Return a pattern for a version's id in response headers. The id "null" may also be absent."""
    return OneOf((None, NULL)) if version.id == NULL else version.id
