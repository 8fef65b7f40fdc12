"""A node's wall clock runs too fast or too slow: it drifts in steps, and is corrected at the end."""

import asyncio

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.clock_jump import seen_skew
from tracegen.faults.powers import with_clocks


class ClockSkew:
    """See `face.Nemesis`. It takes effect if the node has recorded a wrong time."""

    async def strike(self, scene: Scene) -> None:
        pass

    async def hold(self, scene: Scene) -> Seen:
        clock = asyncio.get_running_loop().time
        spec, began_s = scene.spec, clock()
        while (now_s := clock()) < scene.end_s:
            share = (now_s - began_s) / spec.for_s
            for node in scene.nodes:
                with_clocks(scene).set_skew_ms(node, spec.skew_ms * share)
            await asyncio.sleep(min(spec.period_s, scene.end_s - now_s))
        return await seen_skew(scene, abs(spec.skew_ms) / 10)

    async def heal(self, scene: Scene) -> None:
        for node in scene.nodes:
            with_clocks(scene).set_skew_ms(node, 0.0)
