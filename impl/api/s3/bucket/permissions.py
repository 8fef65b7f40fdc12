"""The settings of a bucket that decide who may use it: policy, ACL, public access block and ownership controls.

They restrict each other. Each change is therefore checked against the very bucket that it replaces.
"""

from typing import Literal

import msgspec
from msgspec.structs import replace

from impl.access.acl import PublicAccessBlockConfiguration
from impl.access.iam.bindings import bind
from impl.access.iam.directory import Directory
from impl.access.policy import parse
from impl.api.http.exchange import Response
from impl.api.s3 import documents
from impl.api.s3.bucket.configuration import Configuration
from impl.api.s3.call import Call, owner_of, xml_response
from impl.api.s3.wire import acls, xml, xml_structs
from impl.s3_errors import (
    AccessDenied,
    NoSuchBucketPolicy,
    NoSuchPublicAccessBlockConfiguration,
    OwnershipControlsNotFound,
)
from impl.services.rules.bucket import Bucket


class OwnershipRule(msgspec.Struct, frozen=True, rename="pascal"):
    """Who owns new objects."""

    object_ownership: Literal["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]


class OwnershipControls(msgspec.Struct, frozen=True, rename="pascal"):
    """The document of PutBucketOwnershipControls."""

    rule: OwnershipRule


class Permissions:
    """The operations on these settings. Without a `directory`, there are no users or roles."""

    def __init__(self, configuration: Configuration, directory: Directory | None) -> None:
        self._configuration = configuration
        self._directory = directory

    async def acl(self, call: Call) -> Response:
        """GetBucketAcl."""
        return xml_response(xml.access_control_policy(owner_of(call.found.owner), call.found.acl))

    async def put_acl(self, call: Call) -> Response:
        """PutBucketAcl."""
        document = await call.document(required=False)

        def edit(bucket: Bucket) -> Bucket:
            return replace(bucket, acl=acls.requested(call.headers, document, bucket))

        return await self._configuration.changed(call, edit(call.found).acl, edit)

    async def policy(self, call: Call) -> Response:
        """GetBucketPolicy: returned exactly as it was put."""
        document = _policy_of(call)
        return Response(200, (("Content-Type", "application/json"),), document, len(document))

    async def policy_status(self, call: Call) -> Response:
        """GetBucketPolicyStatus."""
        return xml_response(xml.policy_status(parse(_policy_of(call), call.bucket).is_public))

    async def put_policy(self, call: Call) -> Response:
        """PutBucketPolicy."""
        document = await call.document()
        policy = parse(document, call.bucket)
        bindings = await bind(policy, self._directory.stored_account) if self._directory else ()

        def edit(bucket: Bucket) -> Bucket:
            if policy.is_public and bucket.blocked.block_public_policy:
                raise AccessDenied("Access Denied: public policies are blocked by the BlockPublicPolicy setting")
            return replace(
                bucket, documents=replace(bucket.documents, policy=document.decode(), policy_bindings=bindings)
            )

        return await self._configuration.changed(call, document, edit, 204)

    async def delete_policy(self, call: Call) -> Response:
        """DeleteBucketPolicy."""
        return await self._configuration.put_documents(call, 204, policy="", policy_bindings=())

    async def block(self, call: Call) -> Response:
        """GetPublicAccessBlock."""
        if call.found.documents.public_access_block is None:
            raise NoSuchPublicAccessBlockConfiguration(BucketName=call.bucket)
        return xml_response(xml_structs.write(call.found.blocked))

    async def put_block(self, call: Call) -> Response:
        """PutPublicAccessBlock."""
        block = await documents.read_as(call, PublicAccessBlockConfiguration)
        return await self._configuration.put_documents(call, 200, public_access_block=block)

    async def delete_block(self, call: Call) -> Response:
        """DeletePublicAccessBlock."""
        return await self._configuration.put_documents(call, 204, public_access_block=None)

    async def ownership(self, call: Call) -> Response:
        """GetBucketOwnershipControls."""
        if not (ownership := call.found.documents.ownership):
            raise OwnershipControlsNotFound(BucketName=call.bucket)
        return xml_response(xml_structs.write(OwnershipControls(OwnershipRule(ownership))))

    async def put_ownership(self, call: Call) -> Response:
        """PutBucketOwnershipControls."""
        wanted = (await documents.read_as(call, OwnershipControls)).rule.object_ownership
        return await self._configuration.changed(call, wanted, lambda bucket: acls.with_ownership(bucket, wanted))

    async def delete_ownership(self, call: Call) -> Response:
        """DeleteBucketOwnershipControls."""
        return await self._configuration.put_documents(call, 204, ownership="")


def _policy_of(call: Call) -> bytes:
    if not call.found.documents.policy:
        raise NoSuchBucketPolicy(BucketName=call.bucket)
    return call.found.documents.policy.encode()
