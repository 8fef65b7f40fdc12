"""A machine loses power: unsynced data on its disk is lost or torn, and its peers get no notice."""

from tracegen.core.nemesis import FaultContext, Seen, start_gone
from tracegen.faults.powers import with_power


class PowerCut:
    """See `face.Nemesis`."""

    def __init__(self) -> None:
        self._unsynced: dict[str, int] = {}

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            self._unsynced[node] = await with_power(context).cut_power(node)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        states = {node: context.cluster.state(node) for node in context.nodes}
        bit = all(state == "gone" for state in states.values())
        return Seen(bit, ", ".join(f"{node} {states[node]}, {self._unsynced[node]} writes unsynced" for node in states))

    async def heal(self, context: FaultContext) -> None:
        await start_gone(context)
