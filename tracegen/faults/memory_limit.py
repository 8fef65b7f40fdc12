"""A node gets hardly more memory than it uses: the kernel reclaims its caches, and then kills it (OOM)."""

from tracegen.core.nemesis import FaultContext, Seen, start_gone
from tracegen.faults.powers import with_memory


class MemoryLimit:
    """See `face.Nemesis`. It takes effect if the node has hit its limit."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            await with_memory(context).limit_memory(node, context.spec.free_bytes)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        cluster = with_memory(context)
        refusals = {node: await cluster.memory_refusals(node) for node in context.nodes}
        details = (f"{node} met its limit {count} times, {cluster.state(node)}" for node, count in refusals.items())
        return Seen(all(refusals.values()), ", ".join(details))

    async def heal(self, context: FaultContext) -> None:
        for node in context.nodes:
            await with_memory(context).unlimit_memory(node)
        await start_gone(context)
