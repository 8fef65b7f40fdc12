"""Aims faults at places in the server's code instead of at moments in time.

A fault at a random moment nearly always hits what nodes do most: a write, a read, or nothing. The third message of a
list, or the last check before a part is deleted, is hit once in thousands of runs. So each *wait point*, a place at
which a task begins to wait together with its callers, is hit about equally often, however seldom it is reached.
FoundationDB's BUGGIFY has the same purpose; here the server's source needs no annotations.
"""

import asyncio
import random
import sys
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import islice
from traceback import walk_stack
from typing import Final

from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.backends.sim.glitch import GLITCH, Glitch, Kind
from tracegen.backends.sim.loop import SimLoop

FRAMES: Final = 4
"""The number of the server's innermost stack frames that identify a wait point."""
KINDS: Final[tuple[Kind, ...]] = (*2 * ("late_call", "late_response", "failed_call"), "lost_response")
SHORTEST: Final = 0.02
"""The shortest duration of a transient fault, as a fraction of the longest. Durations are drawn log-uniformly."""
PROBABILITY_MAX: Final = 0.5
"""The highest probability that a visit to a wait point is hit.

Without this limit, a task would never get past the first of several rare wait points.
"""


class WaitPoints:
    """A sampler of wait points, the places in the server's code at which a task begins to wait.

    Each point is selected about once in `period_s`, provided that it is reached that often.
    """

    def __init__(self, loop: SimLoop, draw: random.Random, period_s: float) -> None:
        self._loop = loop
        self._draw = draw
        self._period_s = period_s
        self._began_s = loop.time()
        self._reached_s: dict[Hashable, float] = {}

    def is_drawn(self) -> bool:
        """Record that the running task has reached a wait point, and return whether this visit is selected."""
        frames = (frame for frame, _ in walk_stack(sys._getframe()) if frame.f_globals["__name__"].startswith("impl."))
        point = tuple(
            (frame.f_globals["__name__"], frame.f_code.co_qualname, frame.f_lineno) for frame in islice(frames, FRAMES)
        )
        before_s = self._reached_s.get(point, self._began_s)
        self._reached_s[point] = now_s = self._loop.time()
        return self._draw.random() < min(PROBABILITY_MAX, (now_s - before_s) / self._period_s)


class Glitching:
    """The injector of transient faults (late, failed or unanswered calls) where the nodes' tasks begin to wait.

    The nemeses in `tracegen/faults` use this class.
    """

    def __init__(self, loop: SimLoop, nodes: Mapping[str, SimNode]) -> None:
        self._loop = loop
        self._nodes = nodes

    async def run(self, nodes: Collection[str], period_s: float, longest_s: float, end_s: float, seed: str) -> int:
        """Inject transient faults on these nodes until the loop's time `end_s`, and return how many hit a call.

        Each wait point is hit about once in `period_s`, and each fault lasts up to `longest_s`.
        """
        draw, glitches = random.Random(seed), list[Glitch]()

        def begin(node: str) -> None:
            until_s = min(end_s, self._loop.time() + longest_s * SHORTEST ** draw.random())
            others = [other for other in self._nodes if other != node]
            peers = draw.choice((others, draw.sample(others, len(others) // 2)))
            glitches.append(Glitch(draw.choice(KINDS), until_s, peers, partial(_full, self._nodes[node])))
            GLITCH.set(glitches[-1])

        with self._at(WaitPoints(self._loop, draw, period_s), nodes, begin):
            await asyncio.sleep(end_s - self._loop.time())
        return sum(glitch.calls > 0 for glitch in glitches)

    async def wait_point(self, nodes: Collection[str], period_s: float, seed: str) -> None:
        """Wait until a task of one of these nodes reaches a randomly selected wait point (see `WaitPoints`)."""
        reached = asyncio.Event()
        with self._at(WaitPoints(self._loop, random.Random(seed), period_s), nodes, lambda _: reached.set()):
            await reached.wait()

    @contextmanager
    def _at(self, points: WaitPoints, nodes: Collection[str], inject: Callable[[str], None]) -> Iterator[None]:
        def on_wait(node: str) -> None:
            if node in nodes and points.is_drawn():
                inject(node)

        self._loop.on_wait.append(on_wait)
        try:
            yield
        finally:
            self._loop.on_wait.remove(on_wait)


@contextmanager
def _full(node: SimNode) -> Iterator[None]:
    """Make a node's disks full for the duration of the context.

    A node that is not serving is spared, because it may refuse to start on a full disk, and nothing would start it
    again. A disk that another fault is filling is spared too, because that fault's probe would count the refusals as
    its own effect.
    """
    own = (node.disk.at(each.path) for each in node.settings.node(node.name).disks)
    disks = [disk for disk in own if node.is_serving and disk.free_bytes is None]
    for disk in disks:
        disk.leave_free_space(0)
    try:
        yield
    finally:
        for disk in disks:
            disk.leave_free_space(None)
