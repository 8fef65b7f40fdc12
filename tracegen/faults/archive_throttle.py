"""The archive throttles: some requests are refused with 503 SlowDown, and have no effect."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.archive import watch, ways


class ArchiveThrottle:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.throttle = context.spec.share

    async def hold(self, context: FaultContext) -> Seen:
        return await watch(context, "throttle")

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.throttle = 0.0
