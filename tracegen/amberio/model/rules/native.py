"""The model's rules for the native API (docs/reference/apis.md).

Steps use S3's name for a parameter wherever S3 has an equivalent.
"""

import hashlib
import re
import unicodedata
from collections.abc import Iterator
from dataclasses import replace

from tracegen.amberio.model.access import is_allowed, require_payment
from tracegen.amberio.model.patterns import ANY, PRESENT, Including, Satisfying, Unordered
from tracegen.amberio.model.principals import DENIED, principal_of
from tracegen.amberio.model.request import INVALID, NOT_FOUND, Request, read, rule
from tracegen.amberio.model.rules import versions
from tracegen.amberio.model.rules.versions import FAILED
from tracegen.amberio.model.state import INLINE_BYTES_MAX, NULL, Bucket, State, Version
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, ROOT, Chosen, Document, Moment, Step


@rule("native:PutBlob", is_idempotent=True)
def put_blob(request: Request) -> Document:
    body = versions.body_of(request)
    bucket, key = _addressed(request, "s3:PutObject", reveals=request.given("IfMatch", "IfGeneration"))
    _begin_write(request, bucket, key, bucket.current(key))
    plain = request.inner(
        request.step.operation,
        Key=key,
        ContentType=request["ContentType"] or "application/octet-stream",
        IfNoneMatch="*" if request["IfNoneMatch"] == "*" else None,
    )
    version = versions.new_version(plain, bucket)
    md5 = hashlib.md5(body).hexdigest()
    layout = bucket.versioning == "Enabled" or len(body) > INLINE_BYTES_MAX, request.state.is_logged(bucket.name)
    etag = f'"{md5}"' if version.encryption else Chosen(0, f"ETag of {md5} as {layout}")  # equal for equal bodies
    etag = request.chosen("ETag") if version.is_opaque else etag
    version = versions.write(plain, bucket, key, replace(version, body=body, etag=etag, checksum=None))
    may_be_resealed = "key_rotation" in request.state.features and any(each.encryption for each in bucket.objects[key])
    if not may_be_resealed and not bucket.exclusive:  # a rotation or transfer in progress makes a new generation
        bucket.generations[key] = request.chosen("Generation")
    response = {**_written(bucket, key), "slot_id": ANY, "etag": etag, "size_bytes": len(body)}
    blob_id = ANY if request.step.is_concurrent else _blob_id(version)  # there is none if it is deleted by then
    of_version = {"version": version.id, "blob_id": blob_id, "chunks_stored": ANY}
    return response if version.id == NULL else response | of_version


@rule("native:DeleteBlob", is_idempotent=True)
def delete_blob(request: Request) -> Document:
    bucket, key = _addressed(
        request, "s3:DeleteObject", reveals=request["IfGeneration"] or request["IfMatch"] not in (None, "*")
    )
    version = bucket.find(key, named := request["VersionId"])
    if not (named or request["Versioned"] or bucket.name in request.state.buckets):
        version = bucket.find(key, NULL)  # a condition is about the version that is removed
    _begin_write(request, bucket, key, None if version and version.is_marker else version)
    if key not in bucket.objects and (named or not bucket.versioning):  # it may have a tombstone, or not
        request.may_fail(versions.absence(request, bucket, key, NOT_FOUND))
    if named:
        request.check(not request["Versioned"], INVALID)
        request.require(not (version and versions.is_locked(version, request.state.day)), "403 ObjectLocked")
        versions.remove(request, bucket, key, named)
    else:
        version = versions.delete_current(request, bucket, key) or version
    if version and (version.is_marker or _has_query(request)):
        removal = dict.fromkeys(("deleted", "tombstoned"), True if named else None)
        return _written(bucket, key) | {"version": version.id, "delete_marker": version.is_marker or None} | removal
    return _written(bucket, key)


@rule("native:GetBlob", "native:HeadBlob")
def get_blob(request: Request) -> Document:
    bucket, key = _addressed(request, "s3:GetObject")
    version = bucket.find(key, request["VersionId"])
    request.check(version, versions.absence(request, bucket, key, NOT_FOUND))
    if version is None or version.is_marker:
        request.fail(versions.absence(request, bucket, key, "410 Deleted"))
    versions.check_conditions(request, version)
    span = versions.range_in_force(request, version)
    size_bytes, is_partial = len(version.body), span or request.given("Start", "End")
    selected = versions.byte_range(span or "0-", size_bytes)[request["Start"] : request["End"]]
    request.require(selected or not is_partial, "416 InvalidRange")
    if body := version.body[selected.start : selected.stop] if request.step.name == "GetBlob" else b"":
        versions.check_customer_key(request, version)
    return {
        "body": body,
        "etag": version.etag,
        "last-modified": version.modified,
        "content-type": version.headers["ContentType"],
        "content-range": is_partial and f"bytes {selected[0]}-{selected[-1]}/{size_bytes}",
        "x-amberio-version": version.id if _has_query(request) else None,
        "x-amberio-blob-id": _blob_id(version) if _has_query(request) else None,
        "generation": bucket.generations.get(key, PRESENT),
    }


@rule("native:ListBlobs")
def list_blobs(request: Request) -> list[Document]:
    """Predict a native list. With `IncludeDeleted`, it shows every delete marker, and any tombstones that are left."""
    prefix = request["Prefix"] if request["Exact"] else normalised(request["Prefix"])
    (name, slash, start), state = prefix.partition("/"), request.state
    if not principal_of(request).is_root:
        bucket = request.require(slash and state.buckets.get(name), DENIED)
        keys = {"s3:prefix": start, "s3:max-keys": request["Limit"]}
        for action in ("s3:ListBucket", "s3:ListBucketVersions") if request["IncludeDeleted"] else ("s3:ListBucket",):
            request.require(is_allowed(request, action, bucket, keys=keys), DENIED)
        require_payment(request, bucket)
    found: dict[str, Document] = {
        f"{each.name}/{key}": {
            "generation": each.generations.get(key, PRESENT),
            "etag": version.etag,
            "size_bytes": len(version.body),
            "updated_at": version.modified,
        }
        for each in (state.outside | state.buckets).values()
        for key in each.objects
        if (version := each.current(key))
    }
    if request["IncludeDeleted"]:
        known = [f"{each.name}/{key}" for each in (state.outside | state.buckets).values() for key in each.objects]
        deleted = {"deleted": True, "generation": PRESENT, "size_bytes": 0, "updated_at": PRESENT}
        found = {**dict.fromkeys([*known, *(each["path"] for each in request.found or ())], deleted), **found}
    return [{"path": path, "deleted": False, **found[path]} for path in sorted(found) if path.startswith(prefix)]


@rule("native:GetSlot")
def get_slot(request: Request) -> Document:
    bucket, key = _addressed(request, "s3:GetObject")
    members = Satisfying("members", set(request.state.nodes).issuperset)
    return {"path": f"{bucket.name}/{key}", "slot_id": ANY, "replicas": members, "write_quorum": PRESENT}


@rule("native:ListNodes")
def list_nodes(request: Request) -> Document:
    request.require(principal_of(request).is_root, DENIED)
    return {"nodes": Unordered([Including({"node_id": node}) for node in request.state.nodes])}


@rule("native:GetHealth")
def get_health(request: Request) -> object:
    return Including({"node_id": Satisfying("a member", request.state.nodes.__contains__), "status": PRESENT})


@rule("native:ListOwners")
def list_owners(request: Request) -> list[Document]:
    request.require(principal_of(request).is_root, DENIED)
    return [_owned(bucket) for _, bucket in sorted(request.state.all_buckets.items())]


@rule("native:GetOwner", "native:PutOwner")
def owner(request: Request) -> Document:
    request.require(principal_of(request).is_root, DENIED)
    request.check(request["Owner"] in (None, *ACCOUNTS), INVALID)
    bucket = request.require(request.state.buckets.get(request["Bucket"]), NOT_FOUND)
    if request["Owner"]:
        bucket.owner = request["Owner"]
    return _owned(bucket)


def read_back(state: State) -> Iterator[Step]:
    """Yield the steps that list and read all blobs whose paths are outside any bucket."""
    for name, blobs in state.outside.items():
        yield read("native:ListBlobs", Prefix=f"{name}/")
        for key, own in blobs.objects.items():
            yield from (read("native:GetBlob", Bucket=name, Key=key, VersionId=each.id) for each in own)


def _addressed(request: Request, action: str, reveals: object = False) -> tuple[Bucket, str]:
    """Authorize a native request, and return its bucket and normalized key. Object ACLs and tags are ignored.

    If `reveals` is true, the request has a condition that reveals the object, and also needs the right to read it.
    """
    name, key = request["Bucket"], normalised(request["Key"])
    request.check({".", ".."}.isdisjoint(key.split("/")), "400 InvalidPath")
    bucket = request.state.buckets.get(name)
    request.require(principal_of(request).is_root or bucket, DENIED)
    request.require(request["ExpectedBucketOwner"] in (None, bucket and bucket.owner), DENIED)
    bucket = bucket or request.state.outside.get(name) or Bucket(name, ROOT, Moment(0))
    suffix = "Version" if request["VersionId"] else ""
    request.require(is_allowed(request, action + suffix, bucket, key), DENIED)
    request.require(not reveals or is_allowed(request, "s3:GetObject" + suffix, bucket, key), DENIED)
    require_payment(request, bucket)
    return bucket, key


def _blob_id(version: Version) -> object:
    """Return a pattern for a version's blob id. The id depends on the path, so a replica has its own."""
    if isinstance(version.id, Chosen) and version.arrival_day is None:
        return Chosen(version.id.step, f"BlobId of {version.id.name}")
    return PRESENT


def _has_query(request: Request) -> bool:
    is_presigned = request.step.via == "presigned" and request.step.caller != ANONYMOUS
    return is_presigned or bool(request.given("VersionId", "Start", "End"))


def normalised(path: str) -> str:
    """Normalize a path as the native API does: apply Unicode NFC, and drop repeated and leading slashes."""
    return re.sub("/+", "/", unicodedata.normalize("NFC", path)).lstrip("/")


def _begin_write(request: Request, bucket: Bucket, key: str, found: Version | None) -> None:
    if bucket.name not in request.state.buckets:
        request.state.outside[bucket.name], bucket.versioning = bucket, "Enabled" if request["Versioned"] else ""
    request.check(not request["Versioned"] or bucket.versioning == "Enabled", INVALID)
    matching = ("*", found.etag) if found else ()
    request.check(request["IfMatch"] in (None, *matching) and request["IfNoneMatch"] not in matching, FAILED)
    request.check(request["IfGeneration"] in (None, bucket.generations.get(key)), "409 GenerationConflict")


def _written(bucket: Bucket, key: str) -> dict[str, object]:
    return {
        "path": f"{bucket.name}/{key}",
        "generation": bucket.generations.get(key, PRESENT),
        "committed_replicas": ANY,
    }


def _owned(bucket: Bucket) -> Document:
    return {"bucket": bucket.name, "owner": bucket.owner, "has_keys": bucket.owner in (ROOT, *ACCOUNTS) or ANY}
