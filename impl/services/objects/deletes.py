"""Deletes an object when the request names no version. Shared by all APIs."""

from impl.access.bucket import Bucket
from impl.errors import InvalidArgument
from impl.model import WHOLE_OBJECT
from impl.node.interface import ObjectNode, Written
from impl.protocol.change import Condition
from impl.services.objects.versions import no_room


async def delete_current(
    node: ObjectNode, bucket: Bucket, path: str, *, condition: Condition, write_id: str | None
) -> Written:
    """Delete the current object: with a delete marker if the bucket has versioning, otherwise permanently.

    Even without versioning a path may have versions, written through the native API before the bucket existed. Removing
    the null version would then expose an older one, and nobody asked to destroy those. So the path gets a delete
    marker, as in S3 when versioning is suspended. Raises what `mark` does.
    """
    if bucket.versioning:
        return await mark(node, path, condition=condition, write_id=write_id, versioned=bucket.is_versioned)
    return await node.delete(path, condition=condition, write_id=write_id, version=WHOLE_OBJECT)


async def mark(node: ObjectNode, path: str, *, condition: Condition, write_id: str | None, versioned: bool) -> Written:
    """Write a delete marker, as a new version if `versioned`.

    An object can always be deleted. Raises InvalidArgument for another marker on top of a marker where there are
    VERSIONS_MAX versions.
    """
    if versioned:
        head = await node.head(path)
        if head is not None and head.marker and (fault := no_room(head, 0, write_id)) is not None:
            raise InvalidArgument(fault)
    return await node.mark(path, condition=condition, write_id=write_id, versioned=versioned)
