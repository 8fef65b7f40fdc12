"""Connections to the archive break in the middle of a body, either of a request or of an answer."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.archive import watch, ways


class ArchiveCut:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.cut = context.spec.share

    async def hold(self, context: FaultContext) -> Seen:
        return await watch(context, "cut")

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.cut = 0.0
