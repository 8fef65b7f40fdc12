"""A partition: no byte passes between the nodes hit and the others, in either direction.

`reset` breaks connections, so that both sides notice at once. `stall` gives no sign, and the bytes held back arrive
late.
"""

from tracegen.core.nemesis import FaultContext, Seen, open_all, probe_results, try_all


class Partition:
    """See `face.Nemesis`."""

    async def strike(self, context: FaultContext) -> None:
        for link in context.links:
            wire = context.cluster.wire(*link)
            if context.spec.how == "reset":
                wire.cut()
            else:
                wire.stall()

    async def hold(self, context: FaultContext) -> Seen:
        crossings = await try_all(context, context.links)
        await context.wait_out()
        wanted = "broken" if context.spec.how == "reset" else "stalled"
        # a dead node would look partitioned, too
        alive = all(context.cluster.state(node) == "running" for link in context.links for node in link)
        bit = alive and bool(crossings) and all(crossing.result == wanted for crossing in crossings)
        return Seen(bit, probe_results(context.links, crossings) + ("" if alive else "; but not every node runs"))

    async def heal(self, context: FaultContext) -> None:
        open_all(context)
