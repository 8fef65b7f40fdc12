"""The configuration of a bucket: versioning, CORS rules, tags, default encryption, payer and acceleration.

All of it is in the bucket's register. A change reads the bucket and writes it back conditionally, so concurrent changes
never undo each other.
"""

from collections.abc import Callable
from functools import partial

import msgspec

from impl.access.authorizer import check_owner
from impl.access.names import account_id
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3.call import Handle, S3Call, xml_response
from impl.api.s3.cors import check_rules
from impl.api.s3.wire import control
from impl.api.s3.wire.metadata import BUCKET_TAGS_MAX, check_tags
from impl.api.s3.wire.requests import (
    AccelerateConfiguration,
    CORSConfiguration,
    RequestPaymentConfiguration,
    ServerSideEncryptionConfiguration,
    Tagging,
    TagResourceRequest,
    VersioningConfiguration,
)
from impl.api.s3.wire.responses import ListTagsForResourceResult
from impl.base.s3_errors import (
    IllegalVersioningConfigurationException,
    NoSuchCORSConfiguration,
    NoSuchTagSet,
    NotImplementedByS3,
    S3Error,
    ServerSideEncryptionConfigurationNotFound,
)
from impl.services.rules.bucket import NO_DOCUMENTS, Bucket, Documents, Tag


def shown(
    select: Callable[[Documents], msgspec.Struct | None], missing: type[S3Error], headers: HeaderPairs = ()
) -> Handle:
    """The handler that returns one of a bucket's documents as it is stored."""

    async def get(call: S3Call) -> Response:
        if (document := select(call.found.documents)) is None:
            raise missing(BucketName=call.bucket)
        return xml_response(document, headers)

    return get


def cleared(*fields: str) -> Handle:
    """The handler that resets these fields of a bucket's `Documents`."""
    return partial(put_documents, status=204, **{name: getattr(NO_DOCUMENTS, name) for name in fields})


async def put_documents(call: S3Call, status: int, **given: object) -> Response:
    """Replace these fields of the bucket's `Documents`, and respond with this status."""
    return await changed(call, given, lambda bucket: bucket.with_documents(**given), status)


async def changed(call: S3Call, wanted: object, edit: Callable[[Bucket], Bucket], status: int = 200) -> Response:
    """Change the bucket; a retry is recognised by `wanted`. Raises the errors of `Buckets.change`."""
    etag = f"{call.buckets.clock.now_ms():x}-{call.request.request_id}"
    await call.buckets.change(call.found, edit, etag, call.write_id(wanted))
    return Response(status)


async def get_versioning(call: S3Call) -> Response:
    """GetBucketVersioning."""
    return xml_response(VersioningConfiguration(call.found.versioning or None))


async def put_versioning(call: S3Call) -> Response:
    """PutBucketVersioning."""
    if (status := (await call.read(VersioningConfiguration)).status) is None:
        raise IllegalVersioningConfigurationException()
    return await changed(call, status, lambda bucket: msgspec.structs.replace(bucket, versioning=status))


async def get_cors(call: S3Call) -> Response:
    """GetBucketCors."""
    if not call.found.documents.cors:
        raise NoSuchCORSConfiguration(BucketName=call.bucket)
    return xml_response(CORSConfiguration(call.found.documents.cors))


async def put_cors(call: S3Call) -> Response:
    """PutBucketCors."""
    rules = (await call.read(CORSConfiguration)).rules
    check_rules(rules)
    return await put_documents(call, 200, cors=rules)


async def get_tagging(call: S3Call) -> Response:
    """GetBucketTagging."""
    if not call.found.documents.tags:
        raise NoSuchTagSet(BucketName=call.bucket)
    return xml_response(Tagging(call.found.documents.tags))


async def put_tagging(call: S3Call) -> Response:
    """PutBucketTagging."""
    tags = check_tags((await call.read(Tagging)).tags, BUCKET_TAGS_MAX)
    return await put_documents(call, 204, tags=tags)


async def get_resource_tags(call: S3Call) -> Response:
    """ListTagsForResource."""
    _check_account(call)
    return xml_response(ListTagsForResourceResult(call.found.documents.tags))


async def tag_resource(call: S3Call) -> Response:
    """TagResource: adds or replaces some tags, and keeps the others."""
    added = check_tags((await call.read(TagResourceRequest)).tags, BUCKET_TAGS_MAX)
    return await _change_tags(call, tuple(tag.key for tag in added), added)


async def untag_resource(call: S3Call) -> Response:
    """UntagResource."""
    return await _change_tags(call, control.tag_keys(call.request.query), ())


async def _change_tags(call: S3Call, removed: tuple[str, ...], added: tuple[Tag, ...]) -> Response:
    def edit(bucket: Bucket) -> Bucket:
        kept = (tag for tag in bucket.documents.tags if tag.key not in removed)
        return bucket.with_documents(tags=check_tags((*kept, *added), BUCKET_TAGS_MAX))

    _check_account(call)
    return await changed(call, (removed, added), edit, 204)


async def get_encryption(call: S3Call) -> Response:
    """GetBucketEncryption. Unlike at AWS, a new bucket has no default."""
    if (rule := call.found.documents.encryption) is None:
        raise ServerSideEncryptionConfigurationNotFound(BucketName=call.bucket)
    return xml_response(ServerSideEncryptionConfiguration.of(rule))


async def put_encryption(call: S3Call) -> Response:
    """PutBucketEncryption. It applies to objects and uploads that begin after it."""
    return await put_documents(call, 200, encryption=(await call.read(ServerSideEncryptionConfiguration)).as_rule())


async def get_payer(call: S3Call) -> Response:
    """GetBucketRequestPayment."""
    payment = RequestPaymentConfiguration("Requester" if call.found.documents.requester_pays else "BucketOwner")
    return xml_response(payment)


async def put_payer(call: S3Call) -> Response:
    """PutBucketRequestPayment."""
    payment = await call.read(RequestPaymentConfiguration)
    return await put_documents(call, 200, requester_pays=payment.payer == "Requester")


async def get_acceleration(call: S3Call) -> Response:
    """GetBucketAccelerateConfiguration."""
    is_suspended = call.found.documents.is_acceleration_suspended
    return xml_response(AccelerateConfiguration("Suspended" if is_suspended else None))


async def put_acceleration(call: S3Call) -> Response:
    """PutBucketAccelerateConfiguration, to switch it off."""
    status = (await call.read(AccelerateConfiguration)).status
    if status == "Enabled":
        raise NotImplementedByS3("There is no transfer acceleration here; its Status can only be Suspended.")
    return await put_documents(call, 200, is_acceleration_suspended=status is not None)


def _check_account(call: S3Call) -> None:
    """A request to S3 Control names the bucket's account or, as Terraform's always do, the caller's."""
    if (named := call.headers[control.ACCOUNT_ID]) != account_id(call.verified.identity.owner):
        check_owner(control.ACCOUNT_ID, named, call.found.owner)
