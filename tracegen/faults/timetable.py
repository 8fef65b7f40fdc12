"""Decides when the faults that `schedule.py` has planned begin and end, and when the load ends.

In virtual time, the plan is followed to the letter (`Timetable`). Real nodes are as slow as their machine, so there
each step waits for what it needs, and all later steps move by the same delay (`ElasticTimetable`). Faults thus begin
and end in the planned order, and those that were planned to overlap do.

Nothing is checked here. If a wait times out, the run continues, and `tracegen/runner/report.py` says what it lacks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

from tracegen.faults.registry import declaration
from tracegen.faults.schedule import PlannedFault

WAIT_S_MAX: Final = 30.0
POLL_S: Final = 0.02
SAME_TIME_S: Final = 1e-6
"""The tolerance within which two planned times count as equal, since they are sums of floats."""


class Timetable:
    """The timing of a run's faults and load, which follows the planned times whatever happens.

    Create it when the load begins; it serves as the workloads' `LoadPhase`. If `extends_load` is true, the load lasts
    until `end_load` is called, and otherwise for the scenario's duration.
    """

    def __init__(self, *, extends_load: bool = False) -> None:
        self._clock = asyncio.get_running_loop().time
        self._origin_s = self._clock()
        self._extends_load = extends_load
        self.delay_s = 0.0
        """The time by which the run has fallen behind its plan."""
        self.held_s: dict[str, float] = {}
        """The actual duration of each fault, by name. Only a timetable that may deviate from the plan fills it."""

    def is_load_extended(self) -> bool:
        return self._extends_load

    async def until(self, planned_s: float) -> None:
        await asyncio.sleep(max(0.0, self._origin_s + planned_s - self._clock()))

    async def end_load(self, planned_s: float) -> None:
        """Allow the load to end, which was planned for `planned_s`. Call this once all faults are healed."""
        if self._extends_load:
            self._passed(planned_s)
        self._extends_load = False

    def timeout_s(self, usual_s: float) -> float:
        """Return the timeout for something that takes at most `usual_s` on an idle machine."""
        return usual_s

    async def until_due(self, fault: PlannedFault) -> None:
        """Wait until the fault may begin. Call it when the load begins."""
        await asyncio.sleep(fault.start_s)

    def begun(self, fault: PlannedFault) -> None:
        """Notify the timetable that a fault has been injected."""

    def is_extended(self, fault: PlannedFault, *, has_effect: bool = True) -> bool:
        """Return whether an active fault must continue, even if its planned duration has passed.

        `has_effect` says whether its probes have seen an effect so far.
        """
        return False

    def ended(self, fault: PlannedFault, held_s: float = 0.0) -> None:
        """Notify the timetable that a fault has ended after `held_s`, or could not begin. Its repair follows."""

    def repaired(self, fault: PlannedFault) -> None:
        """Notify the timetable that a fault's repair is over: its nodes are ready, or have failed to start."""

    def overdue_s(self, planned_s: float) -> float:
        """Return the seconds since a planned time, shifted by the run's delay so far. A future time is negative."""
        return self._clock() - self._origin_s - self.delay_s - planned_s

    def _passed(self, planned_s: float) -> None:
        self.delay_s += max(0.0, self.overdue_s(planned_s))


class ElasticTimetable(Timetable):
    """A timetable for real nodes, in which each step waits for what it needs and delays all later steps.

    Create it when the load begins.

    Args:
        operations: A function that returns the number of finished client operations.
        overlapping_min: The number of operations that must finish during a fault. The fault is extended for up to
            `WAIT_S_MAX` to reach it.
        until_connected: A function that waits until the nodes reach each other again after a fault.
        has_enough_load: A function that returns whether clients have done enough for the run to count.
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
        """The planned time of each unfinished fault's next step: its start, or its end once it has begun."""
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
        if fault.spec.follows_up:  # its event is part of the recovery
            return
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
        # the event of a follow-up may come only after this fault's end
        waiting = {each.name for each in self._faults if each.spec.follows_up} - self._operations_before.keys()
        if not self._has_reached(fault.end_s, ignoring=waiting):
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

    def _has_reached(self, planned_s: float, ignoring: Collection[str] = ()) -> bool:
        steps_s = (step_s for name, step_s in self._next_step_s.items() if name not in ignoring)
        is_next = all(step_s >= planned_s - SAME_TIME_S for step_s in steps_s)
        return is_next and self.overdue_s(planned_s) >= 0


async def _until(condition: Callable[[], bool], timeout_s: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while not condition():  # noqa: ASYNC110 # clients count without signalling
                await asyncio.sleep(POLL_S)
