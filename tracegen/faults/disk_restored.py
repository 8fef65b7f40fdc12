"""A disk is restored from a backup during operation: its node forgets what it has promised and accepted since.

The backup is made when the fault begins, and restored when it ends.
"""

from tracegen.core.nemesis import Scene, Seen, start_gone


class DiskRestored:
    """See `face.Nemesis`. It takes effect if the disk had changed since the backup."""

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            await scene.cluster.copy_disk(node)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        changed = {}
        for node in scene.nodes:
            await scene.cluster.kill(node)
            changed[node] = await scene.cluster.restore_disk(node)
        details = ", ".join(f"{node} put back, {count} files differ" for node, count in changed.items())
        return Seen(all(changed.values()), details)

    async def heal(self, scene: Scene) -> None:
        await start_gone(scene)
