"""Decides when a client starts its next operation: after thinking (closed loop), on arrival (open), or as listed."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final

from tracegen.core.workload import LoadPhase
from tracegen.systems.amberio.workload.mix import Intention

Pace = Callable[[Intention], Awaitable[None]]
"""Waits until a client may start this operation."""

BACKLOG_MAX: Final = 1000


async def think(intention: Intention) -> None:
    """A closed loop: the client thinks between an answer and its next request."""
    await asyncio.sleep(intention.think_s)


def as_listed(phase: LoadPhase) -> Pace:
    """Listed operations: each has its time. A client that is late continues at once."""

    async def pace(intention: Intention) -> None:
        assert intention.listed is not None, f"a {intention.kind} that is not listed"
        await phase.until(intention.listed.at_s)

    return pace


class Arrivals:
    """An open loop: operations arrive as a Poisson process, and the next free client takes each.

    The backlog is bounded; `shed` counts the operations that arrived when it was full.
    """

    def __init__(self, rate_per_s: float, draw: random.Random) -> None:
        self._rate_per_s = rate_per_s
        self._draw = draw
        self._backlog: asyncio.Queue[None] = asyncio.Queue(BACKLOG_MAX)
        self.shed = 0

    async def run(self, duration_s: float, clients: int, is_extended: Callable[[], bool]) -> None:
        """Let operations arrive for this long, and while `is_extended`. Then wake all clients, so that they stop."""
        clock = asyncio.get_running_loop().time
        next_s = clock()
        end_s = next_s + duration_s
        while (next_s := next_s + self._draw.expovariate(self._rate_per_s)) < end_s or is_extended():
            await asyncio.sleep(max(0.0, next_s - clock()))
            if self._backlog.full():
                self.shed += 1
            else:
                self._backlog.put_nowait(None)
        await asyncio.sleep(max(0.0, end_s - clock()))
        for _ in range(clients):
            await self._backlog.put(None)

    async def pace(self, intention: Intention) -> None:
        await self._backlog.get()
