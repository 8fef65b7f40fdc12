"""A machine loses power: unsynced data on its disk is lost or torn, and its peers get no notice."""

from tracegen.core.nemesis import Scene, Seen, start_gone
from tracegen.faults.powers import with_power


class PowerCut:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._unsynced: dict[str, int] = {}

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            self._unsynced[node] = await with_power(scene).cut_power(node)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        states = {node: scene.cluster.state(node) for node in scene.nodes}
        bit = all(state == "gone" for state in states.values())
        return Seen(bit, ", ".join(f"{node} {states[node]}, {self._unsynced[node]} writes unsynced" for node in states))

    async def heal(self, scene: Scene) -> None:
        await start_gone(scene)
