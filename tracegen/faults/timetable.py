"""Decides when the faults that `schedule.py` has planned begin and end, and when the load ends.

In virtual time, the plan is followed to the letter (`Timetable`). Real nodes are as slow as their machine, so there
each step waits for what it needs, and all later steps move by the same delay (`ElasticTimetable`). Faults thus begin
and end in the planned order, and those that were planned to overlap do.

Nothing is checked here. If a wait times out, the run continues, and `tracegen/runner/report.py` says what it lacks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from tracegen.faults.registry import declaration
from tracegen.faults.schedule import PlannedFault

WAIT_S_MAX: Final = 30.0
POLL_S: Final = 0.02
SAME_TIME_S: Final = 1e-6
"""Planned times are sums of floats; those that are this close are meant to be equal."""


class Timetable:
    """Keeps the planned times, whatever happens. Create it when the load begins; it is the workloads' `LoadPhase`.

    With `extends_load`, the load lasts until `end_load`, and otherwise for the scenario's duration.
    """

    def __init__(self, *, extends_load: bool = False) -> None:
        self._clock = asyncio.get_running_loop().time
        self._origin_s = self._clock()
        self._extends_load = extends_load
        self.delay_s = 0.0
        """How far the run is behind its plan."""
        self.held_s: dict[str, float] = {}
        """How long each fault lasted, if that may differ from the plan."""

    def is_load_extended(self) -> bool:
        return self._extends_load

    async def until(self, planned_s: float) -> None:
        await asyncio.sleep(max(0.0, self._origin_s + planned_s - self._clock()))

    async def end_load(self, planned_s: float) -> None:
        """All faults are healed: let the load end, as was planned for this time."""
        if self._extends_load:
            self._passed(planned_s)
        self._extends_load = False

    def timeout_s(self, usual_s: float) -> float:
        """How long to wait for something that takes at most `usual_s` on an idle machine."""
        return usual_s

    async def until_due(self, fault: PlannedFault) -> None:
        """Wait until the fault may begin. Call it when the load begins."""
        await asyncio.sleep(fault.start_s)

    def begun(self, fault: PlannedFault) -> None:
        """The fault has been injected."""

    def is_extended(self, fault: PlannedFault, *, has_effect: bool = True) -> bool:
        """Must a fault that has begun continue, even if its `for_s` have passed?"""
        return False

    def ended(self, fault: PlannedFault, held_s: float = 0.0) -> None:
        """The fault is over, or could not begin. Its repair begins."""

    def repaired(self, fault: PlannedFault) -> None:
        """The repair is over: the nodes that the fault stopped are ready, or have failed to start."""

    def overdue_s(self, planned_s: float) -> float:
        return self._clock() - self._origin_s - self.delay_s - planned_s

    def _passed(self, planned_s: float) -> None:
        self.delay_s += max(0.0, self.overdue_s(planned_s))


class ElasticTimetable(Timetable):
    """Waits for conditions. Create it when the load begins.

    A fault lasts until `operations`, the count of finished client operations, has grown by `overlapping_min`.
    `until_connected` waits until the nodes reach each other. `has_enough_load` returns whether clients have done what
    an adequate run needs.
    """

    def __init__(
        self,
        faults: Sequence[PlannedFault],
        *,
        operations: Callable[[], int],
        overlapping_min: int,
        until_connected: Callable[[], Awaitable[None]],
        has_enough_load: Callable[[], bool],
    ) -> None:
        super().__init__(extends_load=True)
        self._faults = faults
        self._operations = operations
        self._overlapping_min = overlapping_min
        self._until_connected = until_connected
        self._has_enough_load = has_enough_load
        self._next_step_s = {fault.name: fault.start_s for fault in faults}
        """For each fault that has not ended: the planned time of its start, or of its end once it has begun."""
        self._unrepaired = {fault.name for fault in faults}
        self._operations_before: dict[str, int] = {}
        self._connecting: dict[int, asyncio.Future[None]] = {}

    def timeout_s(self, usual_s: float) -> float:
        return max(usual_s, WAIT_S_MAX)

    async def until(self, planned_s: float) -> None:
        """Wait until the run has reached this time of its plan, in seconds since the load began."""
        while not self._has_reached(planned_s):
            left_s = -self.overdue_s(planned_s)
            await asyncio.sleep(left_s if left_s > 0 else POLL_S)

    async def until_due(self, fault: PlannedFault) -> None:
        await self.until(fault.start_s)
        before = [each for each in self._faults if each.start_s < fault.start_s - SAME_TIME_S]
        over = {each.name for each in before if each.end_s <= fault.start_s + SAME_TIME_S}
        is_alone = len(over) == len(before)
        # Backends bound a repair. But it may need the end of a fault that in turn waits for this one to begin.
        await _until(lambda: over.isdisjoint(self._unrepaired), None if is_alone else WAIT_S_MAX)
        if is_alone and declaration(fault.spec.nemesis).needs_data:
            await _until(self._has_enough_load, WAIT_S_MAX)
        if is_alone and over:
            # shared, or the first of two simultaneous faults would keep the second waiting
            if len(over) not in self._connecting:
                self._connecting[len(over)] = asyncio.ensure_future(self._until_connected())
            await self._connecting[len(over)]

    def begun(self, fault: PlannedFault) -> None:
        self._passed(fault.start_s)
        self._next_step_s[fault.name] = fault.end_s
        self._operations_before[fault.name] = self._operations()

    def is_extended(self, fault: PlannedFault, *, has_effect: bool = True) -> bool:
        if not self._has_reached(fault.end_s):
            return True
        has_load = self._operations() - self._operations_before[fault.name] >= self._overlapping_min
        return not (has_effect and has_load) and self.overdue_s(fault.end_s) < WAIT_S_MAX

    def ended(self, fault: PlannedFault, held_s: float = 0.0) -> None:
        self.held_s[fault.name] = round(held_s, 3)
        self._passed(self._next_step_s.pop(fault.name))

    def repaired(self, fault: PlannedFault) -> None:
        self._unrepaired.remove(fault.name)

    async def end_load(self, planned_s: float) -> None:
        await self.until(planned_s)
        await _until(self._has_enough_load, WAIT_S_MAX)
        await super().end_load(planned_s)

    def _has_reached(self, planned_s: float) -> bool:
        is_next = all(step_s >= planned_s - SAME_TIME_S for step_s in self._next_step_s.values())
        return is_next and self.overdue_s(planned_s) >= 0


async def _until(condition: Callable[[], bool], timeout_s: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while not condition():  # noqa: ASYNC110 # clients count without signalling
                await asyncio.sleep(POLL_S)
