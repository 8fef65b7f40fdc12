"""Connections to the archive break in the middle of a body, either of a request or of an answer."""

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.archive import watch, ways


class ArchiveCut:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.cut = scene.spec.share

    async def hold(self, scene: Scene) -> Seen:
        return await watch(scene, "cut")

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.cut = 0.0
