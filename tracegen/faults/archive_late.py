"""Late writes to the archive: some are held back, and arrive after writes that were sent later.

They may arrive after the fault is over, too.
"""

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.archive import watch, ways


class ArchiveLate:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.late = scene.spec.share
            way.faults.late_s = scene.spec.late_s

    async def hold(self, scene: Scene) -> Seen:
        return await watch(scene, "late")

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.late = 0.0
