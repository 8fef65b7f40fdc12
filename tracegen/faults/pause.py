"""SIGSTOP: the process stops with its connections open, as in a long garbage collection or on a frozen machine.

When it resumes, it does not know that time has passed, and sends what it was about to send.
"""

import asyncio
from typing import Final

from tracegen.core.nemesis import Scene, Seen

SETTLE_S: Final = 0.02  # the kernel stops a process soon, but not at once


class Pause:
    """See `face.Nemesis`."""

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            scene.cluster.pause(node)

    async def hold(self, scene: Scene) -> Seen:
        await asyncio.sleep(SETTLE_S)
        first = [scene.cluster.state(node) for node in scene.nodes]
        await scene.wait_out()
        last = [scene.cluster.state(node) for node in scene.nodes]
        details = (f"{node} {a} at first, {b} at last" for node, a, b in zip(scene.nodes, first, last, strict=True))
        return Seen({*first, *last} == {"paused"}, "; ".join(details))

    async def heal(self, scene: Scene) -> None:
        for node in scene.nodes:
            scene.cluster.resume(node)
