"""A slow disk: each operation on it takes longer, one after the other; or only syncs do."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.powers import with_slow_disks


class SlowDisk:
    """See `face.Nemesis`. It takes effect if operations of the node had to wait."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            disk = with_slow_disks(context).disk(node)
            disk.delays_only_syncs = context.spec.slows == "syncs"
            disk.delay_s, disk.jitter_s = context.spec.delay_ms / 1000, context.spec.delay_jitter_ms / 1000

    async def hold(self, context: FaultContext) -> Seen:
        disks = {node: with_slow_disks(context).disk(node) for node in context.nodes}
        before = {node: disk.slowed for node, disk in disks.items()}
        await context.wait_out()
        slowed = {node: disk.slowed - before[node] for node, disk in disks.items()}
        return Seen(all(slowed.values()), ", ".join(f"{node} waited {count} times" for node, count in slowed.items()))

    async def heal(self, context: FaultContext) -> None:
        for node in context.nodes:
            disk = with_slow_disks(context).disk(node)
            disk.delay_s = disk.jitter_s = 0.0
