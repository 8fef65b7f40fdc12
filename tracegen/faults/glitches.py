"""Single calls of a node are late or fail: to other nodes, to its disks and to the archive.

Rare calls are hit as often as common ones (`backend/sim/glitching.py`).
"""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.powers import simulated


class Glitches:
    """See `face.Nemesis`. It takes effect if calls were hit."""

    async def strike(self, context: FaultContext) -> None:
        """Glitches begin one by one, while the fault lasts."""

    async def hold(self, context: FaultContext) -> Seen:
        spec, glitching = context.spec, simulated(context).glitching
        count = await glitching.run(context.nodes, spec.period_s, spec.delay_ms / 1000, context.end_s, context.seed)
        return Seen(count > 0, f"{count} glitches hit calls")

    async def heal(self, context: FaultContext) -> None:
        """No glitch outlasts the fault."""
