"""Bit rot: bits flip in parts on a node's disk. No client may get these bytes; other replicas have the right ones.

The harness does not repair them: the node must detect and repair them itself.
"""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.damaged_parts import damage_parts
from tracegen.faults.powers import simulated


class BitRot:
    """See `face.Nemesis`. It takes effect if parts on every disk no longer match their names."""

    async def strike(self, context: FaultContext) -> None:
        pass

    async def hold(self, context: FaultContext) -> Seen:
        async def flip(node: str) -> bool:
            disk = simulated(context).disk(node)
            digest = disk.rot()
            return digest is not None and disk.is_corrupt(digest)

        return await damage_parts(context, flip, "parts in which a bit flipped")

    async def heal(self, context: FaultContext) -> None:
        pass
