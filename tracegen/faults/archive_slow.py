"""A slow archive: each request is delayed."""

import asyncio

from tracegen.core.nemesis import TIMEOUT_S, FaultContext, Seen
from tracegen.faults.archive import behind, ways


class ArchiveSlow:
    """See `face.Nemesis`. It takes effect if a probe, sent as the nodes would send it, is delayed as planned."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.slow_s = context.spec.delay_ms / 1000
            way.faults.slow_jitter_s = context.spec.delay_jitter_ms / 1000

    async def hold(self, context: FaultContext) -> Seen:
        archive, spec = behind(context), context.spec
        # allow for a busy machine
        timeout_s = 4 * TIMEOUT_S + 2 * (spec.delay_ms + spec.delay_jitter_ms) / 1000
        crossings = await asyncio.gather(*(archive.try_way(node, timeout_s) for node in context.nodes))
        await context.wait_out()
        bit = all(crossing.result == "answered" and crossing.took_ms >= spec.delay_ms for crossing in crossings)
        details = (
            f"{node} {crossing.result} {crossing.took_ms:.0f} ms"
            for node, crossing in zip(context.nodes, crossings, strict=True)
        )
        return Seen(bit, ", ".join(details))

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.slow_s = way.faults.slow_jitter_s = 0.0
