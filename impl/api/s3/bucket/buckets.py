"""The operations that create, delete and list buckets."""

import re
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from impl.access.authorizer import decide, not_authorized
from impl.access.names import S3_ARN, account_id
from impl.api.http.exchange import Response
from impl.api.s3 import listing
from impl.api.s3.call import S3Call, owner_of, xml_response
from impl.api.s3.wire import acls, xml
from impl.api.s3.wire.metadata import BUCKET_TAGS_MAX, check_tags
from impl.api.s3.wire.requests import CreateBucketConfiguration
from impl.api.s3.wire.responses import BucketEntry, ListAllMyBucketsResult
from impl.api.s3.wire.text import xml_text
from impl.base.s3_errors import (
    BucketAlreadyExists,
    BucketAlreadyOwnedByYou,
    IllegalLocationConstraintException,
    InvalidArgument,
    InvalidBucketName,
)
from impl.protocol.operations import Condition
from impl.services.buckets.service import write_bucket
from impl.services.rules.bucket import NEW_DOCUMENTS, Bucket
from impl.services.rules.object_lock import ObjectLockConfiguration

_NAMESPACE: Final = "x-amz-bucket-namespace"
_OF_AN_ACCOUNT: Final = re.compile("-[0-9]{12}-.+-an$")
_ABSENT: Final = Condition("absent")


async def create(call: S3Call) -> Response:
    """Serve CreateBucket, which creates a bucket that the caller's account owns, and that blocks public access.

    If native API objects already exist under the name, only a root key can create the bucket, which adopts them.

    Raises:
        BucketAlreadyExists: Another account has a bucket of this name.
        BucketAlreadyOwnedByYou: The caller has the bucket. As in S3, the request succeeds instead in us-east-1,
            provided that the bucket has all requested settings.
        IllegalLocationConstraintException: The requested region is not the cluster's.
    """
    name = call.bucket
    _check_namespace(call)
    if await call.node.awaits_import(f"{name}/"):  # or the caller would get objects that are yet to be imported
        await call.buckets.adopt(name)
    configuration = await call.read(CreateBucketConfiguration, CreateBucketConfiguration())
    region = configuration.location_constraint
    if region not in (None, call.buckets.region):
        raise IllegalLocationConstraintException(
            f"The {region[:64]} location constraint is incompatible for the region specific endpoint this request "
            f"was sent to; this cluster is {call.buckets.region}."
        )
    owner = call.verified.identity.owner
    now_ms = call.buckets.clock.now_ms()
    creation_id = f"{now_ms:x}-{call.request.request_id}"
    tags = check_tags(configuration.tags, BUCKET_TAGS_MAX)
    documents = msgspec.structs.replace(NEW_DOCUMENTS, tags=tags, object_lock=_object_lock(call))
    bucket = Bucket(name, now_ms, owner, call.buckets.region, documents=documents, creation_id=creation_id)
    bucket = acls.of_new_bucket(call.headers, bucket)
    if documents.object_lock is not None:
        bucket = msgspec.structs.replace(bucket, versioning="Enabled")
    write = partial(write_bucket, call.node, bucket, creation_id, call.write_id(region, bucket.acl, bucket.documents))
    written = await (write(_ABSENT) if call.may_all else call.buckets.guard.create_empty(name, write))
    if written.outcome == "refused":
        await _check_existing(call, bucket, has_acl=not call.headers.keys().isdisjoint(acls.HEADERS))
    call.request.written = written
    return Response(200, (("Location", f"/{name}"),))


def _check_namespace(call: S3Call) -> None:
    """Raise InvalidBucketName if a new bucket's name violates S3's account regional namespace.

    Names that end in `-ACCOUNT-REGION-an` are reserved for that account.
    """
    namespace = call.headers.get(_NAMESPACE, "global")
    if namespace not in ("global", "account-regional"):
        raise InvalidArgument(f"{_NAMESPACE} must be global or account-regional", ArgumentName=_NAMESPACE)
    suffix = f"-{account_id(call.verified.identity.owner)}-{call.buckets.region}-an"
    if (namespace != "global" or _OF_AN_ACCOUNT.search(call.bucket)) and not call.bucket.endswith(suffix):
        raise InvalidBucketName(f"Names in this account's namespace end in {suffix}.", BucketName=call.bucket)


async def _check_existing(call: S3Call, wanted: Bucket, has_acl: bool) -> None:
    """Raise BucketAlreadyExists or BucketAlreadyOwnedByYou for an attempt to create a bucket that exists.

    In us-east-1, S3 answers 200 for the caller's own bucket, and tools rely on it. This function therefore returns
    normally in that case, unless the request asks for a setting that the bucket does not have.
    """
    there = await call.buckets.require(wanted.name)
    if there.owner != wanted.owner:
        raise BucketAlreadyExists(BucketName=wanted.name)
    has_all = (not has_acl or there.acl == wanted.acl) and wanted.documents.tags in ((), there.documents.tags)
    has_all &= wanted.documents.object_lock is None or there.documents.object_lock is not None
    has_all &= wanted.documents.ownership in ("", there.documents.ownership)
    if call.buckets.region != "us-east-1" or not has_all:
        raise BucketAlreadyOwnedByYou(BucketName=wanted.name)


async def delete(call: S3Call) -> Response:
    """Serve DeleteBucket, which fails unless the bucket is empty."""
    await call.buckets.delete(call.found, call.request.request_id)
    return Response(204)


async def head(call: S3Call) -> Response:
    """Serve HeadBucket, which confirms that the bucket is accessible and reports its region."""
    bucket = call.found
    return Response(200, (("x-amz-bucket-region", bucket.region), ("Content-Type", "application/xml")))


async def list_all(call: S3Call) -> Response:
    """Serve ListBuckets, with all buckets that the caller may see, or a page of them if `max-buckets` is given.

    Root keys see every bucket. Other callers see at most the buckets of their own account.
    """
    arguments = call.arguments
    prefix = arguments.get("prefix", "")
    after = listing.decode_token(given).marker if (given := arguments.get("continuation-token")) else None
    most = None
    if "max-buckets" in arguments:
        most = listing.max_entries("max-buckets", arguments["max-buckets"])
        if not most:
            raise InvalidArgument("max-buckets must be between 1 and 10000", ArgumentName="max-buckets")
    identity = call.verified.identity
    buckets, more = await call.buckets.listed(prefix, after, most, _shown_to(call))
    if arguments.get("bucket-region", call.buckets.region) != call.buckets.region:
        buckets, more = (), False
    token = listing.encode_token(buckets[-1].name) if more else None
    entries = [BucketEntry(bucket.name, bucket.created_ms, bucket.region) for bucket in buckets]
    return xml_response(ListAllMyBucketsResult(owner_of(identity.owner), entries, prefix or None, token))


def _shown_to(call: S3Call) -> Callable[[Bucket], bool]:
    """Return a predicate that selects the buckets which ListBuckets shows to the caller.

    A caller without s3:ListAllMyBuckets sees those buckets of its account that its own policies let it list. An
    explicit denial of that action raises AccessDenied.
    """
    identity = call.verified.identity
    properties = msgspec.structs.replace(call.properties, parameters={})  # its prefix is not one of keys
    if call.may_all:
        return lambda bucket: True
    verdict = decide(identity, "s3:ListAllMyBuckets", f"{S3_ARN}*", properties)
    if verdict.outcome == "explicitDeny":
        raise not_authorized(identity.principal, identity.owner, verdict)
    return lambda bucket: (
        bucket.owner == identity.owner
        and bool(verdict or decide(identity, "s3:ListBucket", S3_ARN + bucket.name, properties))
    )


async def get_location(call: S3Call) -> Response:
    """Serve GetBucketLocation. As in S3, the region us-east-1 is reported as an empty location."""
    region = call.found.region
    return xml_response(xml.document_of("LocationConstraint", "" if region == "us-east-1" else xml_text(region)))


def _object_lock(call: S3Call) -> ObjectLockConfiguration | None:
    name = "x-amz-bucket-object-lock-enabled"
    asked = call.headers.get(name, "false").lower()
    if asked not in ("true", "false"):
        raise InvalidArgument(f"{name} is {asked[:80]!r}; use true or false", ArgumentName=name)
    return ObjectLockConfiguration("Enabled") if asked == "true" else None
