"""SIGKILL: the process ends between two instructions, and loses everything that it had not written."""

import signal

from tracegen.core.nemesis import Scene, Seen, start_gone


class Kill:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._codes: dict[str, int] = {}

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            self._codes[node] = await scene.cluster.kill(node)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        states = {node: scene.cluster.state(node) for node in scene.nodes}
        bit = all(states[node] == "gone" and self._codes[node] == -signal.SIGKILL for node in scene.nodes)
        return Seen(bit, ", ".join(f"{node} exit code {self._codes[node]}, {states[node]}" for node in scene.nodes))

    async def heal(self, scene: Scene) -> None:
        await start_gone(scene)
