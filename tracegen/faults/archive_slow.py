"""A slow archive: each request is delayed."""

import asyncio

from tracegen.core.nemesis import PATIENCE_S, Scene, Seen
from tracegen.faults.archive import behind, ways


class ArchiveSlow:
    """See `face.Nemesis`. It takes effect if a probe, sent as the nodes would send it, is delayed as planned."""

    async def strike(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.slow_s = scene.spec.delay_ms / 1000
            way.faults.slow_jitter_s = scene.spec.delay_jitter_ms / 1000

    async def hold(self, scene: Scene) -> Seen:
        archive, spec = behind(scene), scene.spec
        # allow for a busy machine
        patience_s = 4 * PATIENCE_S + 2 * (spec.delay_ms + spec.delay_jitter_ms) / 1000
        crossings = await asyncio.gather(*(archive.try_way(node, patience_s) for node in scene.nodes))
        await scene.wait_out()
        bit = all(crossing.result == "answered" and crossing.took_ms >= spec.delay_ms for crossing in crossings)
        details = (
            f"{node} {crossing.result} {crossing.took_ms:.0f} ms"
            for node, crossing in zip(scene.nodes, crossings, strict=True)
        )
        return Seen(bit, ", ".join(details))

    async def heal(self, scene: Scene) -> None:
        for way in ways(scene):
            way.faults.slow_s = way.faults.slow_jitter_s = 0.0
