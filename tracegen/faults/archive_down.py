"""An outage of the archive, or of a node's route to it: `reset` refuses connections, `stall` never answers."""

import asyncio

from tracegen.core.nemesis import TIMEOUT_S, FaultContext, Seen
from tracegen.faults.archive import behind, counts, end_hanging_requests, ways


class ArchiveDown:
    """See `face.Nemesis`. It takes effect if a probe, sent as the nodes would send it, gets no answer."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.outage = "refuses" if context.spec.how == "reset" else "silent"

    async def hold(self, context: FaultContext) -> Seen:
        archive = behind(context)
        crossings = await asyncio.gather(*(archive.try_way(node, TIMEOUT_S) for node in context.nodes))
        before = counts(context, "outage")
        await context.wait_out()
        wanted = "broken" if context.spec.how == "reset" else "stalled"
        details = (
            f"{node} {crossing.result} {crossing.took_ms:.0f} ms, {now - then} requests of its own"
            for node, crossing, now, then in zip(
                context.nodes, crossings, counts(context, "outage"), before, strict=True
            )
        )
        return Seen(all(crossing.result == wanted for crossing in crossings), "; ".join(details))

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.outage = None
        end_hanging_requests(context)
