"""Begins faults on real nodes at trace events, and ends the faults that stand in the way of a follow-up."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.faults.events import WatchedEvent, planned_trigger
from tracegen.faults.overlap import may_overlap
from tracegen.faults.schedule import PlannedFault
from tracegen.faults.timetable import WAIT_S_MAX
from tracegen.faults.watcher import EventWatcher

FOLLOW_UP_TIMEOUT_S: Final = 5.0
"""The wait of a planned follow-up. It is short, because shrinking often removes the fault that causes the event."""


@dataclass
class _ActiveFault:
    fault: PlannedFault
    cut_short: asyncio.Event = field(default_factory=asyncio.Event)
    healed: asyncio.Event = field(default_factory=asyncio.Event)


class LiveTriggers:
    """The events at which one run's faults begin, and the faults that are active meanwhile.

    Attributes:
        events: The event that triggered each fault, by the fault's name. A fault with an entry waits no further.
        placed_us: The time at which each fault was in place, on the run's clock.
        cut_short: The names of the faults that a follow-up has ended.
    """

    def __init__(self, watcher: EventWatcher, cluster: Cluster) -> None:
        self.watcher = watcher
        self.events: dict[str, WatchedEvent] = {}
        self.placed_us: dict[str, int] = {}
        self.cut_short: set[str] = set()
        self._cluster = cluster
        self._active: dict[str, _ActiveFault] = {}

    async def await_event(self, fault: PlannedFault, planned: tuple[str, ...]) -> tuple[str, ...]:
        """Wait until a target logs the fault's event and the fault may begin. Return the nodes to hit.

        Raises:
            HarnessError: No such event occurred in time.
        """
        spec, is_random = fault.spec, fault.spec.target == "random"
        timeout_s = FOLLOW_UP_TIMEOUT_S if spec.follows_up else WAIT_S_MAX
        if fault.name not in self.events:
            matches = planned_trigger(self._cluster.nodes if is_random else planned, spec.event, fault.seed)
            try:
                async with asyncio.timeout(timeout_s):
                    self.events[fault.name] = await self.watcher.first(matches)
            except TimeoutError:
                raise HarnessError(f"no target logged {spec.event or 'a drawn event'} within {timeout_s:g} s") from None
        hit = (self.events[fault.name].node,) if is_random else planned
        if spec.follows_up:
            await self._end_conflicting(replace(fault, nodes=hit))
        return hit

    @contextmanager
    def active(self, fault: PlannedFault, hit: tuple[str, ...]) -> Iterator[asyncio.Event]:
        """Register a fault from its injection until it is healed. Yield an event that is set if it must end early."""
        active = self._active[fault.name] = _ActiveFault(replace(fault, nodes=hit))
        try:
            yield active.cut_short
        finally:
            self._active.pop(fault.name).healed.set()

    async def _end_conflicting(self, follow_up: PlannedFault) -> None:
        kept, ending = [follow_up], []
        for name, active in self._active.items():
            if may_overlap([*kept, active.fault], self._cluster.nodes):
                kept.append(active.fault)
            else:
                active.cut_short.set()
                self.cut_short.add(name)
                ending.append(active)
        with suppress(TimeoutError):  # a repair may need the end of a fault that in turn waits for this one
            async with asyncio.timeout(WAIT_S_MAX):
                for active in ending:
                    await active.healed.wait()
