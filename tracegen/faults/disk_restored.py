"""A disk is restored from a backup during operation: its node forgets what it has promised and accepted since.

The backup is made when the fault begins, and restored when it ends.
"""

from tracegen.core.nemesis import FaultContext, Seen, start_gone


class DiskRestored:
    """See `face.Nemesis`. It takes effect if the disk had changed since the backup."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            await context.cluster.copy_disk(node)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        changed = {}
        for node in context.nodes:
            await context.cluster.kill(node)
            changed[node] = await context.cluster.restore_disk(node)
        details = ", ".join(f"{node} put back, {count} files differ" for node, count in changed.items())
        return Seen(all(changed.values()), details)

    async def heal(self, context: FaultContext) -> None:
        await start_gone(context)
