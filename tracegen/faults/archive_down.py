"""An outage of the archive, or of a node's route to it: `reset` refuses connections, `stall` never answers."""

import asyncio

from tracegen.core.nemesis import PATIENCE_S, Scene, Seen
from tracegen.faults.archive import behind, counts, end_hanging_requests, ways


class ArchiveDown:
    """See `face.Nemesis`. It takes effect if a probe, sent as the nodes would send it, gets no answer."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.outage = "refuses" if scene.spec.how == "reset" else "silent"

    async def hold(self, scene: Scene) -> Seen:
        archive = behind(scene)
        crossings = await asyncio.gather(*(archive.try_way(node, PATIENCE_S) for node in scene.nodes))
        before = counts(scene, "outage")
        await scene.wait_out()
        wanted = "broken" if scene.spec.how == "reset" else "stalled"
        details = (
            f"{node} {crossing.result} {crossing.took_ms:.0f} ms, {now - then} requests of its own"
            for node, crossing, now, then in zip(scene.nodes, crossings, counts(scene, "outage"), before, strict=True)
        )
        return Seen(all(crossing.result == wanted for crossing in crossings), "; ".join(details))

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.outage = None
        end_hanging_requests(scene)
