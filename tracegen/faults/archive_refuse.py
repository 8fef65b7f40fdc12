"""The archive denies access to some keys, always the same ones, and accepts all others."""

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.archive import watch, ways


class ArchiveRefuse:
    """See `face.Nemesis`. It takes effect if nodes have requested such a key."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.refuse = scene.spec.share

    async def hold(self, scene: Scene) -> Seen:
        return await watch(scene, "refuse")

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.refuse = 0.0
