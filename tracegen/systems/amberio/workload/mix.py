"""Chooses a client's next operation and its body, and when it starts: after thinking, on arrival, or as listed."""

import asyncio
import hashlib
import itertools
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from tracegen.core.workload import LoadPhase
from tracegen.systems.amberio.operations import Listed
from tracegen.systems.amberio.scenario import LoadShape

BACKLOG_MAX: Final = 1000


@dataclass(frozen=True)
class Intention:
    """The operation that a client will perform next; `kind` is one of those in a scenario's mix.

    `listed` is its entry if operations are listed; it then determines everything.
    """

    kind: str
    path: str
    size_bytes: int
    is_hot: bool
    roams: bool
    think_s: float
    listed: Listed | None = None


class OperationSource(Protocol):
    """The source of a client's operations; `next` returns None when there are no more."""

    def next(self) -> Intention | None: ...


class Mix:
    """Draws operations for one client. All clients of a run share the keys."""

    def __init__(self, workload: LoadShape, keys: Sequence[str], draw: random.Random) -> None:
        self._workload = workload
        self._draw = draw
        self._keys = keys
        self._kinds = tuple(workload.mix)
        self._kind_weights = tuple(itertools.accumulate(workload.mix.values()))
        self._size_weights = tuple(itertools.accumulate(size.weight for size in workload.sizes))

    def next(self) -> Intention:
        draw, workload = self._draw, self._workload
        is_hot = draw.random() < workload.hot_share
        at = draw.randrange(workload.hot_keys) if is_hot and workload.hot_keys else draw.randrange(workload.keys)
        (size,) = draw.choices(workload.sizes, cum_weights=self._size_weights)
        (kind,) = draw.choices(self._kinds, cum_weights=self._kind_weights)
        return Intention(
            kind=kind,
            path=self._keys[at],
            size_bytes=draw.randint(size.min_bytes, size.max_bytes),
            is_hot=at < workload.hot_keys,
            roams=draw.random() < workload.roam,
            think_s=draw.expovariate(1000 / workload.think_ms) if workload.think_ms else 0.0,
        )


class Script:
    """Returns the listed operations in order."""

    def __init__(self, operations: Sequence[Listed], prefix: str) -> None:
        self._left = iter(operations)
        self._prefix = prefix

    def next(self) -> Intention | None:
        listed = next(self._left, None)
        if listed is None:
            return None
        return Intention(
            kind=listed.kind,
            path=self._prefix + listed.key,
            size_bytes=listed.size_bytes,
            is_hot=False,
            roams=False,
            think_s=0.0,
            listed=listed,
        )


Pace = Callable[[Intention], Awaitable[None]]
"""Waits until a client may start this operation."""


async def think(intention: Intention) -> None:
    """A closed loop: the client thinks between a response and its next request."""
    await asyncio.sleep(intention.think_s)


def as_listed(phase: LoadPhase) -> Pace:
    """Listed operations: each has its time. A client that is late continues at once."""

    async def pace(intention: Intention) -> None:
        assert intention.listed is not None, f"a {intention.kind} that is not listed"
        await phase.until(intention.listed.at_s)

    return pace


class Arrivals:
    """An open loop: operations arrive as a Poisson process, and the next free client takes each.

    The backlog is bounded; operations that arrive when it is full are dropped.
    """

    def __init__(self, rate_per_s: float, draw: random.Random) -> None:
        self._rate_per_s = rate_per_s
        self._draw = draw
        self._backlog: asyncio.Queue[None] = asyncio.Queue(BACKLOG_MAX)

    async def run(self, duration_s: float, clients: int, is_extended: Callable[[], bool]) -> None:
        """Let operations arrive for this long, and while `is_extended`. Then wake all clients, so that they stop."""
        clock = asyncio.get_running_loop().time
        next_s = clock()
        end_s = next_s + duration_s
        while (next_s := next_s + self._draw.expovariate(self._rate_per_s)) < end_s or is_extended():
            await asyncio.sleep(max(0.0, next_s - clock()))
            if not self._backlog.full():
                self._backlog.put_nowait(None)
        await asyncio.sleep(max(0.0, end_s - clock()))
        for _ in range(clients):
            await self._backlog.put(None)

    async def pace(self, intention: Intention) -> None:
        await self._backlog.get()


def body(seed: int, client: str, operation: int, size_bytes: int) -> bytes:
    """`size_bytes` bytes that no other operation of the run writes, unless the body is very short."""
    return hashlib.shake_128(f"{seed}/{client}/{operation}".encode()).digest(size_bytes)
