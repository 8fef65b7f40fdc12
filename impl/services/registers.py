"""Operations on registers that the services share: reading, listing, amending, and queueing changes by path."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, TypeVar

from impl.base.errors import Overloaded
from impl.base.model import Attributes, Head
from impl.node.interface import Node, ObjectNode
from impl.node.versions.reading import version_of
from impl.protocol.operations import Condition
from impl.services.rules.bucket import Bucket

AMEND_ATTEMPTS_MAX: Final = 16
WAITING_MAX: Final = 256
"""The maximum number of queued or running changes of one path. Further changes fail with `Overloaded`."""
WAIT_S: Final = 10.0

Item = TypeVar("Item")
Page = tuple[list[tuple[str, Head, Item]], str | None]
"""A page of a listing: its (path, head, item) rows, and the path to continue after, or None on the last page."""


async def live_head(node: Node, path: str) -> Head | None:
    """Return the head (metadata record) of a path, or None if the path was never written or is deleted."""
    head = await node.head(path)
    return None if head is None or head.deleted else head


async def whole_body(node: ObjectNode, path: str, head: Head) -> bytes:
    """Read the entire body of a register into memory, whether it is inline in the head or stored in parts."""
    if head.body is not None:
        return head.body
    return b"".join([bytes(piece) async for piece in node.body(path, head, 0, head.size_bytes)])


async def amend_version(
    node: ObjectNode, path: str, version_id: int, edit: Callable[[Attributes], Awaitable[Attributes | None]]
) -> bool:
    """Edit the attributes of one version of an object, without overwriting a concurrent change.

    Args:
        edit: Returns the new attributes, or None to change nothing. It is called again after a conflict.

    Returns:
        True if the attributes were written. False if the version is gone or is a delete marker, or `edit` gave None.

    Raises:
        Overloaded: Every attempt conflicted with another write.
    """
    for _ in range(AMEND_ATTEMPTS_MAX):
        version = await version_of(node, path, version_id)
        if version is None or version.marker or (attributes := await edit(version.attributes)) is None:
            return False
        unchanged = Condition("generation_is", generation=version.generation)
        written = await node.amend(path, condition=unchanged, write_id=None, version=version_id, attributes=attributes)
        if written.outcome != "refused":
            return True
    raise Overloaded(f"{path!r} is written too often for its attributes to be changed")


async def walk(
    node: Node,
    start: str,
    limit: int | None = None,
    with_older: bool = False,
    after: str | None = None,
    is_abridged: bool = False,
) -> AsyncIterator[tuple[str, Head]]:
    """Yield (path, head) for every live path with the prefix `start`, in order. The heads have no bodies.

    Args:
        limit: The page size of the underlying listings, or None for the default. It does not limit the total.
        with_older: Whether to include every path that has any version, as `versions_of` needs.
        after: The path after which to begin, or None to begin with the first.
        is_abridged: Whether sizes are enough, so that objects which are only at an origin need not be looked up.

    Raises:
        NoQuorum: Too few replicas responded.
    """
    while True:
        page = await node.list(start, limit or node.advanced.list_page_paths, after, False, with_older, is_abridged)
        for item in page.items:
            yield item
        if (after := page.next_after) is None:
            return


def is_ours(node: Node, path: str) -> bool:
    """Return whether this node is a path's preferred replica, and so does the background work for that path.

    This is not a lock. While nodes disagree about which are alive, it may be true on several nodes or on none.
    """
    return node.by_preference(node.locate(path)[1].nodes)[0] == node.node_id


async def visible_page(
    read_page: Callable[[str | None, int], Awaitable[Page[Item]]],
    bucket: Bucket | None,
    after: str | None,
    limit: int,
    skip_limit: int,
) -> tuple[list[Item], str | None]:
    """Return up to `limit` items of a listing, and the path to continue after, or None on the last page.

    Neither result reveals a tombstone from before `bucket` was created, because its key belongs to a former owner.

    Args:
        read_page: Reads one page, given the path to continue after and the page size.
        bucket: The listed bucket, or None to hide nothing.
        skip_limit: The page size for further reads when a whole page was hidden.
    """
    rows, after = await read_page(after, limit)
    if bucket is None:
        return [item for _, _, item in rows], after
    while not (visible := [(path, item) for path, head, item in rows if not bucket.inherited(head)]) and after:
        rows, after = await read_page(after, skip_limit)
    shown = visible[:limit]
    return [item for _, item in shown], shown[-1][0] if after or len(visible) > limit else None


class _Queue:
    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.length = 0


class PathQueues:
    """A first-come, first-served queue for the read-modify-write changes of each path on this node.

    Otherwise concurrent conditional writes would make each other fail: of fifty concurrent ones, most would run out of
    attempts, and clients do not retry a 409. Changes on other nodes can still conflict.
    """

    def __init__(self) -> None:
        self._queues: dict[str, _Queue] = {}

    @asynccontextmanager
    async def turn(self, path: str) -> AsyncIterator[bool]:
        """Hold exclusive access to a path on this node for the duration of an `async with` block.

        Yields:
            True if the caller had to wait for other changes, so that anything it read earlier may be out of date.

        Raises:
            Overloaded: The path's queue is full, or the wait exceeds `WAIT_S`.
        """
        queue = self._queues.setdefault(path, _Queue())
        if queue.length >= WAITING_MAX:
            raise Overloaded(f"{queue.length} changes to {path!r} are already queued; slow down")
        has_waited = queue.length > 0
        queue.length += 1
        try:
            try:
                async with asyncio.timeout(WAIT_S):
                    await queue.lock.acquire()
            except TimeoutError:
                raise Overloaded(f"changes of {path!r} take too long; slow down") from None
            try:
                yield has_waited
            finally:
                queue.lock.release()
        finally:
            queue.length -= 1
            if not queue.length:
                del self._queues[path]
