"""Links that drop, duplicate and reorder frames, as a datagram network would: the protocol must tolerate it.

Some frames are altered, too, as by an attacker on the network: this must end the connection, and have no other effect.
"""

from tracegen.core.nemesis import FaultContext, Seen, open_all
from tracegen.faults.powers import simulated


class Mangle:
    """See `face.Nemesis`. It takes effect if frames were mangled."""

    async def strike(self, context: FaultContext) -> None:
        spec = context.spec
        for link in context.links:
            shares = (spec.drop_share, spec.double_share, spec.overtake_share, spec.alter_share)
            simulated(context).frames(*link).mangle(*shares)

    async def hold(self, context: FaultContext) -> Seen:
        ways = [simulated(context).frames(*link) for link in context.links]
        before = sum(way.mangled_frames for way in ways)
        await context.wait_out()
        mangled = sum(way.mangled_frames for way in ways) - before
        return Seen(mangled > 0, f"{mangled} frames mangled on {len(ways)} links")

    async def heal(self, context: FaultContext) -> None:
        open_all(context)
