"""What services do with a node's registers: read, walk and amend them, and queue the changes of each."""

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
"""How many changes of one path may be queued or running; further ones get Overloaded."""
WAIT_S: Final = 10.0

Item = TypeVar("Item")
Page = tuple[list[tuple[str, Head, Item]], str | None]
"""Items, each after its path and head; and the path after which the next page begins, if there is one."""


async def live_head(node: Node, path: str) -> Head | None:
    """The head of a register; None if it was never written, or is deleted."""
    head = await node.head(path)
    return None if head is None or head.deleted else head


async def whole_body(node: ObjectNode, path: str, head: Head) -> bytes:
    """The body of a register, inline or not."""
    if head.body is not None:
        return head.body
    return b"".join([bytes(piece) async for piece in node.body(path, head, 0, head.size_bytes)])


async def amend_version(
    node: ObjectNode, path: str, version_id: int, edit: Callable[[Attributes], Awaitable[Attributes | None]]
) -> bool:
    """Edit a version's attributes without undoing a concurrent change. Raises Overloaded after too many conflicts.

    False if there is nothing to do: the version is gone or a delete marker, or `edit` returns None.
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
    """All live paths with this prefix, with their heads as lists have them, `limit` at a time. Raises NoQuorum.

    `with_older`: all paths that have a version, for `versions_of`. `is_abridged`: sizes suffice, so objects
    that are only at an origin need not be looked up.
    """
    while True:
        page = await node.list(start, limit or node.advanced.list_page_paths, after, False, with_older, is_abridged)
        for item in page.items:
            yield item
        if (after := page.next_after) is None:
            return


def is_ours(node: Node, path: str) -> bool:
    """Is this node responsible for the path? While nodes disagree, several may be, or none."""
    return node.by_preference(node.locate(path)[1].nodes)[0] == node.node_id


async def visible_page(
    read_page: Callable[[str | None, int], Awaitable[Page[Item]]],
    bucket: Bucket | None,
    after: str | None,
    limit: int,
    skip_limit: int,
) -> tuple[list[Item], str | None]:
    """Up to `limit` items, and the path to continue after. Neither reveals a tombstone that `bucket` has inherited."""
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
        """Wait for exclusive access to a path on this node. Yields True if others were first. Raises Overloaded."""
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
