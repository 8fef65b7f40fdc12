"""The configuration of a bucket: versioning, CORS rules and tags.

All of it is in the bucket's register. A change reads the bucket and writes it back conditionally, so concurrent changes
never undo each other.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from impl.access.arns import account_id
from impl.access.authorizer import check_owner
from impl.api.http.exchange import Response
from impl.api.s3.call import Call, xml_response
from impl.api.s3.wire import control, xml, xml_requests
from impl.api.s3.wire.cors import check_rules
from impl.api.s3.wire.tags import BUCKET_TAGS_MAX, check_tags
from impl.environment import Clock
from impl.errors import Overloaded
from impl.model import Stored
from impl.node.interface import ObjectNode
from impl.protocol.change import Condition
from impl.s3_errors import (
    InvalidBucketState,
    NoSuchCORSConfiguration,
    NoSuchTagSet,
    OperationAborted,
)
from impl.services.buckets.service import Buckets
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import Bucket, Tag

TRIES_MAX: Final = 64
"""How often a change is retried after a conflict with another node."""

Edit = Callable[[Bucket], Bucket]


class Configuration:
    """The operations on bucket configuration."""

    def __init__(self, node: ObjectNode, buckets: Buckets, clock: Clock) -> None:
        self._node = node
        self._buckets = buckets
        self._clock = clock

    async def versioning(self, call: Call) -> Response:
        """GetBucketVersioning."""
        return xml_response(xml.versioning_configuration(call.found.versioning or None))

    async def put_versioning(self, call: Call) -> Response:
        """PutBucketVersioning."""
        status = xml_requests.versioning_configuration(await call.document())
        return await self.changed(call, status, lambda bucket: msgspec.structs.replace(bucket, versioning=status))

    async def cors(self, call: Call) -> Response:
        """GetBucketCors."""
        if not call.found.documents.cors:
            raise NoSuchCORSConfiguration(BucketName=call.bucket)
        return xml_response(xml.cors_configuration(call.found.documents.cors))

    async def put_cors(self, call: Call) -> Response:
        """PutBucketCors."""
        rules = xml_requests.cors_configuration(await call.document())
        check_rules(rules)
        return await self.put_documents(call, 200, cors=rules)

    async def delete_cors(self, call: Call) -> Response:
        """DeleteBucketCors."""
        return await self.put_documents(call, 204, cors=())

    async def tagging(self, call: Call) -> Response:
        """GetBucketTagging."""
        if not call.found.documents.tags:
            raise NoSuchTagSet(BucketName=call.bucket)
        return xml_response(xml.tagging(call.found.documents.tags))

    async def put_tagging(self, call: Call) -> Response:
        """PutBucketTagging."""
        tags = xml_requests.tagging(await call.document(), BUCKET_TAGS_MAX)
        return await self.put_documents(call, 204, tags=tags)

    async def delete_tagging(self, call: Call) -> Response:
        """DeleteBucketTagging."""
        return await self.put_documents(call, 204, tags=())

    async def resource_tags(self, call: Call) -> Response:
        """ListTagsForResource."""
        _check_account(call)
        return xml_response(xml.resource_tags(call.found.documents.tags))

    async def tag(self, call: Call) -> Response:
        """TagResource: adds or replaces some tags, and keeps the others."""
        added = xml_requests.tag_resource(await call.document())
        return await self._change_tags(call, tuple(tag.key for tag in added), added)

    async def untag(self, call: Call) -> Response:
        """UntagResource."""
        return await self._change_tags(call, control.tag_keys(call.request.query), ())

    async def _change_tags(self, call: Call, removed: tuple[str, ...], added: tuple[Tag, ...]) -> Response:
        def edit(bucket: Bucket) -> Bucket:
            kept = (tag for tag in bucket.documents.tags if tag.key not in removed)
            documents = msgspec.structs.replace(bucket.documents, tags=check_tags((*kept, *added), BUCKET_TAGS_MAX))
            return msgspec.structs.replace(bucket, documents=documents)

        _check_account(call)
        return await self.changed(call, (removed, added), edit, 204)

    async def put_documents(self, call: Call, status: int, **given: object) -> Response:
        """Replace these fields of the bucket's `Documents`, and answer with this status."""

        def edit(bucket: Bucket) -> Bucket:
            documents = msgspec.structs.replace(bucket.documents, **given)
            return msgspec.structs.replace(bucket, documents=documents)

        return await self.changed(call, given, edit, status)

    async def changed(self, call: Call, wanted: object, edit: Edit, status: int = 200) -> Response:
        """Change the bucket. Raises OperationAborted if it was recreated, Overloaded after too many conflicts."""
        async with self._buckets.changes.turn(registers.path_of(call.bucket)) as has_waited:
            found = await self._buckets.require(call.bucket) if has_waited else call.found
            return await self._changed_in_turn(call, found, call.write_id(wanted), edit, status)

    async def _changed_in_turn(
        self, call: Call, found: Bucket, write_id: str | None, edit: Edit, status: int
    ) -> Response:
        for _ in range(TRIES_MAX):
            if not found.is_same(call.found):
                raise OperationAborted()
            changed = edit(found)
            _check_versioning(changed)
            body = registers.body(changed)
            written = await self._node.write(
                registers.path_of(found.name),
                Stored(body, (), len(body), f"{self._clock.now_ms():x}-{call.request.request_id}"),
                condition=Condition("etag_is", found.etag),
                write_id=write_id,
                content_type="",
                attributes=registers.attributes(changed),
            )
            if written.outcome != "refused":
                return Response(status)
            found = await self._buckets.require(call.bucket)
        raise Overloaded(f"the bucket {call.bucket!r} is being changed too often; try again")


def _check_account(call: Call) -> None:
    """A request to S3 Control names the bucket's account or, as Terraform's always do, the caller's."""
    if (named := call.headers[control.ACCOUNT_ID]) != account_id(call.verified.identity.owner):
        check_owner(control.ACCOUNT_ID, named, call.found.owner)


def _check_versioning(bucket: Bucket) -> None:
    """Checked on the bucket as it is written, so that two concurrent changes cannot break it together."""
    if bucket.documents.object_lock is not None and not bucket.is_versioned:
        raise InvalidBucketState("Versioning must be Enabled on a bucket with an Object Lock configuration.")
    if bucket.documents.replication is not None and not bucket.is_versioned:
        raise InvalidBucketState("Versioning must be Enabled on a bucket with a replication configuration.")
