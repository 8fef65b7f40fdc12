"""Bit rot in a node's database: the node is killed, and bits flip in some rows before it is restarted.

No client may get the content of such a row, and the node must not vote on it until it has recovered it from other
replicas. If instead the events have rotted that its trace may still lack, the trace gets none of them: the node treats
the disk as lost, and takes over what the others have.
"""

from tracegen.core.nemesis import FaultContext, Seen, start_gone


class CorruptRows:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._corrupt: dict[str, int] = {}

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            await context.cluster.kill(node)
            self._corrupt[node] = await context.cluster.corrupt_table_rows(
                node, f"{context.seed}/{node}", context.spec.table
            )

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        corrupt = ", ".join(f"{node} {count}" for node, count in self._corrupt.items())
        return Seen(all(self._corrupt.values()), f"bits that flipped in {context.spec.table}: {corrupt}")

    async def heal(self, context: FaultContext) -> None:
        await start_gone(context)
