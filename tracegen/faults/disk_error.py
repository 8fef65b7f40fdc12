"""A failing disk (EIO): the node must stop rather than answer from memory.

Data that a failed sync should have made durable may be there or not. Once the disk works again, the node is restarted.
"""

from tracegen.core.nemesis import FaultContext, Seen, all_started
from tracegen.faults.powers import SimulatedCluster, simulated


class DiskError:
    """See `face.Nemesis`. It takes effect if calls of the node fail. A failed write stops the node."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            simulated(context).disk(node).is_failing = True

    async def hold(self, context: FaultContext) -> Seen:
        cluster = simulated(context)
        before = {node: cluster.disk(node).refusals for node in context.nodes}
        await context.wait_out()
        failed = {node: cluster.disk(node).refusals - before[node] for node in context.nodes}
        details = (f"{node} had {count} errors, {cluster.state(node)}" for node, count in failed.items())
        return Seen(all(failed.values()), ", ".join(details))

    async def heal(self, context: FaultContext) -> None:
        """Repair all disks at once, and start each node that has stopped or is about to stop."""
        cluster = simulated(context)
        for node in context.nodes:
            cluster.disk(node).is_failing = False
        await all_started(self._bring_back(cluster, node) for node in context.nodes)

    async def _bring_back(self, cluster: SimulatedCluster, node: str) -> None:
        """Start a node that has stopped, unless its disk fails again by now: that fault will start it again."""
        await cluster.settle(node)
        if cluster.state(node) == "gone" and not cluster.disk(node).is_failing:
            await cluster.start_node(node)
