"""ACLs and tags of objects, which can change without the object's bytes.

Both are attributes of a version. A change reads them and writes them back if the object has not changed in between. It
changes neither the bytes, the etag and the time of the version, nor any other version.
"""

from collections.abc import Callable
from typing import Final

from impl.access.acl import PRIVATE
from impl.access.condition_keys import EXISTING_TAG
from impl.access.policy import parse
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import versions
from impl.api.s3.call import Call, owner_of, xml_response
from impl.api.s3.object.objects import Objects
from impl.api.s3.wire import acls, metadata, xml, xml_requests
from impl.api.s3.wire.tags import OBJECT_TAGS_MAX, check_tags
from impl.errors import Overloaded
from impl.model import Attributes
from impl.protocol.change import Condition
from impl.s3_errors import InvalidRequest
from impl.services.buckets.service import Buckets
from impl.services.objects.versions import METADATA_BYTES_MAX, VERSIONS_MAX, metadata_bytes, no_room_for_metadata
from impl.services.rules.bucket import Bucket

TRIES_MAX: Final = 64
"""How often a change is retried after a conflict with another write of the object."""


class Amendments:
    """The operations on object ACLs and tags."""

    def __init__(self, buckets: Buckets, objects: Objects) -> None:
        self._buckets = buckets
        self._objects = objects

    async def acl(self, call: Call) -> Response:
        """GetObjectAcl."""
        head = await self._objects.head(call)
        acl = metadata.acl_of(head.attributes) if call.found.has_acls else PRIVATE
        document = xml.access_control_policy(owner_of(acl.writer or call.found.owner), acl)
        return xml_response(document, versions.headers_of_head(call.found, head))

    async def put_acl(self, call: Call) -> Response:
        """PutObjectAcl. The object keeps its owner."""
        document = await call.document(required=False)

        def change(kept: Attributes) -> Attributes:
            acl = acls.requested(call.headers, document, call.found, metadata.acl_of(kept).writer)
            return metadata.with_acl(kept, acl)

        return Response(200, await self.amended(call, (document, *map(call.headers.get, acls.HEADERS)), change))

    async def tags(self, call: Call) -> Response:
        """GetObjectTagging."""
        head = await self._objects.head(call)
        tags = xml.tagging(metadata.tags_of(head.attributes))
        return xml_response(tags, versions.headers_of_head(call.found, head))

    async def put_tags(self, call: Call) -> Response:
        """PutObjectTagging."""
        requested = xml_requests.tagging(await call.document(), OBJECT_TAGS_MAX)
        tags = check_tags(requested, OBJECT_TAGS_MAX)
        return Response(200, await self.amended(call, tags, lambda kept: metadata.with_tags(kept, tags)))

    async def delete_tags(self, call: Call) -> Response:
        """DeleteObjectTagging."""
        return Response(204, await self.amended(call, (), lambda kept: metadata.with_tags(kept, ())))

    async def amended(self, call: Call, wanted: object, change: Callable[[Attributes], Attributes]) -> HeaderPairs:
        """Change a version's attributes. Returns its answer headers. Raises Overloaded after too many conflicts.

        All attempts share one write id, so at most one takes effect, even if the client retries.
        """
        await call.recheck_bucket(self._buckets.guard)
        write_id = call.write_id(wanted, call.arguments.get("versionId"))
        async with self._buckets.changes.turn(call.path):
            for _ in range(TRIES_MAX):
                head = await self._objects.head(call)
                attributes = change(head.attributes)
                await self._check_free_space(call.path, head.attributes, attributes)
                if head.is_imported and _may_withdraw_access(call.found, head.attributes, attributes):
                    # An imported object is never shipped, so a rebuild would bring back its former ACL and tags.
                    await self._buckets.writers.node.restore(call.path)
                    continue
                written = await call.writer(self._buckets.writers).amend(
                    call.path,
                    condition=Condition("generation_is", generation=head.generation),
                    write_id=write_id,
                    version=head.version,
                    attributes=attributes,
                    bypass=call.bypasses_governance(call.key),
                )
                if written.outcome in ("applied", "replayed"):
                    return versions.headers_of_write(call.found, written)
        raise Overloaded(f"{call.path!r} is being written too often; try again")

    async def _check_free_space(self, path: str, old: Attributes, new: Attributes) -> None:
        """Raises InvalidRequest. The other versions are read only if this one grows beyond its share."""
        is_beyond = metadata_bytes(new) > max(metadata_bytes(old), METADATA_BYTES_MAX // VERSIONS_MAX)
        if is_beyond and (fault := no_room_for_metadata(await self._buckets.writers.node.head(path))):
            raise InvalidRequest(fault)


def _may_withdraw_access(bucket: Bucket, old: Attributes, new: Attributes) -> bool:
    before, after = metadata.for_access(old), metadata.for_access(new)
    if before.acl not in (PRIVATE, after.acl):
        return True
    if before.tags == after.tags or not bucket.documents.policy:
        return False
    return any(key.startswith(EXISTING_TAG) for key in parse(bucket.documents.policy.encode(), bucket.name).keys)
