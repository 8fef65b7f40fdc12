"""What background jobs share: walking over many registers, and dividing them among the nodes."""

from collections.abc import AsyncIterator
from typing import Final

from impl.api.node_face import Node
from impl.model import Head

PAGE: Final = 1000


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
