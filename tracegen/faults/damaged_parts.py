"""What bit rot and bad sectors have in common: part after part is damaged while the fault lasts."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from tracegen.core.nemesis import FaultContext, Seen

LOOK_AGAIN_S: Final = 0.05


async def damage_parts(context: FaultContext, damage: Callable[[str], Awaitable[bool]], what: str) -> Seen:
    """Call `damage` with each node over and over until the fault ends; it returns whether it damaged a part.

    A node may have no part yet, or get newer ones, which are more likely to be read.
    """
    clock = asyncio.get_running_loop().time
    damaged = dict.fromkeys(context.nodes, 0)
    while True:
        for node in context.nodes:
            damaged[node] += await damage(node)
        if clock() + LOOK_AGAIN_S >= context.end_s:
            break
        await asyncio.sleep(LOOK_AGAIN_S)
    await context.wait_out()
    return Seen(all(damaged.values()), f"{what}: " + ", ".join(f"{node} {count}" for node, count in damaged.items()))
