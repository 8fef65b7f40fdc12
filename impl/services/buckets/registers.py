"""Reads and changes buckets for the operator's APIs. S3 has its own errors and retries for that."""

from collections.abc import Callable
from typing import Final

from impl.errors import Conflict, NeverWritten
from impl.model import Stored
from impl.node.interface import ObjectNode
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


async def write_bucket(node: ObjectNode, bucket: Bucket, etag: str) -> bool:
    """Write a bucket if its register is still at `bucket.etag` ("": absent). The new `etag` must be unique."""
    body = registers.body(bucket)
    written = await node.write(
        registers.path_of(bucket.name),
        Stored(body, (), len(body), etag),
        condition=Condition("etag_is", bucket.etag) if bucket.etag else Condition("absent"),
        write_id=None,
        content_type="",
        attributes=registers.attributes(bucket),
    )
    return written.outcome != "refused"


async def change_bucket(node: ObjectNode, name: str, edit: Callable[[Bucket], Bucket], etag: str) -> Bucket:
    """Edit a bucket without undoing a concurrent change. Returns it as it was before. Raises NeverWritten, Conflict."""
    for _ in range(TRIES_MAX):
        bucket = await read_bucket(node, name)
        if await write_bucket(node, edit(bucket), etag):
            return bucket
    raise Conflict(f"the bucket was changed {TRIES_MAX} times meanwhile; try again")
