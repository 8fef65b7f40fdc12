"""Lost answers from the archive: some requests are carried out, but their senders get no answer."""

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.archive import end_hanging_requests, watch, ways


class ArchiveLostAnswer:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.lose = scene.spec.share

    async def hold(self, scene: Scene) -> Seen:
        return await watch(scene, "lose")

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.lose = 0.0
        end_hanging_requests(scene)
