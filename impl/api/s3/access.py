"""S3 access control: every request passes `Access.admit` before its operation starts.

The row of each operation (`operations.py`) names the permission that it needs; some headers add others, which are here.
`impl/access/authorizer.py` decides who has them. If that depends on an object's ACL or tags, it is decided again at
each read (`Call.authorized`), so the head that is checked is the head that is used.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from impl.access.actions import action_on
from impl.access.arns import resource_of
from impl.access.authorizer import NEW_OBJECT, Authorizer, check_owner, require
from impl.access.condition_keys import FROM_UPLOAD, REQUESTED_TAG
from impl.api.s3 import policy_parameters, versions
from impl.api.s3.call import Call
from impl.api.s3.wire import acls, control, metadata, xml_requests
from impl.api.s3.wire.names import CopySource, copy_source
from impl.api.s3.wire.tags import OBJECT_TAGS_MAX, tags_of_header
from impl.model import Head
from impl.node.interface import ObjectNode
from impl.s3_errors import AccessDenied, InvalidRequest, NoSuchKey, NoSuchVersion, S3Error
from impl.services.buckets.service import Buckets
from impl.services.objects.uploads import UploadRegisters
from impl.services.rules.bucket import Bucket, object_path

Place = tuple[str, str, str]
"""Method, level (service, bucket, object, or control for S3 Control), and sub-resource ("" for none)."""

OF_EACH: Final = "each object"
"""For operations that check each object separately with `Call.may`, such as DeleteObjects."""
OF_ANY_KEY: Final = "any key"
"""For operations on no existing bucket: the keys of every account may use them, and users whose policies allow it."""

_READ: Final = "s3:GetObject"
_WRITE: Final = "s3:PutObject"
_TAG: Final = "s3:PutObjectTagging"
_FOR_HEADERS: Final = {
    "if-match": _READ,  # a refusal reveals the object's etag
    **dict.fromkeys(acls.HEADERS, "s3:PutObjectAcl"),
    "x-amz-tagging": _TAG,
}
"""What a write needs beside its own permission if it has these headers."""
_OWNER_EXPECTED: Final = "x-amz-expected-bucket-owner"
_SOURCE_OWNER_EXPECTED: Final = "x-amz-source-expected-bucket-owner"


class Deferred(msgspec.Struct, frozen=True):
    """A permission that depends on the ACL or the tags of an object; `version_id` is None for its current version."""

    authorizer: Authorizer[Bucket]
    action: str
    key: str
    version_id: str | None

    @property
    def path(self) -> str:
        """The path of the object's register."""
        return object_path(self.authorizer.bucket.name, self.key)

    def check(self, head: Head | None) -> None:
        """Raises AccessDenied unless this head allows it. Only a client that may list can learn that there is none."""
        version = None if self.version_id is None else versions.read(self.version_id)
        seen = head if head is None or version is None else head.at(version)
        if seen is not None and not (seen.deleted and self.version_id is None):
            self.authorizer.require(self.action, self.key, self.version_id, stored=metadata.for_access(seen.attributes))
            return
        try:
            self.authorizer.require_to_see_absence(self.key)
        except AccessDenied:  # refuse it exactly as if the object were there
            self.authorizer.require(self.action, self.key, self.version_id)


class Admitted(msgspec.Struct, frozen=True):
    """A request that is authorised, except for the permissions in `call.deferred`."""

    call: Call

    def masked(self, error: S3Error) -> S3Error:
        """The error to send instead: without the right to list, a missing object must look like a forbidden one."""
        call = self.call
        if isinstance(error, NoSuchKey | NoSuchVersion):
            try:
                if call.source is not None:
                    call.source.require_to_see_absence(copy_source(call.headers["x-amz-copy-source"]).key)
                if call.authorizer is not None and (call.source is None or "if-match" in call.headers):
                    call.authorizer.require_to_see_absence(call.target.key)
            except AccessDenied as refusal:
                return refusal
        return error


class Access:
    """Authorises requests. `everybody_may_all` is the configuration's `s3.anonymous`."""

    def __init__(self, node: ObjectNode, buckets: Buckets, everybody_may_all: bool) -> None:
        self._node = node
        self._buckets = buckets
        self._uploads = UploadRegisters(node)
        self._everybody_may_all = everybody_may_all

    async def admit(self, call: Call, action: str) -> Admitted:
        """The authorised request for an operation that needs `action`, with its bucket.

        Raises AccessDenied, NoSuchBucket, InvalidArgument for a bad source or ACL, and InvalidRequest if an anonymous
        read overrides response headers.
        """
        if action == OF_ANY_KEY:
            return await self._admit_to_account(call)
        if not self._may_all(call) and call.verified.identity.anonymous and _dresses_up(call):
            raise InvalidRequest("Request specific response headers cannot be used for anonymous GET requests.")
        source = call.headers.get("x-amz-copy-source") if action == _WRITE else None
        named = None if source is None else copy_source(source)
        authorizer = await self._authorizer(call, call.bucket, _OWNER_EXPECTED)
        call = msgspec.structs.replace(call, authorizer=authorizer)
        if action == OF_EACH:
            if not authorizer.could("s3:DeleteObject", "s3:DeleteObjectVersion"):
                raise authorizer.refusal(authorizer.decide("s3:DeleteObject", "*"))
            return Admitted(call)
        call = await self._with_all_parameters(call, authorizer, action)
        if action == _WRITE:
            return await self._admit_to_write(call, authorizer, named)
        deferred: tuple[Deferred, ...] = ()
        for needed, version in _needs(call, action):
            deferred += _admit(authorizer, needed, call.target.key, version)
        for each in () if action == _READ else deferred:  # other operations may act, or refuse, before they read
            each.check(await self._node.head(each.path))
        return Admitted(msgspec.structs.replace(call, deferred=deferred) if deferred else call)

    async def _admit_to_account(self, call: Call) -> Admitted:
        """CreateBucket; and ListBuckets, which shows each caller what it may see."""
        identity, may_all = call.verified.identity, self._may_all(call)
        if identity.anonymous and not may_all:
            raise AccessDenied()
        check_owner(_OWNER_EXPECTED, call.headers.get(_OWNER_EXPECTED), identity.owner)
        if call.target.bucket is not None and not may_all and not identity.principal.is_account:
            call = await _admit_to_create(call)
        return Admitted(msgspec.structs.replace(call, may_all=may_all))

    async def _with_all_parameters(self, call: Call, authorizer: Authorizer[Bucket], action: str) -> Call:
        """Give the authorizer the parameters that must be read or parsed first, if a policy tests them."""
        if action == _WRITE and "uploadId" in call.arguments:
            return await self._with_upload(call, authorizer) if authorizer.tests(FROM_UPLOAD) else call
        if action == _WRITE and authorizer.tests(REQUESTED_TAG):
            is_inherited = "x-amz-copy-source" in call.headers and metadata.takes_tags(call.headers)
            tags = tags_of_header("" if is_inherited else call.headers.get("x-amz-tagging", ""))
            authorizer.add_parameters(policy_parameters.of_object_tags(tags))
        elif action == _TAG and authorizer.tests(REQUESTED_TAG):
            call = await _with_document(call)
            tags = xml_requests.tagging(await call.document(), OBJECT_TAGS_MAX)
            authorizer.add_parameters(policy_parameters.of_object_tags(tags))
        elif action == "s3:TagResource" and authorizer.tests(("aws:requesttag/", "aws:tagkeys")):
            call = await _with_document(call)
            tags = xml_requests.tag_resource(await call.document())
            authorizer.add_parameters(policy_parameters.of_bucket_tags(tags))
        elif action == "s3:UntagResource" and authorizer.tests("aws:tagkeys"):
            authorizer.add_parameters({"aws:tagkeys": control.tag_keys(call.request.query)})
        return call

    async def _with_upload(self, call: Call, authorizer: Authorizer[Bucket]) -> Call:
        """Without an upload, the request can only get NoSuchUpload, or the response to the completion it repeats."""
        upload = await self._uploads.find(call.found, call.key, call.arguments["uploadId"])
        if upload is None:
            authorizer.waive(FROM_UPLOAD)
            return msgspec.structs.replace(call, is_upload_missing=True)
        authorizer.add_parameters(policy_parameters.of_upload(upload.attributes))
        return call

    async def _admit_to_write(self, call: Call, authorizer: Authorizer[Bucket], source: CopySource | None) -> Admitted:
        authorizer.require(_WRITE, call.key)
        if not _FOR_HEADERS.keys().isdisjoint(call.headers) or authorizer.bucket.documents.ownership:
            for also in (also for header, also in _FOR_HEADERS.items() if header in call.headers):
                authorizer.require(also, call.key, stored=None if also == _READ else NEW_OBJECT)
            acl = acls.of_new_object(call.headers, authorizer.bucket, call.verified.identity.owner)
            call = msgspec.structs.replace(call, acl=acl)
        if source is None:
            return Admitted(call)
        reader = await self._authorizer(call, source.bucket, _SOURCE_OWNER_EXPECTED)
        deferred = _admit(reader, action_on(_READ, source.version_id), source.key, source.version_id)
        return Admitted(msgspec.structs.replace(call, source=reader, deferred=deferred))

    async def _authorizer(self, call: Call, name: str, expected: str) -> Authorizer[Bucket]:
        """The authorizer for a bucket. Raises AccessDenied if the header `expected` names another owner."""
        bucket = await self._buckets.require(name)
        check_owner(expected, call.headers.get(expected), bucket.owner)
        return Authorizer(call.verified.identity, bucket, call.properties, may_all=self._may_all(call))

    def _may_all(self, call: Call) -> bool:
        return self._everybody_may_all or call.verified.identity.root


def _dresses_up(call: Call) -> bool:
    """Does an object request override response headers, as a link that anyone can make might do?"""
    return call.target.key is not None and any(name.startswith("response-") for name in call.arguments)


def _needs(call: Call, action: str) -> Sequence[tuple[str, str | None]]:
    """The permissions that a request needs in its own bucket, each with the version that it applies to."""
    version = call.arguments.get("versionId") if call.target.key is not None else None
    needs = [(action_on(action, version), version)]
    if action == "s3:GetObjectAttributes":
        needs.append((action_on(_READ, version), version))
    if action == "s3:DeleteObject" and call.headers.get("if-match", "*") != "*":
        needs.append((_READ, None))
    return needs


def _needs_to_create(call: Call) -> Iterator[str]:
    """The permissions for CreateBucket, whose headers can also configure the bucket."""
    yield "s3:CreateBucket"
    if any(call.headers.get(header, "private") != "private" for header in acls.HEADERS):
        yield "s3:PutBucketAcl"
    if acls.OWNERSHIP in call.headers:
        yield "s3:PutBucketOwnershipControls"
    if call.headers.get("x-amz-bucket-object-lock-enabled", "").lower() == "true":
        yield from ("s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning")


async def _admit_to_create(call: Call) -> Call:
    """CreateBucket, whose body has parameters too. Raises AccessDenied, MalformedXML."""
    call = await _with_document(call)
    wanted = xml_requests.create_bucket_configuration(await call.document(required=False))
    parameters = {**policy_parameters.of_bucket_tags(wanted.tags), "s3:locationconstraint": wanted.location or ()}
    for action in (*_needs_to_create(call), *(["s3:TagResource"] if wanted.tags else [])):
        require(call.verified.identity, action, resource_of(call.bucket), call.properties.with_parameters(parameters))
    return call


async def _with_document(call: Call) -> Call:
    """The call with its body read. It is not authorised yet, so only a small one is accepted."""
    return msgspec.structs.replace(call, read_ahead=await call.body().read_all(xml_requests.SMALL_BYTES_MAX))


def _admit(
    authorizer: Authorizer[Bucket], action: str, key: str | None, version_id: str | None
) -> tuple[Deferred, ...]:
    """Check a permission, or defer it if it depends on the object. Raises AccessDenied."""
    if authorizer.may(action, key, version_id):
        return ()
    if key is None or not authorizer.depends_on_object(action, key, version_id):
        raise authorizer.refusal(authorizer.decide(action, key, version_id))
    return (Deferred(authorizer, action, key, version_id),)
