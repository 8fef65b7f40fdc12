"""Dropped connections: in each period all connections of the links are reset once. Nodes may reconnect at once."""

import asyncio
from typing import Final

from tracegen.core.nemesis import FaultContext, Seen

OPENING_S: Final = 0.03  # time for the probe to connect
RESET_S: Final = 1.0


class Drop:
    """See `face.Nemesis`. It takes effect if nodes had connections, and each reset was seen by the probe."""

    async def strike(self, context: FaultContext) -> None:
        pass

    async def hold(self, context: FaultContext) -> Seen:
        clock = asyncio.get_running_loop().time
        times, of_nodes, resets_seen = 0, 0, 0
        while clock() < context.end_s:
            turn_s = min(clock() + context.spec.period_s, context.end_s)
            probe = asyncio.create_task(context.cluster.is_link_reset(*context.links[0], RESET_S))
            await asyncio.sleep(OPENING_S)
            of_nodes += sum(context.cluster.wire(*link).drop_connections() for link in context.links) - 1
            times += 1
            resets_seen += await probe
            await asyncio.sleep(max(0.0, turn_s - clock()))
        text = f"{of_nodes} connections of nodes reset in {times} turns, {resets_seen} of the probe's own"
        return Seen(of_nodes > 0 and resets_seen == times, text)

    async def heal(self, context: FaultContext) -> None:
        pass
