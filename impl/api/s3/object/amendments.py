"""What can change without an object's bytes: its ACL, its tags, and how long a restore keeps it on the disks.

All are attributes of a version. A change reads them and writes them back if the object has not changed in between. It
changes neither the bytes, the etag and the time of the version, nor any other version.
"""

from collections.abc import Callable
from typing import Final

from impl.access.acl import PRIVATE
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import versions
from impl.api.s3.call import S3Call, owner_of, xml_response
from impl.api.s3.object import objects
from impl.api.s3.wire import acls, metadata
from impl.api.s3.wire.metadata import OBJECT_TAGS_MAX, check_tags
from impl.api.s3.wire.requests import RestoreRequest, Tagging
from impl.base.errors import ForeignObject, Overloaded
from impl.base.model import Attributes, Head, version_path, with_attribute
from impl.base.s3_errors import InvalidArgument, InvalidObjectState
from impl.protocol.operations import Condition
from impl.protocol.tiering import EVICT_AFTER, evict_after_ms
from impl.services.objects.versions import as_first_written, id_of
from impl.services.rules.lifecycle import end_of_days

RESTORE_DAYS_MAX: Final = 36_500
TRIES_MAX: Final = 64
"""How often a change is retried after a conflict with another write of the object."""


async def get_acl(call: S3Call) -> Response:
    """GetObjectAcl."""
    head = await objects.requested_version(call)
    acl = metadata.acl_of(head.attributes) if call.found.has_acls else PRIVATE
    document = acls.policy_of(owner_of(acl.writer or call.found.owner), acl)
    return xml_response(document, versions.headers_of_head(call.found, head))


async def put_acl(call: S3Call) -> Response:
    """PutObjectAcl. The object keeps its owner."""
    document = await call.document(required=False)

    def change(kept: Attributes) -> Attributes:
        acl = acls.requested(call.headers, document, call.found, metadata.acl_of(kept).writer)
        return metadata.with_acl(kept, acl)

    return Response(200, await amended(call, (document, *map(call.headers.get, acls.HEADERS)), change))


async def get_tags(call: S3Call) -> Response:
    """GetObjectTagging."""
    head = await objects.requested_version(call)
    tags = Tagging(metadata.tags_of(head.attributes))
    return xml_response(tags, versions.headers_of_head(call.found, head))


async def put_tags(call: S3Call) -> Response:
    """PutObjectTagging."""
    tags = check_tags((await call.read(Tagging)).tags, OBJECT_TAGS_MAX)
    return Response(200, await amended(call, tags, lambda kept: metadata.with_tags(kept, tags)))


async def delete_tags(call: S3Call) -> Response:
    """DeleteObjectTagging."""
    return Response(204, await amended(call, (), lambda kept: metadata.with_tags(kept, ())))


async def restore(call: S3Call) -> Response:
    """RestoreObject: bring the body of a transitioned object back to the disks for some days.

    Unlike in S3, such an object can always be read, from the origin, and a restore is complete with its response:
    202, or 200 if the object was restored already and only gets a new date.
    """
    days = (await call.read(RestoreRequest)).days
    if not 1 <= days <= RESTORE_DAYS_MAX:
        raise InvalidArgument(f"Days is {days}; use 1 to {RESTORE_DAYS_MAX}", ArgumentName="Days")
    version, now_ms = await objects.requested_version(call), call.node.quorum_time().latest_ms
    was_restored = _restored_until_ms(version.attributes) > now_ms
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
    """Change a version's attributes. Returns its response headers. Raises Overloaded after too many conflicts.

    All attempts share one write id, so at most one takes effect, even if the client retries.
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
