"""A node's wall clock jumps, and jumps back at the end. Nothing may depend on it for order or time-outs."""

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.powers import with_clocks


class ClockJump:
    """See `face.Nemesis`. It takes effect if the node has recorded a wrong time."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            with_clocks(context).set_skew_ms(node, context.spec.skew_ms)

    async def hold(self, context: FaultContext) -> Seen:
        await context.wait_out()
        return await seen_skew(context, abs(context.spec.skew_ms) / 2)

    async def heal(self, context: FaultContext) -> None:
        for node in context.nodes:
            with_clocks(context).set_skew_ms(node, 0.0)


async def seen_skew(context: FaultContext, least_ms: float) -> Seen:
    """Are the times that the nodes recorded wrong by at least this much?"""
    stamped = {node: await with_clocks(context).stamped_skew_ms(node) for node in context.nodes}
    bit = all(skew_ms is not None and abs(skew_ms) >= least_ms for skew_ms in stamped.values())
    details = (
        f"{node} {'wrote no time' if skew_ms is None else f'wrote a time that is {skew_ms:+,.0f} ms off'}"
        for node, skew_ms in stamped.items()
    )
    return Seen(bit, ", ".join(details))
