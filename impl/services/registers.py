"""What background jobs share: walking over many registers, and dividing them among the nodes."""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, TypeVar

from impl.access.bucket import Bucket
from impl.model import Head
from impl.node.interface import Node

PAGE: Final = 1000


Item = TypeVar("Item")
Page = tuple[list[tuple[str, Head, Item]], str | None]
"""Items, each after its path and head; and the path after which the next page begins, if there is one."""


async def walk(
    node: Node, start: str, limit: int | None = None, with_older: bool = False, after: str | None = None
) -> AsyncIterator[tuple[str, Head]]:
    """All live paths with this prefix, with their heads as lists have them, `limit` at a time. Raises NoQuorum.

    `with_older`: all paths that have a version, with all their versions.
    """
    while True:
        page = await node.list(start, limit or PAGE, after, False, with_older)
        for item in page.items:
            yield item
        if (after := page.next_after) is None:
            return


def is_ours(node: Node, path: str) -> bool:
    """Does work on this path fall to this node? If nodes disagree, it falls to several, or to none until they agree."""
    return node.by_preference(node.locate(path)[1].nodes)[0] == node.node_id


async def visible_page(
    read_page: Callable[[str | None, int], Awaitable[Page[Item]]], bucket: Bucket | None, after: str | None, limit: int
) -> tuple[list[Item], str | None]:
    """Up to `limit` items, and the path to continue after. Neither reveals a tombstone that `bucket` has inherited."""
    rows, after = await read_page(after, limit)
    if bucket is None:
        return [item for _, _, item in rows], after
    while not (visible := [(path, item) for path, head, item in rows if not bucket.inherited(head)]) and after:
        rows, after = await read_page(after, PAGE)
    shown = visible[:limit]
    return [item for _, item in shown], shown[-1][0] if after or len(visible) > limit else None
