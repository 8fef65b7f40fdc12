"""SIGSTOP: the process stops with its connections open, as in a long garbage collection or on a frozen machine.

When it resumes, it does not know that time has passed, and sends what it was about to send.
"""

import asyncio
from typing import Final

from tracegen.core.nemesis import FaultContext, Seen

SETTLE_S: Final = 0.02  # the kernel stops a process soon, but not at once


class Pause:
    """See `face.Nemesis`."""

    async def strike(self, context: FaultContext) -> None:
        for node in context.nodes:
            context.cluster.pause(node)

    async def hold(self, context: FaultContext) -> Seen:
        await asyncio.sleep(SETTLE_S)
        first = [context.cluster.state(node) for node in context.nodes]
        await context.wait_out()
        last = [context.cluster.state(node) for node in context.nodes]
        details = (f"{node} {a} at first, {b} at last" for node, a, b in zip(context.nodes, first, last, strict=True))
        return Seen({*first, *last} == {"paused"}, "; ".join(details))

    async def heal(self, context: FaultContext) -> None:
        for node in context.nodes:
            context.cluster.resume(node)
