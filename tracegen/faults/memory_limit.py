"""A node gets hardly more memory than it uses: the kernel reclaims its caches, and then kills it (OOM)."""

from tracegen.core.nemesis import Scene, Seen, start_gone
from tracegen.faults.powers import with_memory


class MemoryLimit:
    """See `face.Nemesis`. It takes effect if the node has hit its limit."""

    async def strike(self, scene: Scene) -> None:
        for node in scene.nodes:
            await with_memory(scene).limit_memory(node, scene.spec.room_bytes)

    async def hold(self, scene: Scene) -> Seen:
        await scene.wait_out()
        cluster = with_memory(scene)
        refusals = {node: await cluster.memory_refusals(node) for node in scene.nodes}
        details = (f"{node} met its limit {count} times, {cluster.state(node)}" for node, count in refusals.items())
        return Seen(all(refusals.values()), ", ".join(details))

    async def heal(self, scene: Scene) -> None:
        for node in scene.nodes:
            await with_memory(scene).unlimit_memory(node)
        await start_gone(scene)
