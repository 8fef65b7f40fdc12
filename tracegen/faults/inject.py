"""Executes one planned fault: waits for its time, finds its target, and injects, probes and heals it."""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from typing import Any, Final, cast

from msgspec.structs import replace

from checker.history import Fault
from checker.support.progress import Notify
from tracegen.core.calling import call
from tracegen.core.cluster import Cluster, PluginCluster
from tracegen.core.control import Control
from tracegen.core.errors import HarnessError
from tracegen.core.history import Recorder
from tracegen.core.nemesis import SYMBOLIC_TARGETS, Effect, Nemesis
from tracegen.faults.events import WatchedEvent
from tracegen.faults.process import Rivals, WithWaitPoints
from tracegen.faults.registry import NEMESES
from tracegen.faults.schedule import PlannedFault, links, targets
from tracegen.faults.timetable import Timetable
from tracegen.faults.triggers import LiveTriggers

MID_WRITE_TIMEOUT_S: Final = 2.0
MID_WRITE_S: Final = (0.001, 0.012)  # from the client's first byte to the middle of the write
EVENT_TIMEOUT_S: Final = MID_WRITE_TIMEOUT_S  # so that generators can put either trigger in the same place
MID_STEP_TIMEOUT_S: Final = 1.0
MID_STEP_PERIOD_S: Final = 10.0  # with dozens of wait points in use, one is drawn well within the time-out
BYPASSED: Final = Effect(False, "no node has used these links; nodes must connect to each other's advertised addresses")


async def inject(
    fault: PlannedFault,
    cluster: Cluster,
    recorder: Recorder,
    find_coordinator: Callable[[], Awaitable[str]],
    notify: Notify = lambda _: None,
    timetable: Timetable | None = None,
    own: Callable[..., Nemesis[Any]] | None = None,
    triggers: LiveTriggers | None = None,
) -> tuple[Fault, str | None]:
    """Wait until a planned fault is due, and then inject, probe and heal it.

    Return the fault's record for the history, and a message if healing failed, or else None. A fault that could not be
    injected is recorded as having no effect. The record's `end_us` is when the fault was fully healed: for a killed
    node, when it was ready again.

    Args:
        find_coordinator: A function that names the target, if the plan leaves that to run time.
        timetable: The source of the fault's start and end. By default the planned times apply, counted from now.
        own: A factory for a plug-in's own nemesis, which replaces the one in the registry.
        triggers: The source of events, if the nodes are real and any fault of the run waits for an event.
    """
    spec, timetable = fault.spec, timetable or Timetable()
    await timetable.until_due(fault)
    try:
        hit = _in_service(fault, cluster) or (await find_coordinator(),)
        if spec.is_at_event and triggers:
            hit, note = await triggers.await_event(fault, hit), ""
        elif spec.is_at_event and spec.nemesis != Rivals.name:  # which watches the events itself
            hit, note = await _await_event(fault, hit, cast(WithWaitPoints, cluster))
        else:
            note = await _await_trigger(fault, hit[0], cluster, recorder, timetable)
    except HarnessError as error:
        timetable.ended(fault)
        timetable.repaired(fault)
        now_us = recorder.clock.now_us()
        missed = Fault(name=fault.name, kind=spec.nemesis, nodes=fault.nodes, start_us=now_us, end_us=now_us)
        return replace(missed, took_effect=False, detail=str(error)), None
    # in a split, helpers are with the majority
    peers = cluster.members if isinstance(cluster, PluginCluster) and spec.shape == "split" else cluster.nodes
    nemesis = (own or NEMESES[spec.nemesis])(
        cluster=cluster,
        spec=spec,
        nodes=hit,
        links=() if own else links(spec, hit, peers),
        end_s=asyncio.get_running_loop().time() + spec.for_s,
        seed=fault.seed,
        is_extended=lambda: timetable.is_extended(fault),
    )
    notify(spec.nemesis if own else f"{spec.nemesis} {', '.join(hit)}")
    start_us = recorder.clock.now_us()
    placed_us = triggers.placed_us if triggers else {}
    with (
        triggers.active(fault, hit) if triggers else nullcontext() as nemesis.cut_short,
        cluster.may_end(hit, fault.name)
        if nemesis.may_end_nodes and isinstance(cluster, PluginCluster)
        else nullcontext(),
    ):
        effect, problem = await inject_and_heal(
            nemesis, fault, timetable, lambda: placed_us.update({fault.name: recorder.clock.now_us()})
        )
    if nemesis.links and isinstance(cluster, PluginCluster) and cluster.is_bypassed(nemesis.links):
        effect = BYPASSED
    injected = Fault(
        name=fault.name,
        kind=spec.nemesis,
        nodes=nemesis.nodes,
        links=nemesis.links,
        start_us=start_us,
        end_us=recorder.clock.now_us(),
        took_effect=effect.took_effect,
        detail=effect.detail + note,
        held_s=timetable.held_s.get(fault.name, 0.0),
    )
    if triggers and spec.is_at_event and fault.name in placed_us:
        injected = _with_event(injected, triggers.events[fault.name], placed_us[fault.name])
    return injected, problem


@dataclass(kw_only=True)
class PluginFault(Nemesis[PluginCluster]):
    """The nemesis that runs a blocking function from `System.own_faults`, and repairs the nodes that it hit."""

    is_one_shot = True

    function: Callable[[Control], str]
    recorder: Recorder
    timeout_s: float
    notify: Notify

    async def hold(self) -> Effect:
        control = Control(self.cluster, self.recorder, random.Random(self.seed), self.spec.for_s, self.timeout_s)
        calling = asyncio.create_task(call(self.function, control))
        try:
            with self.cluster.may_end(control.hit, self.spec.nemesis):
                evidence = await asyncio.shield(calling)
        except asyncio.CancelledError:
            # Only the function can undo what it has done to a system that runs elsewhere.
            self.notify("waiting for the fault's repair; interrupt again to skip it")
            control.is_interrupted = True
            with suppress(HarnessError):
                await calling
            raise
        finally:
            self.nodes = tuple(sorted(control.hit))
        if self.is_extended():
            await self.wait_out()
        return Effect(bool(evidence), str(evidence or "it returned no evidence"))

    async def heal(self) -> None:
        self.cluster.open_links(self.nodes)
        await self.cluster.repair(self.nodes)


async def inject_and_heal(
    nemesis: Nemesis[Any], fault: PlannedFault, timetable: Timetable, on_placed: Callable[[], None] = lambda: None
) -> tuple[Effect, str | None]:
    """Inject a fault, hold it for as long as the timetable demands, and always heal it.

    Return the fault's effect, and a message if healing failed, or else None. A `HarnessError` before the healing is
    returned as a lack of effect. `on_placed` is called as soon as the fault is in place.
    """
    problem, start_s = None, nemesis.now_s
    try:
        await nemesis.inject()
        on_placed()
        timetable.begun(fault)
        effect = await nemesis.hold()
        while not nemesis.is_one_shot and timetable.is_extended(fault, has_effect=effect.took_effect):
            if nemesis.is_cut_short:
                break
            more_s = min(fault.spec.for_s, fault.spec.period_s) if effect.took_effect else fault.spec.for_s
            nemesis.end_s = nemesis.now_s + more_s
            again = await nemesis.hold()
            effect = effect if effect.took_effect else again
    except HarnessError as error:
        effect = Effect(False, str(error))
    finally:
        timetable.ended(fault, nemesis.now_s - start_s)
        try:
            await nemesis.heal()
        except HarnessError as error:
            problem = f"{fault.name} could not be healed: {error}"
        finally:
            timetable.repaired(fault)
    return effect, problem


def _with_event(injected: Fault, event: WatchedEvent, placed_us: int) -> Fault:
    late_ms = math.ceil((placed_us - event.logged_us) / 1000)
    detail = f"within {late_ms} ms after {event.node} logged {event.kind}; {injected.detail}"
    return replace(injected, event=event.kind, late_ms=late_ms, detail=detail)


def _in_service(fault: PlannedFault, cluster: Cluster) -> tuple[str, ...]:
    """Return the fault's targets. Redraw a symbolic target, such as "random", if a node is out of service.

    Raises:
        HarnessError: A node that the scenario names explicitly is out of service.
    """
    absent = [node for node in fault.nodes if node not in cluster.nodes] if isinstance(cluster, PluginCluster) else []
    if not absent or fault.replaces_absent:
        return fault.nodes
    if fault.spec.target not in SYMBOLIC_TARGETS:
        raise HarnessError(f"{absent[0]} is out of service")
    return targets(fault.spec, cluster.nodes, random.Random(fault.seed), 0)


async def _await_event(
    fault: PlannedFault, planned: tuple[str, ...], cluster: WithWaitPoints
) -> tuple[tuple[str, ...], str]:
    """Wait until a simulated target logs the fault's event. Return the nodes to hit, and a note on the event.

    The target `random` is the first node that logs the event. Raises HarnessError if a named event does not occur.
    """
    kind, is_random = fault.spec.event, fault.spec.target == "random"
    try:
        async with asyncio.timeout(EVENT_TIMEOUT_S):
            node, kind = await cluster.triggers.next_event(cluster.nodes if is_random else planned, kind, fault.seed)
    except TimeoutError:
        if kind:
            raise HarnessError(f"no target logged {kind} within {EVENT_TIMEOUT_S:g} s") from None
        return planned, ""
    return (node,) if is_random else planned, f"; injected as {node} logged {kind}"


async def _await_trigger(
    fault: PlannedFault, node: str, cluster: Cluster, recorder: Recorder, timetable: Timetable
) -> str:
    """Wait for the fault's "mid_write" or "mid_step" trigger, if any, and return a note for the report, or "".

    Raises:
        HarnessError: The trigger is "mid_write", and no client wrote to the node in time.
    """
    if fault.spec.when == "mid_step":
        wait_points = cast(WithWaitPoints, cluster).glitching
        with suppress(TimeoutError):
            async with asyncio.timeout(MID_STEP_TIMEOUT_S):
                # of any node: the target is then that node, or one that it may call
                await wait_points.wait_point(cluster.nodes, MID_STEP_PERIOD_S, f"{fault.seed}/mid_step")
    if fault.spec.when != "mid_write":
        return ""
    timeout_s = timetable.timeout_s(MID_WRITE_TIMEOUT_S)
    try:
        async with asyncio.timeout(timeout_s):
            await recorder.next_write(node)
    except TimeoutError:
        raise HarnessError(f"no client wrote to {node} within {timeout_s:g} s") from None
    after_s = random.Random(f"{fault.seed}/mid_write").uniform(*MID_WRITE_S)
    await asyncio.sleep(after_s)
    return f"; injected {after_s * 1000:.0f} ms after a write to {node} began"
