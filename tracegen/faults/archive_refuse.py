"""The archive denies access to some keys, always the same ones, and accepts all others."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.archive import watch, ways


class ArchiveRefuse:
    """See `face.Nemesis`. It takes effect if nodes have requested such a key."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.refuse = context.spec.share

    async def hold(self, context: FaultContext) -> Seen:
        return await watch(context, "refuse")

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.refuse = 0.0
