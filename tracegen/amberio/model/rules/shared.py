"""The model's rules for shared buckets, which cache an origin that others also write (docs/operate/cache.md).

`shared:X` is S3's operation X through the cluster. It applies the rule of `s3:X` to the origin's objects. `cloud:X` is
the same operation by another writer, directly at the origin; its `Bucket` is one of `LOCATIONS`.

When another writer changes a key, the key's former state is added to `State.outdated`. A cached read is predicted from
the oldest such state. If the response does not match, that state is discarded, and the next one is tried. Thus no read
may return an older state than an earlier read did. A list does the same for all its keys at once: each key gets the
oldest state that fits the response, and loses the states before that one.

A state has only the key's current version, and is empty for a delete marker, because the cache keeps no other versions.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import dropwhile
from typing import Any, Final

from tracegen.amberio.model import access
from tracegen.amberio.model.patterns import ANY, OneOf, matches
from tracegen.amberio.model.principals import DENIED
from tracegen.amberio.model.request import INVALID, Request, is_read, read, rule
from tracegen.amberio.model.rules.objects import customer_key, with_range
from tracegen.amberio.model.rules.origins import check_may_be_shared, is_offered, renew
from tracegen.amberio.model.state import Attachment, Bucket, State, Version
from tracegen.amberio.model.steps import ROOT, Chosen, Document, Step, common_prefix

NO_CACHE: Final = {"cache-control": "no-cache"}
_BAD_STATE: Final = "409 InvalidBucketState"


def with_origins(state: State) -> State:
    """Return a view of the state in which each shared bucket has the objects, uploads and versioning of its origin.

    Changing these objects and uploads through the view also changes them in `state`.
    """
    views = {name: (each, state.cloud[each.origin.url]) for name, each in state.buckets.items() if each.origin}
    shared = {
        name: replace(each, objects=at.objects, uploads=at.uploads, versioning=at.versioning)
        for name, (each, at) in views.items()
    }
    return replace(state, buckets=state.buckets | shared)


@rule("cloud:PutObject", "cloud:DeleteObject", "cloud:PutObjectTagging", "cloud:GetObject", "cloud:GetObjectTagging")
@rule("cloud:UploadPart", "cloud:CompleteMultipartUpload", "cloud:CopyObject", "cloud:PutBucketVersioning")
def at_origin(request: Request) -> Any:
    request.step = Step(request.step.number, ROOT, request.step.operation, **request.step.arguments)
    with _outdating(request.state, request["Bucket"]):
        return _by_s3(request, State(frozenset(), (), day=request.state.day, buckets=request.state.cloud))


@rule("shared:GetObject", "shared:HeadObject")
def get_object(request: Request) -> Document:
    origin, view, path = _origin(request), with_origins(request.state), (request["Bucket"], request["Key"])
    is_cached = not (request.given("PartNumber", "SSECustomerKey") or _revalidates(request, origin))
    outdated = request.state.outdated.get(path, ()) if is_cached else ()
    if named := request["VersionId"]:  # A read of any version but the cached one refreshes the key's entry.
        outdated = tuple(dropwhile(lambda each: not each or each[0].id != named, outdated))
    if request.state.expired.get(path):
        request.state = replace(request.state, expired=request.state.expired | {path: ()})
    if request.state.outdated.get(path):
        request.state = replace(request.state, outdated=request.state.outdated | {path: outdated})
    if outdated:
        view.buckets[request["Bucket"]].objects = {request["Key"]: outdated[0]}
        request.otherwise = replace(request.state, outdated=request.state.outdated | {path: outdated[1:]})
    response = {**_by_s3(request, view), "LastModified": ANY}
    optional = [name for name in response if name.startswith("Checksum") and request.step.name == "GetObject"]
    return response | {name: OneOf((response[name], None)) for name in optional}


@rule("shared:ListObjects", "shared:ListObjectsV2")
def list_objects(request: Request) -> Any:
    """Predict a listing of a shared bucket, in which each key may have any state that the cache may still serve.

    A key below a common prefix keeps all its states, because the prefix does not say which of its keys exist.
    """
    origin, name, found = _origin(request), request["Bucket"], request.found or {}
    prefix, after = request["Prefix"] or "", request["Marker"] or request["StartAfter"] or ""
    state = request.state = request.state.copy()
    renew(state, name, origin, prefix)
    view = with_origins(state)
    objects = {key: _current(own) for key, own in view.buckets[name].objects.items()}
    etags = {each["Key"]: each["ETag"] for each in found.get("Contents", ())}
    ambiguous = set[str]()
    for key in (key for bucket, key in state.outdated if bucket == name and key.startswith(prefix)):
        states = (*state.outdated[name, key], objects.get(key, ()))
        folder = common_prefix(key, prefix, request["Delimiter"] or "")
        if {"Prefix": folder} in found.get("CommonPrefixes", ()):
            fitting = list(filter(None, states))
        else:
            fitting = [each for each in states if _is_listed_as(request, each, etags.get(key))]
            if fitting and (folder or key) > after:
                kept = fitting if _revalidates(request, origin) else states[states.index(fitting[0]) :]
                state.outdated[name, key] = tuple(kept[:-1])
        if fitting and not _revalidates(request, origin):
            objects[key] = fitting[0]
            ambiguous |= {key} if fitting[1:] else set()
    view.buckets[name].objects = {key: each for key, each in objects.items() if each}
    page = _by_s3(request, view)
    for entry in page["Contents"]:
        checksum = objects[entry["Key"]][0].checksum
        if entry["Key"] in ambiguous:  # Several of its states have this ETag.
            entry |= dict.fromkeys(("LastModified", "StorageClass", "ChecksumAlgorithm", "ChecksumType"), ANY)
        elif checksum and not entry["ChecksumType"]:
            # The cache lists the kind of checksum that it has seen. The origin omits it from the list of an encrypted
            # object, but shows it in the response to a HEAD.
            entry["ChecksumAlgorithm"] = OneOf((None, [checksum.algorithm]))
            entry["ChecksumType"] = OneOf((None, checksum.type))
    return page


@rule("shared:ListObjectVersions")
def list_versions(request: Request) -> Any:
    """Predict a list of the origin's versions, after which the cache serves no state that the list contradicts."""
    name, prefix, delimiter = request["Bucket"], request["Prefix"] or "", request["Delimiter"] or ""
    page = passed_on(request)
    state = request.state = request.state.copy()
    renew(state, name, _origin(request), prefix)
    latest = {each["Key"]: each.get("ETag") for each in page["Versions"] + page["DeleteMarkers"] if each["IsLatest"]}
    for key in (key for bucket, key in state.outdated if bucket == name and key.startswith(prefix)):
        folder = common_prefix(key, prefix, delimiter)
        is_covered = (folder or key) > (request["KeyMarker"] or "") and {"Prefix": folder} not in page["CommonPrefixes"]
        if key in latest or is_covered:
            alike = (each for each in state.outdated[name, key] if (each[0].etag if each else None) == latest.get(key))
            state.outdated[name, key] = tuple(alike)
    return page


@rule("shared:GetObjectTagging", "shared:GetObjectAttributes", "shared:GetBucketVersioning")
@rule("shared:UploadPart", "shared:AbortMultipartUpload", "shared:ListParts", "shared:ListMultipartUploads")
def passed_on(request: Request) -> Any:
    """Model a request that the cluster forwards to a shared bucket's origin, and return the predicted response."""
    _origin(request)
    return _by_s3(request, with_origins(request.state))


@rule("shared:CreateMultipartUpload", "cloud:CreateMultipartUpload")
def create_upload(request: Request) -> Any:
    is_direct = request.step.api == "cloud"
    response = at_origin(request) if is_direct else passed_on(request)
    upload = request.state.cloud[request["Bucket"] if is_direct else _origin(request).url].uploads[response["UploadId"]]
    upload.initiator = ""
    return response


@rule("shared:PutObject", "shared:PostObject", "shared:CompleteMultipartUpload", "shared:DeleteObject")
@rule("shared:DeleteObjects", "shared:PutObjectTagging", "shared:DeleteObjectTagging")
def write(request: Request) -> Any:
    with _outdating(request.state, _origin(request).url, request["Bucket"]):
        return passed_on(request)


@rule("shared:CopyObject", "shared:UploadPartCopy")
def copy(request: Request) -> Any:
    """Model CopyObject or UploadPartCopy into a shared bucket, and return the predicted response.

    The source is in the same bucket, or in a bucket without an origin. In the second case, a node uploads the source's
    bytes and headers to the origin.
    """
    source, view = request["CopySource"], with_origins(request.state)
    if source["Bucket"] == request["Bucket"]:
        request.check(is_offered(source["Key"]), INVALID)
        return write(request)
    if found := view.buckets.get(source["Bucket"]):
        named = found.find(source["Key"], source.get("VersionId", ""))
        request.check(not (named and named.encryption) or request["SSECustomerKey"], "400 InvalidRequest")
        plain = tuple(replace(each, checksum=None) for each in found.objects.get(source["Key"], ()))
        view.buckets[found.name] = replace(found, objects={source["Key"]: plain})
    with _outdating(request.state, _origin(request).url, request["Bucket"]):
        response = _by_s3(request, view)
    return {name: each | {"LastModified": ANY} if name.endswith("Result") else each for name, each in response.items()}


@rule("shared:PutBucketPolicy", "shared:PutBucketVersioning", "shared:PutBucketEncryption", "shared:DeleteBucket")
def configure(request: Request) -> None:
    bucket = access.bucket_of(request)
    _by_s3(request, request.state)
    if bucket.origin:
        request.check(bucket.name in request.state.buckets, _BAD_STATE)
        check_may_be_shared(request, bucket, _BAD_STATE)


def _origin(request: Request) -> Attachment:
    """Return the origin of the request's shared bucket, and record errors for options that it does not support."""
    bucket = request.require(request.state.buckets.get(request["Bucket"]), "404 NoSuchBucket")
    origin = request.require(bucket.origin, "the bucket is not shared")
    request.check(is_offered(request["Key"] or (request["Prefix"] or "").rpartition("/")[0]), INVALID)
    request.check(is_read(request.step.name) or not origin.settings["is_read_only"], DENIED)
    has_acl = request.given(*access.GRANT_HEADERS) or access.CANNED.get(request["ACL"])
    request.check(not has_acl, "400 AccessControlListNotSupported")
    request.check(request["IfMatchSize"] is None, "501 NotImplemented")
    return origin


def _revalidates(request: Request, origin: Attachment) -> bool:
    return request["Extra"] == NO_CACHE or not origin.settings["ttl_s"]


def _current(versions: tuple[Version, ...]) -> tuple[Version, ...]:
    """Return the state in which the cache knows a key that has these versions."""
    return tuple(each for each in versions[:1] if not each.is_marker)


def _is_listed_as(request: Request, versions: tuple[Version, ...], etag: str | None) -> bool:
    """Return whether a list shows a state of a key with this ETag. None stands for a key that the list omits."""
    return bool(etag) and matches(versions[0].etag, etag, dict(request.state.learned)) if versions else not etag


def _by_s3(request: Request, view: State) -> Any:
    inner = request.inner(f"s3:{request.step.name}", **request.step.arguments)
    inner.state = view
    return inner.apply()


@contextmanager
def _outdating(state: State, url: str, writer: str = "") -> Iterator[None]:
    """Record the former states of the objects that change at the origin `url` within this context.

    The buckets that cache this origin may still serve those states. Only the bucket `writer` sees the changes at once.
    """
    before = dict(after := state.cloud[url].objects)
    yield
    for key in (key for key in before | after if before.get(key) is not after.get(key)):
        for name in (name for name, each in state.buckets.items() if each.origin and each.origin.url == url):
            earlier = (*state.outdated.get((name, key), ()), _current(before.get(key, ())))
            state.outdated[name, key] = () if name == writer else earlier
        state.expired.pop((writer, key), None)


def read_object(api: str, bucket: Bucket, key: str, version_id: str | Chosen | None = None) -> Step:
    """Return a GetObject of a key or one of its versions, with the customer's key if the object needs one."""
    needed = customer_key(version) if (version := bucket.find(key, version_id)) else None
    return read(f"{api}:GetObject", Bucket=bucket.name, Key=key, VersionId=version_id, SSECustomerKey=needed)


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of all objects at the shared origins, both directly and through each shared bucket.

    A bucket's lists come last, as they may replace cache entries.
    """
    for bucket in state.cloud.values():
        for key, (version, *_) in bucket.objects.items():
            yield read_object("cloud", bucket, key)
            if version.tags:
                yield read("cloud:GetObjectTagging", Bucket=bucket.name, Key=key)
    for bucket in (each for each in with_origins(state).buckets.values() if each.origin):
        for key in sorted({*bucket.objects, *(key for name, key in state.outdated if name == bucket.name)}):
            yield from with_range(read_object("shared", bucket, key), bucket.current(key))
            yield read("shared:HeadObject", **read_object("shared", bucket, key).parameters, ChecksumMode="ENABLED")
            for version in bucket.objects.get(key, ()) if bucket.versioning else ():
                yield from with_range(read_object("shared", bucket, key, version.id), version)
        yield read("shared:ListObjectsV2", Bucket=bucket.name, EncodingType="url")
        if bucket.versioning:
            yield read("shared:ListObjectVersions", Bucket=bucket.name, EncodingType="url")
        yield read("shared:ListMultipartUploads", Bucket=bucket.name, EncodingType="url")
