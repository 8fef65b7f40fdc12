"""Lost answers from the archive: some requests are carried out, but their senders get no answer."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.archive import end_hanging_requests, watch, ways


class ArchiveLostResponse:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.lose = context.spec.share

    async def hold(self, context: FaultContext) -> Seen:
        return await watch(context, "lose")

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.lose = 0.0
        end_hanging_requests(context)
