"""Bad sectors: a node's disk reports errors (EIO) for some parts, until the node has written them again.

The harness does not repair them: the node must get these parts from other replicas.
"""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.damaged_parts import damage_parts
from tracegen.faults.powers import with_bad_sectors


class BadSectors:
    """See `face.Nemesis`. It takes effect if parts on every disk cannot be read."""

    async def strike(self, context: FaultContext) -> None:
        pass

    async def hold(self, context: FaultContext) -> Seen:
        return await damage_parts(context, with_bad_sectors(context).spoil_part, "parts that became unreadable")

    async def heal(self, context: FaultContext) -> None:
        pass
