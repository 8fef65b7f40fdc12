"""The interface of a nemesis, and what it gets."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from tracegen.core.cluster import Cluster, Crossing
from tracegen.core.errors import HitByAnotherFault
from tracegen.core.fault_spec import FaultSpec
from tracegen.core.schedule import Link
from tracegen.core.timetable import POLL_S

TIMEOUT_S: Final = 0.3  # the time-out for a request over a stalled link


@dataclass(frozen=True)
class Seen:
    """What a probe saw while the fault lasted. `bit`: did the fault take effect?"""

    bit: bool
    text: str


@dataclass(frozen=True)
class FaultContext:
    """One injection: the nodes and links that it hits, how, and until when, in seconds on the event loop's clock.

    It goes on after `end_s` for as long as `is_extended` says so.
    """

    cluster: Cluster
    spec: FaultSpec
    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    end_s: float
    seed: str
    is_extended: Callable[[], bool] = lambda: False

    async def wait_out(self) -> None:
        """Sleep until the fault's end."""
        await asyncio.sleep(max(0.0, self.end_s - asyncio.get_running_loop().time()))
        while self.is_extended():  # noqa: ASYNC110 # it depends on the clock, too
            await asyncio.sleep(POLL_S)


class Nemesis(Protocol):
    """One kind of fault. `heal` is called even if `strike` or `hold` has failed half-way."""

    async def strike(self, context: FaultContext) -> None: ...

    async def hold(self, context: FaultContext) -> Seen:
        """Check with a probe that the fault takes effect, and let it last until `context.end_s`.

        To extend the fault, it is called again with a later end, except for those in `inject.ONE_SHOT`.
        """
        ...

    async def heal(self, context: FaultContext) -> None: ...


async def try_all(context: FaultContext, links: Sequence[Link], timeout_s: float = TIMEOUT_S) -> list[Crossing]:
    """Probe these links concurrently. Returns the results in their order."""
    return await asyncio.gather(*(context.cluster.try_link(*link, timeout_s) for link in links))


def probe_results(links: Sequence[Link], crossings: Sequence[Crossing]) -> str:
    """The results of probing links, as text: `n1>n2 broken 1 ms, n2>n1 stalled 300 ms`."""
    return ", ".join(
        f"{source}>{target} {crossing.result} {crossing.took_ms:.0f} ms"
        for (source, target), crossing in zip(links, crossings, strict=True)
    )


def open_all(context: FaultContext) -> None:
    for link in context.links:
        context.cluster.wire(*link).open()


async def start_gone(context: FaultContext) -> None:
    """Start the scene's stopped nodes concurrently: one may need another to find out whether it lost its disk.

    Raises HarnessError if a node does not start.
    """
    gone = [node for node in context.nodes if context.cluster.state(node) == "gone"]
    await all_started(context.cluster.start_node(node) for node in gone)


async def all_started(starts: Iterable[Awaitable[None]]) -> None:
    """Wait for all starts, even if some fail. A node that another fault has hit meanwhile is left to that fault.

    Raises HarnessError if a node does not start.
    """
    for end in await asyncio.gather(*starts, return_exceptions=True):
        if isinstance(end, BaseException) and not isinstance(end, HitByAnotherFault):
            raise end
