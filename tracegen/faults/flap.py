"""A flapping link: alternately down and up for a period each, so that nodes that reconnect are cut off again."""

import asyncio
from typing import Final

from tracegen.core.nemesis import FaultContext, Seen, open_all, try_all

PROBE_S: Final = 0.15


class Flap:
    """See `face.Nemesis`. It takes effect if links were seen down in a down period, and up in an up period."""

    def __init__(self) -> None:
        self._is_down = True

    async def strike(self, context: FaultContext) -> None:
        self._down(context)

    async def hold(self, context: FaultContext) -> Seen:
        clock = asyncio.get_running_loop().time
        downs, ups = 0, 0
        while clock() < context.end_s:
            turn_s = min(clock() + context.spec.period_s, context.end_s)
            crossings = await try_all(context, context.links, min(PROBE_S, context.spec.period_s))
            answered = [crossing.result == "answered" for crossing in crossings]
            downs += self._is_down and not any(answered)
            ups += not self._is_down and all(answered)
            await asyncio.sleep(max(0.0, turn_s - clock()))
            self._is_down = not self._is_down
            if self._is_down:
                self._down(context)
            else:
                open_all(context)
        links = ", ".join(f"{source}>{target}" for source, target in context.links)
        return Seen(downs > 0 and ups > 0, f"{links} seen down in {downs} periods and up in {ups}")

    async def heal(self, context: FaultContext) -> None:
        open_all(context)

    def _down(self, context: FaultContext) -> None:
        for link in context.links:
            wire = context.cluster.wire(*link)
            if context.spec.how == "reset":
                wire.cut()
            else:
                wire.stall()
