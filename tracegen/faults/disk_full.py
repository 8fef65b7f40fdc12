"""A disk fills up: existing data stays readable, but no new data fits until there is room again."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.powers import with_fillable_disks


class DiskFull:
    """See `face.Nemesis`. It takes effect if the disk has refused writes."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            with_fillable_disks(context).disk(node).leave_free_space(context.spec.free_bytes)

    async def hold(self, context: FaultContext) -> Seen:
        disks = {node: with_fillable_disks(context).disk(node) for node in context.nodes}
        before = {node: disk.refused() for node, disk in disks.items()}
        await context.wait_out()
        refused = {node: disk.refused() - before[node] for node, disk in disks.items()}
        return Seen(
            all(refused.values()), ", ".join(f"{node} refused {count} writes" for node, count in refused.items())
        )

    async def heal(self, context: FaultContext) -> None:
        for node in context.nodes:
            with_fillable_disks(context).disk(node).leave_free_space(None)
