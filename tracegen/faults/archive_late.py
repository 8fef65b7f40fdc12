"""Late writes to the archive: some are held back, and arrive after writes that were sent later.

They may arrive after the fault is over, too.
"""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.archive import watch, ways


class ArchiveLate:
    """See `face.Nemesis`. It takes effect if it hits requests of the nodes."""

    async def strike(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.late = context.spec.share
            way.faults.late_s = context.spec.late_s

    async def hold(self, context: FaultContext) -> Seen:
        return await watch(context, "late")

    async def heal(self, context: FaultContext) -> None:
        for way in ways(context):
            way.faults.late = 0.0
