"""Bit rot in a node's database: the node is killed, and bits flip in some rows before it is restarted.

No client may get the content of such a row, and the node must not vote on it until it has recovered it from other
replicas. If instead the events have rotted that its trace may still lack, the trace gets none of them: the node treats
the disk as lost, and takes over what the others have.
"""

from tracegen.core.nemesis import Scene, Seen, start_gone


class RottenRows:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._rotten: dict[str, int] = {}

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            await scene.cluster.kill(node)
            self._rotten[node] = await scene.cluster.rot_rows(node, f"{scene.seed}/{node}", scene.spec.table)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        rotten = ", ".join(f"{node} {count}" for node, count in self._rotten.items())
        return Seen(all(self._rotten.values()), f"bits that flipped in {scene.spec.table}: {rotten}")

    async def heal(self, scene: Scene) -> None:
        await start_gone(scene)
