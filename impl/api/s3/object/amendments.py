"""The operations on the metadata that can change without an object's bytes: its ACL, tags and restore period.

All of these are attributes of a version. A change reads the attributes, and writes them back if the object has not
changed in between. The version's bytes, etag and time stay the same, and so do all other versions.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from impl.access.acl import PRIVATE
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import versions
from impl.api.s3.call import S3Call, owner_of, xml_response
from impl.api.s3.object import objects
from impl.api.s3.wire import acls, metadata
from impl.api.s3.wire.metadata import OBJECT_TAGS_MAX, check_tags
from impl.api.s3.wire.requests import RestoreRequest, Tagging
from impl.base.errors import ForeignObject, ObjectArchived, Overloaded
from impl.base.model import Attributes, Head, version_path, with_attribute
from impl.base.s3_errors import InvalidArgument, InvalidObjectState, MalformedXML
from impl.protocol.operations import Condition
from impl.protocol.tiering import EVICT_AFTER, evict_after_ms
from impl.services.objects.versions import as_first_written, id_of
from impl.services.rules.lifecycle import end_of_days

RESTORE_DAYS_MAX: Final = 36_500
TRIES_MAX: Final = 64
"""The maximum number of attempts at a change that conflicts with other writes of the object."""


async def get_acl(call: S3Call) -> Response:
    """Serve GetObjectAcl. If the bucket's ACLs are disabled, the private ACL is reported."""
    head = await objects.requested_version(call)
    acl = metadata.acl_of(head.attributes) if call.found.has_acls else PRIVATE
    document = acls.policy_of(owner_of(acl.writer or call.found.owner), acl)
    return xml_response(document, versions.headers_of_head(call.found, head))


async def put_acl(call: S3Call) -> Response:
    """Serve PutObjectAcl, which replaces the ACL of a version. The object keeps its owner."""
    document = await call.document(required=False)

    def change(kept: Attributes) -> Attributes:
        acl = acls.requested(call.headers, document, call.found, metadata.acl_of(kept).writer)
        return metadata.with_acl(kept, acl)

    return Response(200, await amended(call, (document, *map(call.headers.get, acls.HEADERS)), change))


async def get_tags(call: S3Call) -> Response:
    """Serve GetObjectTagging, which returns the tags of the current or the requested version."""
    head = await objects.requested_version(call)
    tags = Tagging(metadata.tags_of(head.attributes))
    return xml_response(tags, versions.headers_of_head(call.found, head))


async def put_tags(call: S3Call) -> Response:
    """Serve PutObjectTagging, which replaces all tags of the current or the requested version."""
    tags = check_tags((await call.read(Tagging)).tags, OBJECT_TAGS_MAX)
    return Response(200, await amended(call, tags, lambda kept: metadata.with_tags(kept, tags)))


async def delete_tags(call: S3Call) -> Response:
    """Serve DeleteObjectTagging, which removes all tags of the current or the requested version."""
    return Response(204, await amended(call, (), lambda kept: metadata.with_tags(kept, ())))


async def restore(call: S3Call) -> Response:
    """Serve RestoreObject for an object that the cluster has transitioned, or that its origin has archived.

    In the second case, the request is passed on to the origin, and so is its response to the client.

    Raises:
        InvalidObjectState: The object is neither transitioned nor archived.
    """
    call = replace(call, read_ahead=await call.document())
    days, version = (await call.read(RestoreRequest)).days, None
    if days is not None and not 1 <= days <= RESTORE_DAYS_MAX:
        raise InvalidArgument(f"Days is {days}; use 1 to {RESTORE_DAYS_MAX}", ArgumentName="Days")
    try:
        version = await objects.requested_version(call)
        return await _restore_to_disks(call, version, days)
    except (InvalidObjectState, ObjectArchived, ForeignObject):
        cold, version_id = call.node.cold_tier, call.arguments.get("versionId", "")
        if cold and (status := await cold.archived.restore(call.path, version_id, version, await call.document())):
            return Response(status)
        raise


async def _restore_to_disks(call: S3Call, version: Head, days: int | None) -> Response:
    """Bring a transitioned object's body back to the disks for some days.

    Unlike in S3, such an object can always be read from the origin, and the restore is complete when the response is
    sent. The status is 202, or 200 if the object was already restored and only gets a new expiry date.
    """
    now_ms = call.node.quorum_time().latest_ms
    was_restored = _restored_until_ms(version.attributes) > now_ms
    if days is None:
        raise MalformedXML("RestoreRequest needs the element Days")
    head = await call.head(call.path)
    if version.is_indexed:
        await call.node.restore(version_path(call.path, version.version))
    elif head is not None and head.version == version.version:  # an older one in the head is on the disks
        await call.node.restore(call.path)

    def restored(attributes: Attributes) -> Attributes:
        _restored_until_ms(attributes)  # it may have been replaced meanwhile
        until_ms = end_of_days(now_ms, days, call.buckets.writers.settings.lifecycle_day_ms)
        return with_attribute(attributes, EVICT_AFTER, str(until_ms))

    return Response(200 if was_restored else 202, await amended(call, days, restored))


async def amended(call: S3Call, wanted: object, change: Callable[[Attributes], Attributes]) -> HeaderPairs:
    """Apply `change` to the attributes of the requested version, and return the headers that name that version.

    After a conflict with another write, the version is read again and `change` is called again. All attempts share one
    write id, so at most one takes effect, even if the client retries. `wanted` describes the requested change, and goes
    into that id.

    Raises:
        NoSuchKey, NoSuchVersion: The object or the version does not exist.
        Overloaded: All TRIES_MAX attempts conflicted.
    """
    await call.recheck_bucket()
    write_id = call.write_id(wanted, call.arguments.get("versionId"))
    async with call.buckets.changes.turn(call.path):
        for _ in range(TRIES_MAX):
            head = await objects.requested_version(call)
            attributes = change(head.attributes)
            if await _has_restored(call, head, attributes):
                continue
            written = await call.writer.amend(
                call.path,
                condition=Condition("generation_is", generation=head.generation),
                write_id=write_id,
                version=head.version,
                attributes=attributes,
                bypass=call.bypasses_governance(call.key),
            )
            if written.outcome in ("applied", "replayed"):
                about = (
                    head if written.version == head.version else await as_first_written(call.node, call.path, written)
                )
                return versions.headers_of_write(call.found, id_of(about), written.generation)
    raise Overloaded(f"{call.path!r} is being written too often; try again")


async def _has_restored(call: S3Call, head: Head, attributes: Attributes) -> bool:
    """Restore an imported object that is to get other attributes, and return whether that was done.

    An import is never shipped, so a recovery would bring back its former tags, ACL and lock. A foreign object cannot
    be restored. The store changes its tags at the origin instead, and any other change raises ForeignObject.
    """
    if not head.is_only_at_origin or set(attributes) == set(head.attributes):
        return False
    try:
        await call.node.restore(call.path)
    except ForeignObject:
        if set(metadata.with_tags(attributes, ())) != set(metadata.with_tags(head.attributes, ())):
            raise
        return False
    return True


def _restored_until_ms(attributes: Attributes) -> int:
    if (until_ms := evict_after_ms(attributes)) is None:
        raise InvalidObjectState()
    return until_ms
