"""A node's wall clock runs too fast or too slow: it drifts in steps, and is corrected at the end."""

import asyncio

from tracegen.core.nemesis import FaultContext, Seen
from tracegen.faults.clock_jump import seen_skew
from tracegen.faults.powers import with_clocks


class ClockSkew:
    """See `face.Nemesis`. It takes effect if the node has recorded a wrong time."""

    async def strike(self, context: FaultContext) -> None:
        pass

    async def hold(self, context: FaultContext) -> Seen:
        clock = asyncio.get_running_loop().time
        spec, began_s = context.spec, clock()
        while (now_s := clock()) < context.end_s:
            share = (now_s - began_s) / spec.for_s
            for node in context.nodes:
                with_clocks(context).set_skew_ms(node, spec.skew_ms * share)
            await asyncio.sleep(min(spec.period_s, context.end_s - now_s))
        return await seen_skew(context, abs(spec.skew_ms) / 10)

    async def heal(self, context: FaultContext) -> None:
        for node in context.nodes:
            with_clocks(context).set_skew_ms(node, 0.0)
