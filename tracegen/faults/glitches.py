"""Single calls of a node are late or fail: to other nodes, to its disks and to the archive.

Rare calls are hit as often as common ones (`backend/sim/glitching.py`).
"""

from tracegen.core.nemesis import Scene, Seen
from tracegen.faults.powers import simulated


class Glitches:
    """See `face.Nemesis`. It takes effect if calls were hit."""

    async def strike(self, scene: Scene) -> None:
        """Glitches begin one by one, while the fault lasts."""

    async def hold(self, scene: Scene) -> Seen:
        spec, glitching = scene.spec, simulated(scene).glitching
        count = await glitching.run(scene.nodes, spec.period_s, spec.delay_ms / 1000, scene.end_s, scene.seed)
        return Seen(count > 0, f"{count} glitches hit calls")

    async def heal(self, scene: Scene) -> None:
        """No glitch outlasts the fault."""
