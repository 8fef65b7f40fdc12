"""The settings of a bucket that decide who may use it: policy, ACL, public access block and ownership controls.

These settings restrict each other. Each change is therefore checked against exactly the state of the bucket that it
replaces.
"""

from msgspec.structs import replace

from impl.access.acl import PRIVATE, PublicAccessBlockConfiguration
from impl.access.iam.bindings import bind
from impl.access.policy import parse
from impl.api.http.exchange import Response
from impl.api.s3.bucket.configuration import changed, put_documents
from impl.api.s3.call import S3Call, owner_of, xml_response
from impl.api.s3.wire import acls
from impl.api.s3.wire.requests import OwnershipControls, OwnershipRule
from impl.api.s3.wire.responses import PolicyStatus
from impl.base.s3_errors import (
    AccessDenied,
    NoSuchBucketPolicy,
    OwnershipControlsNotFound,
)
from impl.services.rules.bucket import Bucket


async def get_acl(call: S3Call) -> Response:
    """Serve GetBucketAcl. A bucket whose ACLs are disabled reports the private ACL."""
    return xml_response(acls.policy_of(owner_of(call.found.owner), call.found.acl if call.found.has_acls else PRIVATE))


async def put_acl(call: S3Call) -> Response:
    """Serve PutBucketAcl, which replaces the bucket's ACL with the one in the request's headers or body."""
    document = await call.document(required=False)

    def edit(bucket: Bucket) -> Bucket:
        return replace(bucket, acl=acls.requested(call.headers, document, bucket))

    return await changed(call, edit(call.found).acl, edit)


async def get_policy(call: S3Call) -> Response:
    """Serve GetBucketPolicy with the policy exactly as it was put. Raise NoSuchBucketPolicy if there is none."""
    document = _policy_of(call)
    return Response(200, (("Content-Type", "application/json"),), document, len(document))


async def get_policy_status(call: S3Call) -> Response:
    """Serve GetBucketPolicyStatus, which says whether the policy is public. Without one, raise NoSuchBucketPolicy."""
    return xml_response(PolicyStatus(parse(_policy_of(call), call.bucket).is_public))


async def put_policy(call: S3Call) -> Response:
    """Serve PutBucketPolicy. Raise AccessDenied for a public policy if the bucket has BlockPublicPolicy set."""
    document = await call.document()
    policy = parse(document, call.bucket)
    bindings = await bind(policy, call.buckets.directory.stored_account)

    def edit(bucket: Bucket) -> Bucket:
        if policy.is_public and bucket.blocked.block_public_policy:
            raise AccessDenied("Access Denied: public policies are blocked by the BlockPublicPolicy setting")
        return bucket.with_documents(policy=document.decode(), policy_bindings=bindings)

    return await changed(call, document, edit, 204)


async def put_block(call: S3Call) -> Response:
    """Serve PutPublicAccessBlock, which replaces the bucket's Block Public Access settings."""
    block = await call.read(PublicAccessBlockConfiguration)
    return await put_documents(call, 200, public_access_block=block)


async def get_ownership(call: S3Call) -> Response:
    """Serve GetBucketOwnershipControls. Raise OwnershipControlsNotFound if the bucket has none."""
    if not (ownership := call.found.documents.ownership):
        raise OwnershipControlsNotFound(BucketName=call.bucket)
    return xml_response(OwnershipControls(OwnershipRule(ownership)))


async def put_ownership(call: S3Call) -> Response:
    """Serve PutBucketOwnershipControls. ACLs cannot be disabled while the bucket's ACL grants access to others."""
    wanted = (await call.read(OwnershipControls)).rule.object_ownership
    return await changed(call, wanted, lambda bucket: acls.with_ownership(bucket, wanted))


def _policy_of(call: S3Call) -> bytes:
    if not call.found.documents.policy:
        raise NoSuchBucketPolicy(BucketName=call.bucket)
    return call.found.documents.policy.encode()
