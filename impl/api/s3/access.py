"""S3 access control: every request passes `admit` before its operation starts.

The row of each operation (`operations.py`) names the permission that it needs; some headers add others, which are here.
`impl/access/authorizer.py` decides who has them. If that depends on an object's ACL or tags, it is decided again at
each read (`S3Call.head`), so the head that is checked is the head that is used.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.access.authorizer import NEW_OBJECT, PAYER, Authorizer, check_owner, check_payer, require
from impl.access.condition_keys import FROM_UPLOAD, REQUESTED_TAG
from impl.access.names import action_on, resource_of
from impl.api.http.exchange import HeaderPairs
from impl.api.s3 import policy_parameters, versions
from impl.api.s3.call import S3Call
from impl.api.s3.wire import acls, control, metadata
from impl.api.s3.wire.error_responses import describe
from impl.api.s3.wire.metadata import BUCKET_TAGS_MAX, OBJECT_TAGS_MAX, check_tags, tags_of_header
from impl.api.s3.wire.names import CopySource, copy_source
from impl.api.s3.wire.requests import SMALL_BYTES_MAX, CreateBucketConfiguration, Tagging, TagResourceRequest
from impl.base.errors import AmberioError
from impl.base.request_scope import claim_share
from impl.base.s3_errors import (
    AccessDenied,
    InvalidArgument,
    InvalidBucketState,
    InvalidRequest,
    NoSuchKey,
    NoSuchVersion,
)
from impl.services.objects.versions import Found, Original, find_version
from impl.services.rules.bucket import Bucket, object_path
from impl.services.rules.replication import ORIGINAL_HEADER, STAMP_HEADER, Stamp

Selector = tuple[str, str, str]
"""The part of a request that selects its operation: (HTTP method, level, sub-resource or "").

The level is "service", "bucket", "object", or "control" for S3 Control. An example is ("GET", "bucket", "acl").
"""

OF_EACH: Final = "each object"
"""The placeholder action of operations that authorise each object separately, such as DeleteObjects."""
OF_ANY_KEY: Final = "any key"
"""The placeholder action of operations that concern no existing bucket: CreateBucket and ListBuckets.

The keys of every account may use these operations, and so may users whose policies allow it.
"""

_READ: Final = "s3:GetObject"
_WRITE: Final = "s3:PutObject"
_TAG: Final = "s3:PutObjectTagging"
_FOR_HEADERS: Final = {
    "if-match": _READ,  # a refusal reveals the object's etag
    **dict.fromkeys(acls.HEADERS, "s3:PutObjectAcl"),
    "x-amz-tagging": _TAG,
}
"""The additional permission that a write needs for each of these request headers."""
_OWNER_EXPECTED: Final = "x-amz-expected-bucket-owner"
_SOURCE_OWNER_EXPECTED: Final = "x-amz-source-expected-bucket-owner"
_FOR_REPLICAS: Final = {
    "PutObject": "s3:ReplicateObject",
    "CreateMultipartUpload": "s3:ReplicateObject",
    "UploadPart": "s3:ReplicateObject",
    "CompleteMultipartUpload": "s3:ReplicateObject",
    "AbortMultipartUpload": "s3:ReplicateObject",
    "PutObjectRetention": "s3:ReplicateObject",
    "PutObjectLegalHold": "s3:ReplicateObject",
    "PutObjectTagging": "s3:ReplicateTags",
    "DeleteObject": "s3:ReplicateDelete",
}
"""The additional permission that each operation needs if it claims to replicate another cluster's change.

Without this requirement, any writer could evade replication.
"""


class Deferred(msgspec.Struct, frozen=True):
    """A permission check that is postponed until an object is read, because it depends on its ACL or tags.

    `version_id` is None for the object's current version.
    """

    authorizer: Authorizer[Bucket]
    action: str
    key: str
    version_id: str | None

    @property
    def path(self) -> str:
        """The path of the object's register."""
        return object_path(self.authorizer.bucket.name, self.key)

    @property
    def version(self) -> str | None:
        """The validated version id, or None for the current version. A malformed id raises InvalidArgument."""
        return None if self.version_id is None else versions.read(self.version_id)

    def check(self, found: Found) -> None:
        """Raise AccessDenied unless the action is allowed, given the ACL and tags of the object that was read.

        If the object is missing, only a client that may list its key is allowed to learn so.
        """
        seen = found.head if self.version is None else found.version
        if seen is not None and not (seen.deleted and self.version_id is None):
            self.authorizer.require(self.action, self.key, self.version_id, stored=metadata.for_access(seen.attributes))
            return
        try:
            self.authorizer.require_to_see_absence(self.key)
        except AccessDenied:  # refuse it exactly as if the object were there
            self.authorizer.require(self.action, self.key, self.version_id)


async def admit(call: S3Call, action: str) -> S3Call:
    """Authorise a call for the policy action `action`, and return the call with its bucket and authorizer set.

    Permissions that depend on an object's ACL or tags are put into `deferred`, and `S3Call.find` checks them at each
    read. `action` may also be OF_EACH or OF_ANY_KEY; the latter sets no bucket.

    Raises:
        AccessDenied: The caller lacks a permission.
        NoSuchBucket: The bucket, or that of a copy's source, does not exist.
        InvalidArgument: The copy source or the ACL is malformed.
        InvalidRequest: An anonymous read overrides response headers.
        Overloaded: The account or the origin has used up its share of the concurrent requests.
    """
    call = await _authorize(call, action)
    claim_share(_origin_id(call))  # A deferred check may already wait for the origin.
    deferred = () if call.source else call.deferred  # A copy checks its source when it reads it.
    for each in () if action == _READ else deferred:  # other operations may act, or refuse, before they read
        each.check(await find_version(call.node, each.path, each.version))
    return call


def _origin_id(call: S3Call) -> str:
    """Return the id of the origin that a request may wait for first, which for a copy is that of its source."""
    if call.source is not None:
        key = copy_source(call.headers["x-amz-copy-source"]).key
        if origin_id := call.buckets.origin_id_of(call.source.bucket, key):
            return origin_id
    return call.buckets.origin_id_of(call.found, call.target.key) if call.authorizer else ""


async def _authorize(call: S3Call, action: str) -> S3Call:
    """Check the permissions that depend on no object, and return the call with the others as `deferred`."""
    if action == OF_ANY_KEY:
        return await _admit_to_account(call)
    if call.verified.identity.anonymous and not _may_all(call) and _overrides_headers(call):
        raise InvalidRequest("Request specific response headers cannot be used for anonymous GET requests.")
    source = call.headers.get("x-amz-copy-source") if action == _WRITE else None
    named = None if source is None else copy_source(source)
    authorizer = await _authorizer(call, call.bucket, _OWNER_EXPECTED)
    call = msgspec.structs.replace(call, authorizer=authorizer)
    if action == OF_EACH:
        if not authorizer.could("s3:DeleteObject", "s3:DeleteObjectVersion"):
            raise authorizer.refusal(authorizer.decide("s3:DeleteObject", "*"))
        return call
    if action == "s3:ListBucket" and call.request.method == "HEAD":  # HeadBucket shows no keys
        authorizer.ignore_restrictions()
    call = await _with_all_parameters(call, authorizer, action)
    if action == _WRITE:
        return await _admit_to_write(call, authorizer, named)
    deferred: tuple[Deferred, ...] = ()
    for needed, version in _needs(call, action):
        deferred += _check_or_defer(authorizer, needed, call.target.key, version)
    return msgspec.structs.replace(call, deferred=deferred) if deferred else call


async def _admit_to_account(call: S3Call) -> S3Call:
    """Authorise CreateBucket or ListBuckets, and return the call. ListBuckets filters its own result."""
    identity, may_all = call.verified.identity, _may_all(call)
    if identity.anonymous and not may_all:
        raise AccessDenied()
    check_owner(_OWNER_EXPECTED, call.headers.get(_OWNER_EXPECTED), identity.owner)
    if call.target.bucket is not None and not may_all and not identity.principal.is_account:
        call = await _admit_to_create(call)
    return msgspec.structs.replace(call, may_all=may_all)


async def _with_all_parameters(call: S3Call, authorizer: Authorizer[Bucket], action: str) -> S3Call:
    """Give the authorizer the parameters that must be read or parsed first, if a policy tests them."""
    if action == _WRITE and "uploadId" in call.arguments:
        return await _with_upload(call, authorizer) if authorizer.tests(FROM_UPLOAD) else call
    if action == _WRITE and authorizer.tests(REQUESTED_TAG):
        is_inherited = "x-amz-copy-source" in call.headers and metadata.takes_tags(call.headers)
        tags = tags_of_header("" if is_inherited else call.headers.get("x-amz-tagging", ""))
        authorizer.add_parameters(policy_parameters.of_object_tags(tags))
    elif action == _TAG and authorizer.tests(REQUESTED_TAG):
        call = await _with_document(call)
        tags = check_tags((await call.read(Tagging)).tags, OBJECT_TAGS_MAX)
        authorizer.add_parameters(policy_parameters.of_object_tags(tags))
    elif action == "s3:TagResource" and authorizer.tests(("aws:requesttag/", "aws:tagkeys")):
        call = await _with_document(call)
        tags = check_tags((await call.read(TagResourceRequest)).tags, BUCKET_TAGS_MAX)
        authorizer.add_parameters(policy_parameters.of_bucket_tags(tags))
    elif action == "s3:UntagResource" and authorizer.tests("aws:tagkeys"):
        authorizer.add_parameters({"aws:tagkeys": control.tag_keys(call.request.query)})
    return call


async def _with_upload(call: S3Call, authorizer: Authorizer[Bucket]) -> S3Call:
    """Give the authorizer the condition keys that were stored with the call's multipart upload.

    If there is no such upload, conditions on those keys are waived, and the returned call has `is_upload_missing` set.
    The request can then only get NoSuchUpload, or the response to a completion that it repeats. An upload to a shared
    bucket is kept at the origin, so these keys are checked only when it is created.
    """
    upload = await call.buckets.uploads.find(call.found, call.key, call.arguments["uploadId"])
    if upload is None:
        authorizer.waive(FROM_UPLOAD)
        return msgspec.structs.replace(call, is_upload_missing=True)
    authorizer.add_parameters(policy_parameters.of_upload(upload.attributes))
    return call


async def _admit_to_write(call: S3Call, authorizer: Authorizer[Bucket], source: CopySource | None) -> S3Call:
    authorizer.require(_WRITE, call.key)
    if not _FOR_HEADERS.keys().isdisjoint(call.headers) or authorizer.bucket.documents.ownership:
        for also in (also for header, also in _FOR_HEADERS.items() if header in call.headers):
            authorizer.require(also, call.key, stored=None if also == _READ else NEW_OBJECT)
        acl = acls.of_new_object(call.headers, authorizer.bucket, call.verified.identity.owner)
        call = msgspec.structs.replace(call, acl=acl)
    if source is None:
        return call
    reader = await _authorizer(call, source.bucket, _SOURCE_OWNER_EXPECTED)
    deferred = _check_or_defer(reader, action_on(_READ, source.version_id), source.key, source.version_id)
    return msgspec.structs.replace(call, source=reader, deferred=deferred)


async def _authorizer(call: S3Call, name: str, expected: str) -> Authorizer[Bucket]:
    """Return the authorizer for a bucket. Raise AccessDenied if the header named `expected` has another owner."""
    buckets, may_all = call.buckets, _may_all(call)
    may_adopt = may_all and buckets.node.is_importing()  # nobody else could use an imported bucket
    bucket = await (buckets.require_or_adopt(name) if may_adopt else buckets.require(name))
    check_owner(expected, call.headers.get(expected), bucket.owner)
    return Authorizer(call.verified.identity, bucket, call.properties, may_all)


def _may_all(call: S3Call) -> bool:
    return call.backend.settings.anonymous or call.verified.identity.root


def masked(call: S3Call, error: AmberioError) -> AmberioError:
    """Return the error to send to the client, which is `error` unless that would reveal a missing object.

    NoSuchKey and NoSuchVersion become AccessDenied for a client that may not list the key. A conditional copy can miss
    either of its two keys. Both are checked unless the error names one of them.
    """
    if describe(error).code not in (NoSuchKey.code, NoSuchVersion.code):
        return error
    candidates: list[tuple[Authorizer[Bucket], str | None]] = []
    if call.source is not None:
        candidates.append((call.source, copy_source(call.headers["x-amz-copy-source"]).key))
    if call.authorizer is not None and (call.source is None or "if-match" in call.headers):
        candidates.append((call.authorizer, call.target.key))
    missing = dict(error.details).get("Key") if isinstance(error, NoSuchKey) else None
    try:
        for authorizer, key in [each for each in candidates if each[1] == missing] or candidates:
            authorizer.require_to_see_absence(key)
    except AccessDenied as refusal:
        return refusal
    return error


def charged(call: S3Call) -> HeaderPairs:
    """Enforce Requester Pays in a call's bucket and copy source, and return the headers that confirm any charge.

    Raises:
        AccessDenied: The requester must pay, but is anonymous or has not sent x-amz-request-payer.
    """
    for each in (call.authorizer, call.source):
        if each is None or not each.bucket.documents.requester_pays:
            continue
        if check_payer(call.verified.identity, each.bucket.owner, call.headers.get(PAYER)):
            return (("x-amz-request-charged", "requester"),)
    return ()


def stamped(call: S3Call, operation: str) -> S3Call:
    """Authorise a change that another cluster replicates, and return the call with `stamp` and `original` set.

    Both values come from the request's replication headers. `operation` is an S3 name, such as "PutObject".

    Raises:
        AccessDenied: The caller lacks the permission to replicate.
        InvalidArgument: A replication header is malformed.
        InvalidRequest: The operation cannot be replicated, has a condition, or is presigned.
        InvalidBucketState: The bucket's versioning is not enabled.
    """
    removes = operation == "DeleteObject" and "versionId" in call.arguments
    if operation not in _FOR_REPLICAS or removes or any(name.startswith(("if-", "x-amz-if-")) for name in call.headers):
        raise InvalidRequest(f"{STAMP_HEADER} is for unconditional changes that add or amend a version.")
    if "X-Amz-Signature" in call.arguments or "Signature" in call.arguments:  # its holder could have added the header
        raise InvalidRequest(f"{STAMP_HEADER} cannot be used with a presigned URL.")
    call.require(_FOR_REPLICAS[operation], call.key)
    if (stamp := Stamp.of(call.headers.get(STAMP_HEADER, ""))) is None:
        raise InvalidArgument(f"{STAMP_HEADER} must be SOURCE:POSITION:VERSION", ArgumentName=STAMP_HEADER)
    if (original := Original.of(call.headers.get(ORIGINAL_HEADER, ""))) is None and ORIGINAL_HEADER in call.headers:
        raise InvalidArgument(f"{ORIGINAL_HEADER} must be NUMBER.TOKEN MILLISECONDS", ArgumentName=ORIGINAL_HEADER)
    if not call.found.is_versioned:
        raise InvalidBucketState("Versioning must be Enabled on the destination of replication.")
    return replace(call, stamp=stamp, original=original)


def _overrides_headers(call: S3Call) -> bool:
    """Return whether an object request has `response-*` arguments, which anyone could put into a link."""
    return call.target.key is not None and any(name.startswith("response-") for name in call.arguments)


def _needs(call: S3Call, action: str) -> Sequence[tuple[str, str | None]]:
    """Return the permissions that a request needs in its own bucket, as pairs of (action, version id or None)."""
    version = call.arguments.get("versionId") if call.target.key is not None else None
    needs = [(action_on(action, version), version)]
    if action == "s3:GetObjectAttributes":
        needs.append((action_on(_READ, version), version))
    if action == "s3:DeleteObject" and call.headers.get("if-match", "*") != "*":
        needs.append((_READ, None))
    return needs


def _needs_to_create(call: S3Call) -> Iterator[str]:
    """Yield the actions that CreateBucket needs, including those for the settings in its headers."""
    yield "s3:CreateBucket"
    if any(call.headers.get(header, "private") != "private" for header in acls.HEADERS):
        yield "s3:PutBucketAcl"
    if acls.OWNERSHIP in call.headers:
        yield "s3:PutBucketOwnershipControls"
    if call.headers.get("x-amz-bucket-object-lock-enabled", "").lower() == "true":
        yield from ("s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning")


async def _admit_to_create(call: S3Call) -> S3Call:
    """Authorise CreateBucket, and return the call with its body read, because policies can test the body too.

    Raises AccessDenied if a permission is missing, and MalformedXML for an invalid body.
    """
    call = await _with_document(call)
    wanted = await call.read(CreateBucketConfiguration, CreateBucketConfiguration())
    parameters = {
        **policy_parameters.of_bucket_tags(wanted.tags),
        "s3:locationconstraint": wanted.location_constraint or (),
    }
    for action in (*_needs_to_create(call), *(["s3:TagResource"] if wanted.tags else [])):
        require(call.verified.identity, action, resource_of(call.bucket), call.properties.with_parameters(parameters))
    return call


async def _with_document(call: S3Call) -> S3Call:
    """Return the call with its body in `read_ahead`. Only a small body is accepted before authorisation."""
    return msgspec.structs.replace(call, read_ahead=await call.body().read_all(SMALL_BYTES_MAX))


def _check_or_defer(
    authorizer: Authorizer[Bucket], action: str, key: str | None, version_id: str | None
) -> tuple[Deferred, ...]:
    """Check a permission, and return () if it is granted, or one `Deferred` if it depends on the object.

    Otherwise raise AccessDenied. In a shared bucket, a permission that depends on the object is denied too: objects
    have no ACLs there, and tags cannot be read atomically with the bytes.
    """
    if authorizer.may(action, key, version_id):
        return ()
    if key is None or authorizer.bucket.is_shared or not authorizer.depends_on_object(action, key, version_id):
        raise authorizer.refusal(authorizer.decide(action, key, version_id))
    return (Deferred(authorizer, action, key, version_id),)
