"""A graceful restart: on SIGTERM the node drains and stops; it is started again after a while."""

from tracegen.core.nemesis import Scene, Seen, start_gone


class Restart:
    """See `face.Nemesis`. `graceful` are the exit codes of a node that has stopped as it should."""

    def __init__(self, graceful: tuple[int, ...] = (0,)) -> None:
        self._graceful = graceful
        self._codes: dict[str, int] = {}

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            self._codes[node] = await scene.cluster.terminate(node)

    async def hold(self, scene: Scene) -> Seen:
        states = {node: scene.cluster.state(node) for node in scene.nodes}
        await scene.wait_out()
        bit = all(states[node] == "gone" and self._codes[node] in self._graceful for node in scene.nodes)
        return Seen(bit, ", ".join(f"{node} exit code {self._codes[node]}, {states[node]}" for node in scene.nodes))

    async def heal(self, scene: Scene) -> None:
        await start_gone(scene)
