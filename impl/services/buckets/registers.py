"""Reads and changes buckets for the operator's APIs. S3 has its own errors and retries for that."""

from collections.abc import Callable
from typing import Final

from impl.errors import Conflict, NeverWritten
from impl.model import Stored
from impl.node.interface import ObjectNode, Written
from impl.protocol.change import Condition
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import Bucket

TRIES_MAX: Final = 8


async def read_bucket(node: ObjectNode, name: str) -> Bucket:
    """The current bucket of this name. Raises NeverWritten."""
    head = await node.head(registers.path_of(name)) if len(name) <= registers.NAME_CHARS_MAX else None
    if head is None or head.deleted:
        raise NeverWritten(f"there is no bucket {name[:100]!r}")
    return registers.of_head(name, head)


async def write_bucket(
    node: ObjectNode, bucket: Bucket, etag: str, write_id: str | None = None, condition: Condition | None = None
) -> Written:
    """Write a bucket with a unique `etag`; by default, only if its register is still at `bucket.etag` ("": absent)."""
    body = registers.body(bucket)
    return await node.write(
        registers.path_of(bucket.name),
        Stored(body, (), len(body), etag),
        condition=condition or (Condition("etag_is", bucket.etag) if bucket.etag else Condition("absent")),
        write_id=write_id,
        content_type="",
        attributes=registers.attributes(bucket),
    )


async def change_bucket(node: ObjectNode, name: str, edit: Callable[[Bucket], Bucket], etag: str) -> Bucket:
    """Edit a bucket without undoing a concurrent change. Returns it as it was before. Raises NeverWritten, Conflict."""
    for _ in range(TRIES_MAX):
        bucket = await read_bucket(node, name)
        if (await write_bucket(node, edit(bucket), etag)).outcome != "refused":
            return bucket
    raise Conflict(f"the bucket was changed {TRIES_MAX} times meanwhile; try again")
