"""Half-open connections: one end is gone, and what the other end sends vanishes without notice.

After the fault, the next data on such a connection is answered with a reset, as from a machine that does not know it.
"""

from tracegen.core.nemesis import FaultContext, Seen, open_all
from tracegen.faults.powers import simulated


class HalfOpen:
    """See `face.Nemesis`. It takes effect if data was sent to ends that no longer exist."""

    def __init__(self) -> None:
        self._halved = 0

    async def strike(self, context: FaultContext) -> None:
        self._halved = sum(simulated(context).frames(*link).halve() for link in context.links)

    async def hold(self, context: FaultContext) -> Seen:
        ways = [simulated(context).frames(*link) for link in context.links]
        before = sum(way.vanished_bytes for way in ways)
        await context.wait_out()
        vanished = sum(way.vanished_bytes for way in ways) - before
        return Seen(vanished > 0, f"{self._halved} connections half open, {vanished} bytes sent and lost")

    async def heal(self, context: FaultContext) -> None:
        open_all(context)
