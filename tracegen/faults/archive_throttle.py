"""The archive throttles: some requests are refused with 503 SlowDown, and have no effect."""

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.archive import watch, ways


class ArchiveThrottle:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.throttle = scene.spec.share

    async def hold(self, scene: Scene) -> Seen:
        return await watch(scene, "throttle")

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.throttle = 0.0
