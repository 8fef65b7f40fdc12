"""A machine's disk dies and is replaced by an empty one: everything that the node stored and promised is lost."""

from tracegen.core.nemesis import FaultContext, Seen, start_gone


class DiskLost:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._lost: dict[str, int] = {}

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            await context.cluster.kill(node)
            self._lost[node] = await context.cluster.lose_disk(node)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        states = {node: context.cluster.state(node) for node in context.nodes}
        bit = all(state == "gone" and self._lost[node] > 0 for node, state in states.items())
        return Seen(bit, ", ".join(f"{node} {state}, {self._lost[node]} files lost" for node, state in states.items()))

    async def heal(self, context: FaultContext) -> None:
        await start_gone(context)
