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
    """Return a handler that responds with one of a bucket's configuration documents as XML.

    `select` picks the document. If it returns None, the handler raises `missing`.
    """

    async def get(call: S3Call) -> Response:
        if (document := select(call.found.documents)) is None:
            raise missing(BucketName=call.bucket)
        return xml_response(document, headers)

    return get


def cleared(*fields: str) -> Handle:
    """Return a handler that resets the named fields of a bucket's `Documents`, and responds with status 204."""
    return partial(put_documents, status=204, **{name: getattr(NO_DOCUMENTS, name) for name in fields})


async def put_documents(call: S3Call, status: int, **given: object) -> Response:
    """Store the given fields in the bucket's `Documents` (its configuration), and return an empty response."""
    return await changed(call, given, lambda bucket: bucket.with_documents(**given), status)


async def changed(call: S3Call, wanted: object, edit: Callable[[Bucket], Bucket], status: int = 200) -> Response:
    """Atomically apply `edit` to the call's bucket, and return an empty response with the given status.

    `wanted` describes the requested change. It goes into the write id, by which a client's retry is recognised. The
    errors of `edit` and of `Buckets.change` are passed on.
    """
    etag = f"{call.buckets.clock.now_ms():x}-{call.request.request_id}"
    await call.buckets.change(call.found, edit, etag, call.write_id(wanted))
    return Response(status)


async def get_versioning(call: S3Call) -> Response:
    """Serve GetBucketVersioning. The response has no status if versioning was never configured."""
    return xml_response(VersioningConfiguration(call.found.versioning or None))


async def put_versioning(call: S3Call) -> Response:
    """Serve PutBucketVersioning, which enables or suspends versioning. A document without a status is refused."""
    if (status := (await call.read(VersioningConfiguration)).status) is None:
        raise IllegalVersioningConfigurationException()
    return await changed(call, status, lambda bucket: msgspec.structs.replace(bucket, versioning=status))


async def get_cors(call: S3Call) -> Response:
    """Serve GetBucketCors. Raise NoSuchCORSConfiguration if the bucket has no CORS rules."""
    if not call.found.documents.cors:
        raise NoSuchCORSConfiguration(BucketName=call.bucket)
    return xml_response(CORSConfiguration(call.found.documents.cors))


async def put_cors(call: S3Call) -> Response:
    """Serve PutBucketCors, which validates the given CORS rules and replaces those of the bucket."""
    rules = (await call.read(CORSConfiguration)).rules
    check_rules(rules)
    return await put_documents(call, 200, cors=rules)


async def get_tagging(call: S3Call) -> Response:
    """Serve GetBucketTagging. Raise NoSuchTagSet if the bucket has no tags."""
    if not call.found.documents.tags:
        raise NoSuchTagSet(BucketName=call.bucket)
    return xml_response(Tagging(call.found.documents.tags))


async def put_tagging(call: S3Call) -> Response:
    """Serve PutBucketTagging, which replaces all tags of the bucket."""
    tags = check_tags((await call.read(Tagging)).tags, BUCKET_TAGS_MAX)
    return await put_documents(call, 204, tags=tags)


async def get_resource_tags(call: S3Call) -> Response:
    """Serve S3 Control's ListTagsForResource, which returns the bucket's tags even if there are none."""
    _check_account(call)
    return xml_response(ListTagsForResourceResult(call.found.documents.tags))


async def tag_resource(call: S3Call) -> Response:
    """Serve S3 Control's TagResource, which adds or replaces some tags of the bucket and keeps the others."""
    added = check_tags((await call.read(TagResourceRequest)).tags, BUCKET_TAGS_MAX)
    return await _change_tags(call, tuple(tag.key for tag in added), added)


async def untag_resource(call: S3Call) -> Response:
    """Serve S3 Control's UntagResource, which removes the bucket's tags that `tagKeys` names in the query."""
    return await _change_tags(call, control.tag_keys(call.request.query), ())


async def _change_tags(call: S3Call, removed: tuple[str, ...], added: tuple[Tag, ...]) -> Response:
    def edit(bucket: Bucket) -> Bucket:
        kept = (tag for tag in bucket.documents.tags if tag.key not in removed)
        return bucket.with_documents(tags=check_tags((*kept, *added), BUCKET_TAGS_MAX))

    _check_account(call)
    return await changed(call, (removed, added), edit, 204)


async def get_encryption(call: S3Call) -> Response:
    """Serve GetBucketEncryption, which returns the bucket's default encryption.

    Raises:
        ServerSideEncryptionConfigurationNotFound: None is configured. Unlike at AWS, a new bucket has no default.
    """
    if (rule := call.found.documents.encryption) is None:
        raise ServerSideEncryptionConfigurationNotFound(BucketName=call.bucket)
    return xml_response(ServerSideEncryptionConfiguration.of(rule))


async def put_encryption(call: S3Call) -> Response:
    """Serve PutBucketEncryption. The new default applies only to writes and uploads that begin afterwards."""
    return await put_documents(call, 200, encryption=(await call.read(ServerSideEncryptionConfiguration)).as_rule())


async def get_payer(call: S3Call) -> Response:
    """Serve GetBucketRequestPayment, which reports whether the requester or the bucket's owner pays."""
    payment = RequestPaymentConfiguration("Requester" if call.found.documents.requester_pays else "BucketOwner")
    return xml_response(payment)


async def put_payer(call: S3Call) -> Response:
    """Serve PutBucketRequestPayment, which switches the bucket's Requester Pays setting on or off."""
    payment = await call.read(RequestPaymentConfiguration)
    return await put_documents(call, 200, requester_pays=payment.payer == "Requester")


async def get_acceleration(call: S3Call) -> Response:
    """Serve GetBucketAccelerateConfiguration. The status is either Suspended or absent."""
    is_suspended = call.found.documents.is_acceleration_suspended
    return xml_response(AccelerateConfiguration("Suspended" if is_suspended else None))


async def put_acceleration(call: S3Call) -> Response:
    """Serve PutBucketAccelerateConfiguration. Acceleration is not offered, so Enabled raises NotImplementedByS3."""
    status = (await call.read(AccelerateConfiguration)).status
    if status == "Enabled":
        raise NotImplementedByS3("There is no transfer acceleration here; its Status can only be Suspended.")
    return await put_documents(call, 200, is_acceleration_suspended=status is not None)


def _check_account(call: S3Call) -> None:
    """Raise AccessDenied unless an S3 Control request names the bucket's account or the caller's.

    Terraform always names the caller's account.
    """
    if (named := call.headers[control.ACCOUNT_ID]) != account_id(call.verified.identity.owner):
        check_owner(control.ACCOUNT_ID, named, call.found.owner)
