"""Decides when a run's faults are injected, when its load ends, and whether the run has tested enough.

If a fault had no effect, or was injected while clients were idle, a broken system could pass. Such a run is never
accepted.
"""

import asyncio
import dataclasses
import random
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import cycle, pairwise, starmap, takewhile
from typing import Any, Final

from msgspec.structs import replace

from checker.history import Fault
from tracegen.core.calling import call, task_group, together
from tracegen.core.cluster import PluginCluster
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import ANY_EVENT, Capability, FaultSpec
from tracegen.core.redaction import redacted
from tracegen.core.scenario import DURATION_S_MAX, Scenario
from tracegen.core.system import System
from tracegen.core.workload import RunContext, Workload
from tracegen.faults.events import WatchedEvent, rare_trigger
from tracegen.faults.inject import PluginFault, inject
from tracegen.faults.membership import MembershipChange
from tracegen.faults.overlap import may_overlap
from tracegen.faults.registry import declaration, may_follow_up, preset_of
from tracegen.faults.schedule import (
    FOR_S_MIN,
    PlannedFault,
    armed_early,
    as_injected,
    draw_spec,
    minority,
    plan,
    targets,
)
from tracegen.faults.timetable import ElasticTimetable, Timetable
from tracegen.faults.triggers import LiveTriggers
from tracegen.faults.watcher import EventWatcher
from tracegen.runner.report import OPERATIONS_MIN, OVERLAPPING_MIN, RunEvidence, reasons_against

ATTEMPTS: Final = 4
"""The number of extra attempts that a rotation gives a kind of fault which had no effect in the planned time."""
OVERLAP_DRAWS: Final = 50
"""The maximum number of faults that one turn draws in search of some that may overlap."""
FOLLOW_UPS_MAX: Final = 3
FURTHER_SHARES: Final = (0.25, 0.25, 0.5, 1.0)
"""The durations from which an overlapping fault or a follow-up draws its own, as shares of the usual one.

A short fault within a long one lets the cluster change twice while one node or its messages stand still.
"""
COORDINATOR_TIMEOUT_S: Final = 1.0
POLL_S: Final = 0.02
NO_TARGET: Final = "the nodes whose files may be damaged ({}) are out of service; give this fault a run of its own"


class Schedule(ABC):
    """The base class of the strategies that inject a run's faults and decide when its load ends.

    Create it when the load begins. `active` has a description of each fault in progress, by name, and `problems` has a
    message for each fault that could not be healed.
    """

    def __init__(self, system: System, scenario: Scenario, context: RunContext, workloads: Sequence[Workload]) -> None:
        self._system = system
        self._scenario = scenario
        self._context = context
        self._workloads = workloads
        self.timetable = Timetable()
        self.active: dict[str, str] = {}
        self.problems: list[str] = []
        self._injected: list[tuple[FaultSpec, WatchedEvent | None]] = []
        self._from_us = context.recorder.clock.now_us()
        self._left_out: list[str] = []
        self._triggers: LiveTriggers | None = None
        if scenario.waits_for_events and isinstance(context.cluster, PluginCluster):
            watcher = EventWatcher(system, scenario, context.paths.traces, context.recorder.clock)
            self._triggers = LiveTriggers(watcher, context.cluster)

    @property
    def injected(self) -> list[FaultSpec]:
        """The injections that took effect on real nodes, each as a `FaultSpec` that would repeat it."""
        return list(armed_early(self._injected))

    @abstractmethod
    def injections(self) -> list[Coroutine[Any, Any, None]]:
        """Return the coroutines that inject and heal all faults. The caller runs them concurrently with the load."""

    @abstractmethod
    async def end_load(self) -> float:
        """Wait until all faults are healed and the load's end is decided, and return the seconds left until then."""

    @abstractmethod
    def inadequacies(self) -> list[str]:
        """Return the reasons why the run tested too little to be accepted, such as a fault without effect."""

    def left_unchecked(self) -> list[str]:
        """Return notes on what the scenario asked for but the run did not do. They do not change the verdict."""
        return self._left_out

    @property
    def duration_s(self) -> float:
        """The duration of the load: the scenario's duration plus the delays so far."""
        return round(self._scenario.duration_s + round(self.timetable.delay_s, 1), 6)

    def count_overlaps(self) -> None:
        """Store in each fault's record the number of operations that overlapped it, and sort the records by start.

        Call this after the load, when all operations have been recorded.
        """
        faults, overlapping = self._context.faults, self._context.recorder.overlapping
        faults[:] = [
            replace(each, overlapping=overlapping(each.start_us, each.end_us or 0) if each.took_effect else 0)
            for each in sorted(faults, key=lambda each: (each.start_us, each.name))
        ]

    def _watched(self, injections: list[Coroutine[Any, Any, None]]) -> list[Coroutine[Any, Any, None]]:
        """Return coroutines that run these, and meanwhile follow the nodes' events if any fault waits for one."""

        async def inject_all(watcher: EventWatcher) -> None:
            await together(injections)
            watcher.stop()

        return [inject_all(self._triggers.watcher), self._triggers.watcher.run()] if self._triggers else injections

    async def _coordinator(self, timeout_s: float) -> str:
        """Return the node that a fault with the target "coordinator" hits, or raise `HarnessError` if there is none."""
        system, cluster = self._system, self._context.cluster
        if (find := system.harness_extension.coordinator) and (node := await find(self._scenario, cluster, timeout_s)):
            return node
        leader = await call(system.leader)
        if leader is None or leader not in cluster.nodes:
            raise HarnessError(f"{system.name} names no leader among its nodes")
        return leader

    async def _inject(self, fault: PlannedFault) -> Fault:
        system, context, own = self._system, self._context, None
        if function := system.own_faults().get(fault.spec.nemesis):
            own = partial(
                PluginFault,
                function=function,
                recorder=context.recorder,
                timeout_s=system.ready_s,
                notify=context.notify,
            )
        timeout_s = self.timetable.timeout_s(COORDINATOR_TIMEOUT_S)
        injected, problem = await inject(
            fault,
            context.cluster,
            context.recorder,
            partial(self._coordinator, timeout_s),
            lambda text: self.active.update({fault.name: text}),
            self.timetable,
            own,
            self._triggers,
        )
        self.active.pop(fault.name, None)
        event = self._triggers.events.get(fault.name) if self._triggers else None
        if fault.spec.follows_up and event is None:
            self._left_out.append(f"the follow-up {fault.name} was left out: {injected.detail}")
            return injected
        context.faults.append(
            replace(injected, preset=preset_of(fault.spec), detail=redacted(injected.detail, system.options))
        )
        if injected.took_effect and isinstance(context.cluster, PluginCluster):
            at_s = ((event.logged_us if event else injected.start_us) - self._from_us) / 1e6
            self._injected.append((as_injected(fault, at_s, injected.held_s), event))
        if problem is not None and not self._may_recover_late():
            if not system.exits_cleanly:
                raise HarnessError(problem)
            self.problems.append(problem)
        return injected

    def _may_recover_late(self) -> bool:
        """Return whether some nodes are not ready, and get more time once all faults are healed.

        A node that has promised to exit cleanly gets that time only while it still runs.
        """
        cluster = self._context.cluster
        states = [cluster.state(node) for node in cluster.unready] if isinstance(cluster, PluginCluster) else []
        return bool(states) and not (self._system.exits_cleanly and "gone" in states)

    async def _until_recovered(self) -> None:
        for workload in self._workloads:
            await workload.until_recovered()

    def _has_enough_load(self) -> bool:
        return all(workload.has_enough_load() for workload in self._workloads)


class PlannedSchedule(Schedule):
    """The schedule that injects a scenario's `[[faults]]` at their planned times, which may overlap.

    The run is adequate only if every injection takes effect under load.
    """

    def __init__(self, system: System, scenario: Scenario, context: RunContext, workloads: Sequence[Workload]) -> None:
        super().__init__(system, scenario, context, workloads)
        self._planned = plan(scenario, scenario.seed)
        self._healed = asyncio.Semaphore(0)
        self._overlapping_min = scenario.clients.operations_per_fault or OVERLAPPING_MIN
        self._is_real_time = isinstance(context.cluster, PluginCluster)
        # a scripted write and a fault in the middle of it would wait for each other
        would_deadlock = scenario.is_scripted and any(fault.when == "mid_write" for fault in scenario.faults)
        if self._is_real_time and not would_deadlock:
            self.timetable = ElasticTimetable(
                self._planned,
                operations=lambda: context.recorder.operations,
                overlapping_min=0 if scenario.is_scripted else self._overlapping_min,
                until_connected=self._until_recovered,
                has_enough_load=self._has_enough_load,
            )

    def injections(self) -> list[Coroutine[Any, Any, None]]:
        async def one(fault: PlannedFault) -> None:
            await self._inject(fault)
            self._healed.release()

        return self._watched([one(fault) for fault in self._planned])

    async def end_load(self) -> float:
        for _ in self._planned:
            await self._healed.acquire()
        if self._may_recover_late():
            await self._context.repair(self._system.ready_s)
        for workload in self._workloads if self._planned else ():
            await workload.after_last_fault()
        await self.timetable.end_load(self._scenario.duration_s)
        return max(0.0, -self.timetable.overdue_s(self._scenario.duration_s))

    def inadequacies(self) -> list[str]:
        recorder, is_scripted = self._context.recorder, self._scenario.is_scripted
        evidence = RunEvidence(
            injections=tuple(self._context.faults),
            outcomes=recorder.outcomes,
            writes_acknowledged=recorder.writes_acknowledged,
            operations_min=1 if is_scripted else OPERATIONS_MIN,
            overlapping_min=self._overlapping_min if self._is_real_time and not is_scripted else 1,
            cut_short=self._triggers.cut_short if self._triggers else (),
        )
        return reasons_against(evidence)

    def _has_enough_load(self) -> bool:
        has_operations = self._context.recorder.outcomes["ok"] >= OPERATIONS_MIN
        return self._scenario.is_scripted or (has_operations and super()._has_enough_load())


class RotatingSchedule(Schedule):
    """The schedule for a scenario's `[rotation]`, in which faults take turns until time and load suffice.

    Each kind of fault must take effect at least once. Every second turn of a kind hits the leader. If the rotation's
    `overlap` is above 1, further faults begin in the first half of a turn.

    If the rotation has `when`, a turn is a chain. Rare events such as elections occur only during a fault or the
    recovery from it, so that is when a follow-up waits for its event. The next follow-up waits in the same way.
    """

    def __init__(self, system: System, scenario: Scenario, context: RunContext, workloads: Sequence[Workload]) -> None:
        super().__init__(system, scenario, context, workloads)
        assert scenario.rotation is not None and isinstance(context.cluster, PluginCluster)
        self._rotation = scenario.rotation
        self._cluster = context.cluster
        self._turns_of: Counter[str] = Counter()
        self._count = 0
        self._has_overlapped = self._has_damaged = False
        self._ineffective = dict.fromkeys(self._rotation.faults, "")
        """The kinds that have not taken effect so far, with what their last probe saw."""
        self._damageable = minority(self._cluster.nodes, random.Random(f"{scenario.seed}/damageable"))
        """The minority of nodes whose files may be corrupted.

        No system survives the corruption of all copies, and a node need not notice its own before the next fault.
        """
        self._event_kinds = scenario.event_kinds() if ANY_EVENT in self._rotation.when else self._rotation.when
        built_in = (kind for kind in self._rotation.faults if kind not in system.own_faults())
        self._follow_up_kinds = list(filter(may_follow_up, built_in))
        self._is_done = asyncio.Event()
        self.timetable = Timetable(extends_load=True)

    def injections(self) -> list[Coroutine[Any, Any, None]]:
        return self._watched([self._rotate()])

    async def end_load(self) -> float:
        await self._is_done.wait()
        while not self._is_over():  # noqa: ASYNC110 # clients count without signalling
            await asyncio.sleep(POLL_S)
        await self.timetable.end_load(self._scenario.duration_s)
        return 0.0

    def inadequacies(self) -> list[str]:
        return [f"{kind} never took effect: {detail}" for kind, detail in self._ineffective.items()]

    def left_unchecked(self) -> list[str]:
        notes = []
        if self._rotation.overlap > 1 and not self._has_overlapped:
            notes.append("no faults overlapped: those drawn would have spoiled each other's evidence")
        if self._triggers and not self._triggers.events:
            reason = "no such event was drawn" if self._follow_up_kinds else "none of the faults can be a follow-up"
            notes.append(f"no fault began at {' or '.join(self._rotation.when)}: {reason}")
        return notes

    async def _rotate(self) -> None:
        await self._until_recovered()
        for kind, is_alone in self._turns():
            await self._context.repair(self._system.ready_s)
            self._turns_of[kind] += 1
            faults = await self._draw_turn(kind, 1 if is_alone else self._rotation.overlap)
            self._has_overlapped |= len(faults) > 1
            is_exclusive = is_alone or kind in self._system.own_faults() or declaration(kind).is_exclusive
            if self._triggers and self._follow_up_kinds and faults and not is_exclusive:
                await self._chain(faults, self._triggers)
            else:
                await together(starmap(self._attempt, faults))
                await self._recover()
        self._is_done.set()

    async def _recover(self, after: Sequence[asyncio.Task[None]] = ()) -> None:
        if after:
            await asyncio.wait(after)
        await self._context.repair(self._system.ready_s)
        await self._until_recovered()

    async def _chain(self, faults: Sequence[tuple[str, PlannedFault]], triggers: LiveTriggers) -> None:
        """Inject a turn's faults and a random number of follow-ups, and wait until the system has recovered."""
        rng = random.Random(f"{faults[0][1].seed}/chain")
        async with task_group() as group:
            attempts = {fault.name: group.create_task(self._attempt(kind, fault)) for kind, fault in faults}
            for _ in range(rng.randint(1, FOLLOW_UPS_MAX)):
                seed = f"{self._scenario.seed}/follow-up/{self._count + 1}"
                recovery = group.create_task(self._recover([*attempts.values()]))
                drawn = group.create_task(self._draw_event(attempts, triggers, seed))
                await asyncio.wait([recovery, drawn], return_when=asyncio.FIRST_COMPLETED)
                if recovery.done() or self._is_restarting_crashed_node():
                    drawn.cancel()
                    return
                recovery.cancel()  # or it would repair what the follow-up breaks
                fault = self._follow_up(rng.choice(self._follow_up_kinds), drawn.result(), seed)
                triggers.events[fault.name] = drawn.result()
                attempts[fault.name] = group.create_task(self._attempt(fault.spec.nemesis, fault))
        await self._recover()

    def _is_restarting_crashed_node(self) -> bool:
        """Return whether a node is down although no fault is active. Its restart must not be cancelled half-way."""
        is_down = any(self._cluster.state(node) == "gone" for node in self._cluster.members)
        return not self.active and (is_down or bool(self._cluster.unready))

    async def _draw_event(
        self, attempts: Mapping[str, asyncio.Task[None]], triggers: LiveTriggers, seed: str
    ) -> WatchedEvent:
        """Wait until these faults, given by name, are in place, and then for the event of the next follow-up."""
        for name, attempt in attempts.items():
            while name not in triggers.placed_us and not attempt.done():  # noqa: ASYNC110 # either may come first
                await asyncio.sleep(POLL_S)
        kinds, watcher = self._event_kinds, triggers.watcher
        return await watcher.first(rare_trigger(self._cluster.nodes, kinds, watcher.rarest_s(kinds), f"{seed}/event"))

    def _follow_up(self, kind: str, event: WatchedEvent, seed: str) -> PlannedFault:
        self._count += 1
        rng = random.Random(seed)
        spec = draw_spec(kind, rng, max(FOR_S_MIN, rng.choice(FURTHER_SHARES) * self._rotation.for_s))
        spec = dataclasses.replace(spec, when=event.kind, follows_up=True)
        return PlannedFault(f"{kind}-{self._count}", spec, (event.node,), (), 0.0, spec.for_s, seed)

    async def _attempt(self, kind: str, fault: PlannedFault) -> None:
        injected = await self._inject(fault)
        if self._damages(kind):
            self._has_damaged |= injected.took_effect
            if not self._has_damaged:  # only some nodes may have such files
                nodes = self._cluster.nodes
                self._damageable = tuple(new for old, new in pairwise((*nodes, nodes[0])) if old in self._damageable)
        if injected.took_effect:
            self._ineffective.pop(kind, None)
        elif kind in self._ineffective:
            self._ineffective[kind] = injected.detail

    def _turns(self) -> Iterator[tuple[str, bool]]:
        """Yield (kind of fault, whether it must run alone) for each turn.

        The kinds cycle until the load may end. Those that have had no effect then get up to `ATTEMPTS` more turns.
        """
        for kind in takewhile(lambda _: not self._is_over(), cycle(self._rotation.faults)):
            yield kind, False
        for kind in self._rotation.faults:
            for attempt in range(ATTEMPTS):
                if kind not in self._ineffective:
                    break
                if not self._candidates(kind) and MembershipChange.name in self._rotation.faults:
                    yield MembershipChange.name, True
                yield kind, bool(attempt or self._turns_of[kind])

    def _candidates(self, kind: str) -> tuple[str, ...]:
        """Return the nodes that this kind of fault may hit."""
        return tuple(node for node in self._cluster.nodes if not self._damages(kind) or node in self._damageable)

    def _damages(self, kind: str) -> bool:
        return kind not in self._system.own_faults() and declaration(kind).needs is Capability.FILES

    async def _draw_turn(self, kind: str, overlap: int) -> list[tuple[str, PlannedFault]]:
        """Plan one turn: a fault of this kind, and up to `overlap - 1` others that begin while it lasts.

        Return (kind, fault) pairs, or [] if the first fault has no possible target.
        """
        leader, own = None, self._system.own_faults()
        with suppress(HarnessError):  # it has none, or there is an election
            if kind not in own:
                leader = await self._coordinator(COORDINATOR_TIMEOUT_S)
        seed = f"{self._scenario.seed}/fault/{self._count + 1}"
        hits_leader = (self._turns_of[kind] + self._scenario.seed) % 2 == 0  # a short run has few turns of each kind
        if (first := self._draw(kind, self._count + 1, seed, leader if hits_leader else None)) is None:
            if kind in self._ineffective:
                self._ineffective[kind] = NO_TARGET.format(", ".join(self._damageable))
            return []
        drawn, rng = [(kind, first)], random.Random(f"{seed}/overlap")
        size = 1 if overlap == 1 or kind in own else rng.randint(2, overlap)
        built_in = [each for each in self._rotation.faults if each not in own]  # own faults choose their targets
        for attempt in range(OVERLAP_DRAWS):
            if len(drawn) == size:
                break
            other = rng.choice(built_in)
            aim = None if any(leader in each.nodes for _, each in drawn) else leader
            number, share = self._count + len(drawn) + 1, rng.choice(FURTHER_SHARES)
            fault = self._draw(other, number, f"{seed}/overlap/{attempt}", aim, share)
            if fault and may_overlap([*(each for _, each in drawn), fault], self._cluster.nodes):
                start_s = rng.uniform(0.0, self._rotation.for_s / 2)
                drawn.append((other, dataclasses.replace(fault, start_s=start_s, end_s=start_s + fault.spec.for_s)))
        self._count += len(drawn)
        return drawn

    def _draw(self, kind: str, number: int, seed: str, leader: str | None, share: float = 1.0) -> PlannedFault | None:
        """Plan one injection with random parameters, or return None if it has no possible target.

        A fault for a single node is aimed at `leader`, if that is given and may be hit. It lasts for about this
        `share` of the usual time.
        """
        rng, is_own = random.Random(seed), kind in self._system.own_faults()
        for_s, able = max(FOR_S_MIN, share * self._rotation.for_s), self._candidates(kind)
        spec = FaultSpec(kind, 0.0, for_s) if is_own else draw_spec(kind, rng, for_s, self._rotation.files)
        if not able:
            return None
        absent = tuple(node for node in self._system.membership.members if node not in able)
        if absent and not is_own and kind == MembershipChange.name:
            # as an operator would; and without a further node, there may be no majority
            return PlannedFault(f"{kind}-{number}", spec, absent[:1], (), 0.0, spec.for_s, seed, replaces_absent=True)
        nodes = targets(spec, able, rng, 0)
        if leader is not None and leader in able and (spec.target, spec.shape) == ("random", "split"):
            nodes = (leader,)
            if able == self._cluster.nodes:  # a run that repeats it may then hit another leader
                spec = dataclasses.replace(spec, target="coordinator")
        return PlannedFault(f"{kind}-{number}", spec, nodes, (), 0.0, spec.for_s, seed)

    async def _until_recovered(self) -> None:
        await super()._until_recovered()
        await asyncio.sleep(self._rotation.for_s / 2)

    def _is_over(self) -> bool:
        return self.timetable.overdue_s(self._scenario.duration_s) >= 0 and self._has_enough_load()


class WorkloadSchedule(Schedule):
    """The schedule for a workload that injects its own faults. The load lasts until the workload is done."""

    def injections(self) -> list[Coroutine[Any, Any, None]]:
        return []

    async def end_load(self) -> float:
        return DURATION_S_MAX

    def inadequacies(self) -> list[str]:
        return [] if self._context.recorder.writes_acknowledged else ["no write was acknowledged"]

    @property
    def duration_s(self) -> float:
        return round(self.timetable.overdue_s(0.0), 1)


def schedule_of(scenario: Scenario) -> type[Schedule]:
    """Return the `Schedule` class for a scenario: planned faults, a rotation, or the workload's own faults."""
    if scenario.workload_needs() is not None:
        return WorkloadSchedule
    return RotatingSchedule if scenario.rotation else PlannedSchedule
