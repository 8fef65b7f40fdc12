"""Enumeration of all stored heads, for code that decides a deletion or a key's retirement, or reports on all data.

A node's ordinary reads and listings show only the data that its configuration selects. They leave out:

- the registers of a bucket that is in `log.buckets`, and the log entries of a bucket that is not;
- an entire log that is no longer configured;
- logs and buckets at the origin that have not been discovered yet (`TieredNode.awaits_import`).

Data of the first kind is called *hidden*, and can be read through `TieredNode.stores`. The other kinds cannot be read,
so a decision that depends on them is refused. Objects that are only at an exclusive origin appear in every listing
(impl/origin/exclusive/reading/overlay.py).
"""

from collections.abc import AsyncIterator

from impl.base.errors import Conflict
from impl.base.model import LOGS_START, Head
from impl.origin.definition.interface import RoutedNode, TieredNode
from impl.services.registers import walk
from impl.services.rules.bucket import path_of


async def require_all_logs(node: RoutedNode) -> None:
    """Raise `Conflict` if the cluster has stored buckets in an external log that this node is not configured with."""
    async for path, _ in walk(node, LOGS_START):
        if (name := path.removeprefix(LOGS_START)) != node.log_name:
            raise Conflict(
                f"the log {name} may hold buckets, and is not configured; put the section `log` back, or give up its "
                f"data with `amberio log forget {name}`"
            )


async def require_complete(node: TieredNode) -> None:
    """Check that listing the node's stores would find all data of the cluster.

    Raises:
        Conflict: A log that the cluster has used is not configured, or the origin may have undiscovered buckets.
        OriginError: The origin could not be asked.
    """
    await require_all_logs(node)
    if await node.awaits_import(""):
        raise Conflict("the origin has buckets that may not be discovered yet; try again in a moment")


async def walk_stores(node: TieredNode, prefix: str) -> AsyncIterator[tuple[TieredNode, str, Head]]:
    """Yield (store, path, head) for each path with this prefix that has a version, in the registers or the log.

    Paths that the setting `log.buckets` hides from clients are included. As in any listing, the heads have no bodies.
    """
    for store in node.stores():
        async for path, head in walk(store, prefix, with_older=True):
            yield store, path, head


def is_hidden(node: TieredNode, store: TieredNode, path: str) -> bool:
    """Return whether clients cannot see a path in `store`, because the node routes that path to another store."""
    return store.is_logged(path) != node.is_logged(path)


async def require_not_hidden(node: TieredNode, bucket: str) -> None:
    """Raise `Conflict` if a bucket that seems to be missing may only be hidden by the configuration of the log.

    Call this function before concluding that a bucket has been deleted.
    """
    await require_all_logs(node)
    path = path_of(bucket)
    for store in node.stores():
        if is_hidden(node, store, path) and (head := await store.head(path)) is not None and not head.deleted:
            raise Conflict(f"a bucket {bucket} is hidden by log.buckets; what belongs to it is kept")
