"""How much of an exclusive bucket's bodies a node has as their replica, for the bucket's status.

No register says whether its parts are evicted, so this reads the bucket's rows and looks for the files. A large bucket
is measured in the background, for a small share of the time, and the last result is reported meanwhile.
"""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from impl.base.model import VERSIONS_START, Head, replicated
from impl.node.context import NodeContext
from impl.storage.footprint import inline_bytes

WAIT_S: Final = 1.0
REUSE_FACTOR: Final = 20
"""The time for which a measurement that took more than WAIT_S is reused, as a multiple of its duration."""


async def heads_below(context: NodeContext, prefix: str, rows: int) -> AsyncIterator[list[tuple[str, Head]]]:
    """Yield this node's heads below a path prefix, in pages of up to `rows` pairs of path and head.

    Only imported heads are sure to have their inline bodies. Raises InternalError if the database cannot be read.
    """
    if (exact := (await context.store.registers.read_or_bypass(prefix)).head) is not None:
        yield [(prefix, exact)]
    after: str | None = prefix
    while after is not None and after.startswith(prefix):
        page = await context.store.queries.footprint_page(after, rows)
        yield [(row.path, head) for row in page.intact if (head := row.register.head) and row.path.startswith(prefix)]
        after = page.next_after


@dataclass
class _Measurement:
    size_bytes: int = 0
    task: asyncio.Task[None] | None = None
    again_s: float = 0.0


class ReplicaUsage:
    """The component that measures how many bytes of an exclusive bucket's bodies a node stores as their replica."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._last: dict[str, _Measurement] = {}

    async def of(self, bucket: str) -> int:
        """Return the size of the bodies of a bucket's versions on this node, whether they are shipped or not.

        If measuring takes more than WAIT_S, the previous result is returned, which is zero at first. Raises
        InternalError if the node's storage cannot be read.
        """
        last = self._last.setdefault(bucket, _Measurement())
        if last.task is None or (last.task.done() and self._context.clock.monotonic_s() >= last.again_s):
            last.task = asyncio.get_running_loop().create_task(self._measure(bucket, last))
        for done in (await asyncio.wait([last.task], timeout=WAIT_S))[0]:
            done.result()
        return last.size_bytes

    async def close(self) -> None:
        """Cancel the measurements in progress."""
        tasks = [each.task for each in self._last.values() if each.task]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _measure(self, bucket: str, into: _Measurement) -> None:
        context, began_s = self._context, self._context.clock.monotonic_s()
        size_bytes = 0
        for prefix in (f"{bucket}/", f"{VERSIONS_START}{bucket}/"):
            async for page in heads_below(context, prefix, context.settings.advanced.scan_page_rows):
                for path, head in page:
                    size_bytes += inline_bytes(head) + await self._part_bytes(path, head)
        into.size_bytes = size_bytes
        if (took_s := context.clock.monotonic_s() - began_s) > WAIT_S:
            into.again_s = began_s + REUSE_FACTOR * took_s

    async def _part_bytes(self, path: str, head: Head) -> int:
        if not (sizes := {ref.digest: ref.size_bytes for ref in replicated(head.parts)}):
            return 0
        missing = await self._context.parts.missing(self._context.topology.locate(path)[0], list(sizes))
        return sum(sizes.values()) - sum(sizes[digest] for digest in missing)
