"""Aims faults and rival writes at the events that nodes write to their traces.

Many bugs need a crash or another client between two steps of a protocol, such as `Ship` and `Confirm`. That window is a
few milliseconds wide, so a fault at a random moment seldom hits it. A trigger acts at the virtual instant of the first
step. As in `glitching.py`, each kind of event is drawn about equally often, however seldom it occurs.
"""

import asyncio
import random
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Final

import msgspec

from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.backends.sim.glitch import GLITCH, Glitch, Kind
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.events import LoggedEvent, planned_trigger

HOLDS: Final[tuple[Kind, ...]] = ("late_call", "late_call", "late_response")
_decode: Final = msgspec.json.Decoder(LoggedEvent).decode


class Triggers:
    """Watches the traces of a cluster's serving nodes, and implements `EventTriggers` of `tracegen/faults/process.py`.

    A workload that can send rival writes sets `on_hold`, which is called with each event at which a task is held.
    """

    def __init__(self, loop: SimLoop, nodes: Mapping[str, SimNode]) -> None:
        self.on_hold: Callable[[LoggedEvent], object] = lambda event: None
        self._loop = loop
        self._nodes = tuple(nodes)
        self._logged_s: dict[tuple[str, str], float] = {}
        self._listeners: list[Callable[[LoggedEvent], None]] = []
        for node in nodes.values():
            node.on_line = partial(self._notify, node)

    async def next_event(self, nodes: Collection[str], kind: str, seed: str) -> tuple[str, str]:
        event = await self._first(planned_trigger(nodes, kind, seed))
        return event.node, event.kind

    async def nth_kind(self, count: int, path: str, hold_s: float) -> None:
        """Wait until the nodes have logged `count` different kinds of trace events, starting now.

        Args:
            path: The path whose events are counted, or "" to count all events.
            hold_s: The time for which to delay the calls of the task that logs the last event, or 0 for no delay.
        """
        kinds: set[str] = set()

        def matches(event: LoggedEvent) -> bool:
            if path in ("", event.path):
                kinds.add(event.kind)
            return len(kinds) >= count

        await self._first(matches, hold_s)

    async def hold_tasks(self, nodes: Collection[str], spec: FaultSpec, end_s: float, seed: str) -> list[str]:
        rng, kinds = random.Random(seed), list[str]()

        def listener(event: LoggedEvent) -> None:
            if event.node in nodes and spec.event in ("", event.kind) and event.is_drawn(rng, spec.period_s):
                kinds.append(event.kind)
                self._hold(rng.choice(HOLDS), min(spec.delay_ms / 1000, end_s - self._loop.time()))
                self.on_hold(event)

        with self._listening(listener):
            await asyncio.sleep(end_s - self._loop.time())
        return kinds

    async def _first(self, matches: Callable[[LoggedEvent], bool], hold_s: float = 0) -> LoggedEvent:
        found: asyncio.Future[LoggedEvent] = self._loop.create_future()

        def listener(event: LoggedEvent) -> None:
            if not found.done() and matches(event):
                found.set_result(event)
                if hold_s:
                    self._hold("late_call", hold_s)

        with self._listening(listener):
            return await found

    def _hold(self, kind: Kind, for_s: float) -> None:
        """Delay the calls of the running task. The rest of its node keeps running, and can serve a competing write."""
        GLITCH.set(Glitch(kind, self._loop.time() + for_s, self._nodes, nullcontext))

    def _notify(self, node: SimNode, line: bytes) -> None:
        if not node.is_serving:
            return
        event, now_s = _decode(line), self._loop.time()
        event.node, event.interval_s = node.name, now_s - self._logged_s.get((node.name, event.kind), 0.0)
        self._logged_s[node.name, event.kind] = now_s
        for listener in self._listeners:
            listener(event)

    @contextmanager
    def _listening(self, listener: Callable[[LoggedEvent], None]) -> Iterator[None]:
        self._listeners.append(listener)
        try:
            yield
        finally:
            self._listeners.remove(listener)
