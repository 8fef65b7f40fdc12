"""A machine's disk dies and is replaced by an empty one: everything that the node stored and promised is lost."""

from tracegen.core.nemesis import Scene, Seen, start_gone


class DiskLost:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._lost: dict[str, int] = {}

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            await scene.cluster.kill(node)
            self._lost[node] = await scene.cluster.lose_disk(node)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        states = {node: scene.cluster.state(node) for node in scene.nodes}
        bit = all(state == "gone" and self._lost[node] > 0 for node, state in states.items())
        return Seen(bit, ", ".join(f"{node} {state}, {self._lost[node]} files lost" for node, state in states.items()))

    async def heal(self, scene: Scene) -> None:
        await start_gone(scene)
