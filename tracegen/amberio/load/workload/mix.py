"""The choice of a client's next operation, of its body, and of the time at which it starts."""

import asyncio
import hashlib
import itertools
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from tracegen.amberio.scenarios.operations import Listed
from tracegen.amberio.scenarios.scenario import LoadShape
from tracegen.core.workload import LoadPhase

BACKLOG_MAX: Final = 1000
STAGGER_S: Final = 0.01
"""The mean delay of a client in lockstep. It is about as long as an operation, so operations overlap in every way."""


@dataclass(frozen=True)
class Intention:
    """The operation that a client will perform next.

    Attributes:
        kind: A kind of operation from a scenario's mix, such as "get_range".
        is_hot: Whether the path is one of the contended keys, whose writes are not retried.
        roams: Whether the request goes to a random node instead of the client's own.
        think_s: The pause before the operation, in a closed loop.
        listed: The scenario's entry if the scenario lists its operations. The entry then replaces all random choices.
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
    """An endless source of random operations for one client, weighted as the workload says.

    All clients of a run share the keys.
    """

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
    """A source that supplies a fixed list of operations in order, with `prefix` put before each key."""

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
"""A function that waits until a client may start the given operation."""


async def think(intention: Intention) -> None:
    """Sleep for an operation's think time. This paces a closed loop, in which a client pauses after each response."""
    await asyncio.sleep(intention.think_s)


async def pause(load: LoadShape, think_s: float) -> None:
    """Wait until a client's next operation, for which it has drawn the think time `think_s`.

    In lockstep, the wait lasts until the next multiple of the mean think time, and `think_s` only staggers the clients.
    """
    if load.loop == "lockstep" and (period_s := load.think_ms / 1000):
        think_s = -asyncio.get_running_loop().time() % period_s + STAGGER_S * think_s / period_s
    await asyncio.sleep(think_s)


def as_listed(phase: LoadPhase) -> Pace:
    """Return a function that waits until a listed operation's scheduled time. A late client continues at once."""

    async def pace(intention: Intention) -> None:
        assert intention.listed is not None, f"a {intention.kind} that is not listed"
        await phase.until(intention.listed.at_s)

    return pace


class Arrivals:
    """The pacing of an open loop: operations arrive as a Poisson process, and the next free client takes each.

    The backlog is bounded; operations that arrive when it is full are dropped.
    """

    def __init__(self, rate_per_s: float, draw: random.Random) -> None:
        self._rate_per_s = rate_per_s
        self._draw = draw
        self._backlog: asyncio.Queue[None] = asyncio.Queue(BACKLOG_MAX)

    async def run(self, duration_s: float, clients: int, is_extended: Callable[[], bool]) -> None:
        """Generate arrivals for `duration_s`, and longer while `is_extended()` is true.

        Afterwards, each of the `clients` is woken once more, so that it notices the end of the load.
        """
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
    """Return the reproducible pseudo-random body of a client's operation. It is unique unless it is very short."""
    return hashlib.shake_128(f"{seed}/{client}/{operation}".encode()).digest(size_bytes)
