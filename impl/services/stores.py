"""The complete enumeration of stored heads, for whatever decides a deletion or a retirement, or reports on all data.

A node's ordinary reads and lists show what its configuration selects. They leave out:

- the registers of a bucket that is in `log.buckets`, and the log's entries of a bucket that is not;
- a whole log that is no longer configured;
- logs and buckets in the origin that are not discovered yet (`TieredNode.awaits_import`).

The first can be read through `TieredNode.stores`. The others cannot, so a decision that depends on them is refused.
Objects that are only at an exclusive origin are in every list (impl/origin/exclusive/overlay.py).
"""

from collections.abc import AsyncIterator

from impl.base.errors import Conflict
from impl.base.model import LOGS_START, Head
from impl.origin.interface import RoutedNode, TieredNode
from impl.services.registers import walk
from impl.services.rules.bucket import path_of


async def require_all_logs(node: RoutedNode) -> None:
    """Raises Conflict if the cluster has had buckets in a log that this node is not configured with."""
    async for path, _ in walk(node, LOGS_START):
        if (name := path.removeprefix(LOGS_START)) != node.log_name:
            raise Conflict(
                f"the log {name} may hold buckets, and is not configured; put the section `log` back, or give up its "
                f"data with `amberio log forget {name}`"
            )


async def require_complete(node: TieredNode) -> None:
    """Raises Conflict unless the node's stores have every head of the cluster, and OriginError."""
    await require_all_logs(node)
    if await node.awaits_import(""):
        raise Conflict("the origin has buckets that may not be discovered yet; try again in a moment")


async def walk_stores(node: TieredNode, prefix: str) -> AsyncIterator[tuple[TieredNode, str, Head]]:
    """Each path with this prefix that has a version, hidden or not, with its store and its head as lists have it."""
    for store in node.stores():
        async for path, head in walk(store, prefix, with_older=True):
            yield store, path, head


def is_hidden(node: TieredNode, store: TieredNode, path: str) -> bool:
    """Whether requests for a path go to another store than this one."""
    return store.is_logged(path) != node.is_logged(path)


async def require_not_hidden(node: TieredNode, bucket: str) -> None:
    """Call this before concluding that a bucket was deleted. Raises Conflict if it may only be hidden."""
    await require_all_logs(node)
    path = path_of(bucket)
    for store in node.stores():
        if is_hidden(node, store, path) and (head := await store.head(path)) is not None and not head.deleted:
            raise Conflict(f"a bucket {bucket} is hidden by log.buckets; what belongs to it is kept")
