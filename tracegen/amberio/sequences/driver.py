"""The driver, which executes the steps of a sequence and checks each response against the model.

Faults, and operator actions that keep the cluster in service, continue in the background while later steps are taken.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NoReturn

from impl.cluster.channel import PING_S
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.model.oracle import Mismatch, Observation, Oracle, check_late_retry, predict
from tracegen.amberio.model.request import RULES, is_read
from tracegen.amberio.model.rules import exclusive
from tracegen.amberio.model.rules.recovery import is_at_origin, is_interruptible, survives_once_acknowledged
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Reply, Step
from tracegen.amberio.sequences.actions.claims import check_examination, check_verification
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.actions.recovery import EVICTED_S
from tracegen.amberio.sequences.actions.table import (
    ACTIONS,
    ALWAYS_ONLINE,
    CLAIMS,
    EXTERNAL,
    LAZY,
    ONLINE,
    SCRIPTS,
    UNOBTRUSIVE,
    awaits_action,
)
from tracegen.amberio.sequences.draws.faults import nemesis_of
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.requests import NotLearned, Requests
from tracegen.core.calling import together
from tracegen.core.nemesis import Capability, FaultSpec
from tracegen.core.workload import RunContext
from tracegen.faults.inject import inject
from tracegen.faults.origin import OriginAlter
from tracegen.faults.registry import NEMESES
from tracegen.faults.schedule import PlannedFault

POLLS_S: Final = (0.1, 0.2, 0.3, 0.5, 0.5, 1, 1, 2, 4, 8, 16, 32)
"""The pauses between reads that wait for a background job."""
THINK_S: Final = 0.1
"""The pause between steps during a background operator action, so that steps occur in all its phases."""
HEALED_S: Final = 3.0
"""The time within which replicas discover a write that only one of them has accepted."""
NOTICED_S: Final = 2 * PING_S
"""The time for which a node may still call a peer healthy whose process is gone. A power cut closes no connections."""
EVENTS_S: Final = 0.3
"""The usual limit on the time for which a step waits for its trace event (`Step.at_event`)."""
LONG_WAITS_MAX: Final = 4
"""The maximum number of concurrent writes in a run that wait for a trace event until an eviction is due.

Long waits are limited because even idle nodes cost processor time.
"""
HOLD_S: Final = 0.2
"""The time for which a node's task is suspended at a trace event, so that a concurrent write can overtake it."""
WRITES: Final = ("s3:PutObject", "s3:CopyObject", "s3:CompleteMultipartUpload")
SUBJECT: Final = ("Bucket", "Key", "name", "UserName", "RoleName", "GroupName")
LINKS, MACHINES, ACTION = "links", "machines", "action"
"""The kinds of background work: a fault of the network, a fault of machines, and an operator action.

At most one of each kind runs at a time, and a fault of machines never overlaps an action.
"""


class Driver:
    """The executor of a sequence, which sends steps to a deployment and checks the responses against the model.

    Call `take` for each group of steps, then `finish`, and in any case `abandon`. `taken` lists the steps so far.
    """

    def __init__(self, setup: Setup, deployment: Deployment, context: RunContext) -> None:
        self.deployment = deployment
        self.requests = Requests(setup, deployment, context.recorder)
        self.taken: list[Step] = []
        self._context = context
        self._oracle = Oracle(setup.initial_state())
        self._background: dict[str, asyncio.Task[None]] = {}
        self._long_waits = 0
        self._noticed_at_s = 0.0
        self._last_write: Observation | None = None

    @property
    def state(self) -> State:
        """The first of the model's states that explain all responses so far. There may be others."""
        return self._oracle.states[0]

    async def take(self, concurrent: Sequence[Step]) -> None:
        """Execute one step or a group of concurrent steps, check the responses, and wait for the jobs they cause.

        A fault or an online operator action continues in the background after this method returns.

        Raises:
            Mismatch: The model does not allow a response.
            BrokenPromise: An operator action, a fault or a check of the cluster's reports has failed.
        """
        self.taken += concurrent
        if not all(each.operation in WRITES or is_read(each.name) for each in concurrent):
            self._last_write = None
        if action := self._background.get(ACTION):
            must_end = action.done() or any(map(awaits_action, concurrent))
            await (self._join(ACTION) if must_end else asyncio.sleep(THINK_S))
        if concurrent[0].api == "fault":
            await self._inject(concurrent[0])
        elif concurrent[0].api == "operator":
            await self._act(concurrent[0])
        elif concurrent[-1].name == "LoseSite":
            await self._lose_site_during(concurrent[:-1], concurrent[-1])
        else:
            await self._request(concurrent)

    async def finish(self) -> None:
        """Wait for background faults and actions to end, then check the cluster's reports and read everything back.

        Raises:
            Mismatch: The model does not allow a response.
            BrokenPromise: An operator action, a fault or a check of the cluster's reports has failed.
        """
        await self._join(MACHINES, ACTION)
        await self._check_all()
        for check in (check_examination, check_verification):
            await check(ModelOperator(self.deployment, self.requests, self.state))

    async def abandon(self) -> None:
        """Cancel the faults and operator actions that still run in the background, and ignore their errors."""
        for task in self._background.values():
            task.cancel()
        await asyncio.gather(*self._background.values(), return_exceptions=True)

    async def _request(self, concurrent: Sequence[Step]) -> None:
        self.deployment.targets.is_paused = True
        observed = await self._observe(concurrent)
        is_drawn_write = len(observed) == 1 and {observed[0].step.operation, self.taken[-1].operation} <= set(WRITES)
        if is_drawn_write and "retries" in self.state.features:
            await self._retry_last_write(observed[0])
        self.deployment.targets.is_paused = False
        if concurrent[0].api in ("origin", "conflict") or concurrent[0].name == "KeepOurs":
            return  # ordinary reads are not predicted until the conflict is resolved
        if not all(RULES[each.step.operation].is_read for each in observed):
            await self._await_jobs(concurrent[0])
        if len(self._oracle.states) > 1:
            self.requests.counts["ambiguous states"] += 1
            if any(each.unknown > each.step.is_repeated for each in observed):
                await self._join(LINKS, MACHINES)
                await asyncio.sleep(HEALED_S)
            for step in self._oracle.distinguishing_reads():
                await self._observe([step])
        writes = [each for each in observed if not is_read(each.step.name)]
        has_changed = any(not each.reply.error and each.step.parameters.keys() & SUBJECT for each in writes)
        if writes[1:] or (has_changed and "reads_after_writes" in self.state.features):
            await self._read_subject_of(concurrent[0])

    async def _read_subject_of(self, write: Step) -> None:
        """Read back the object, bucket or entity that a write names, before a later write hides a wrong effect."""
        subject = [*map(write.parameters.get, SUBJECT)]
        for step in self._oracle.read_back():
            if [*map(step.parameters.get, SUBJECT)] == subject:
                await self._observe([step])

    async def _retry_last_write(self, newer: Observation) -> None:
        """Retry the previous write after the newer one, and check that the retry returns its original result.

        This is skipped if the server may have forgotten the write, for example because the object has expired.
        """
        last, self._last_write = self._last_write, newer
        may_forget = {"lifecycle", "collection"} <= self.state.features or self.state.forgets_registers
        if last and not last.reply.error and not may_forget:
            again = await self.requests.execute(last.step, self.state, invocation=last.invocation)
            check_late_retry(self.state, last, again.reply)

    async def _observe(self, concurrent: Sequence[Step]) -> list[Observation]:
        async def execute(step: Step) -> None:
            is_last = False
            if step.at_event:
                await self._await_event_of(step)
                is_last = sum(not each.unknown for each in observed) == len(concurrent) - 1
            with suppress(NotLearned):
                observed.append((await self.requests.execute(step, self.state))._replace(is_last=is_last))

        observed: list[Observation] = []
        await (together(map(execute, concurrent)) if concurrent[1:] else execute(concurrent[0]))
        self._oracle.observe(observed)
        return observed

    async def _await_event_of(self, rival: Step) -> None:
        name, key = rival.parameters.get("Bucket", ""), rival.parameters.get("Key")
        has_origin = name in self.state.buckets and is_at_origin(self.state, self.state.buckets[name])
        clock = asyncio.get_running_loop().time
        began_s, timeout_s = clock(), EVICTED_S if has_origin and self._long_waits < LONG_WAITS_MAX else EVENTS_S
        await self.deployment.await_events(rival.at_event, timeout_s, f"{name}/{key}", HOLD_S)
        self._long_waits += clock() - began_s > 2 * EVENTS_S

    async def _lose_site_during(self, writes: Sequence[Step], loss: Step) -> None:
        """Lose the site while writes to different objects or buckets are served, shipped or saved in the checkpoint."""

        async def execute(step: Step) -> None:
            with suppress(NotLearned):
                responses[step] = await self.requests.execute(step, state)

        async def last_writes() -> None:
            tasks.extend(asyncio.create_task(execute(step)) for step in writes)
            await self.deployment.await_events(loss.at_event or 1, EVENTS_S)
            for task in tasks:
                task.cancel()

        await self._join(MACHINES, ACTION, LINKS)
        state, responses, tasks = self.state, dict[Step, Observation](), list[asyncio.Task[None]]()
        if predict(state, loss).state is None or not all(is_interruptible(state, step) for step in writes):
            return
        operator = ModelOperator(self.deployment, self.requests, state)
        await ACTIONS[loss.name](operator, **loss.parameters, last_writes=last_writes)
        await asyncio.gather(*(task for task in tasks if not task.cancelled()))
        for step in writes:
            self.requests.counts["writes just before a loss" if step in responses else "writes cut off by a loss"] += 1
            if step in responses and survives_once_acknowledged(state, step):
                self._oracle.observe([responses[step]])
            else:
                self._oracle.observe_losable(step, responses.get(step))
        self.requests.observed.append(done := Observation(loss, Reply()))
        self._oracle.observe([done])
        await self._await_jobs(loss)
        for step in self._oracle.distinguishing_reads():
            await self._observe([step])
        for step in exclusive.admitting_reads(self.state):
            await self._observe([step])
        for step in writes:
            await self._read_subject_of(step)

    async def _await_jobs(self, after: Step) -> None:
        reads = self._oracle.run_jobs(after)
        if (
            reads and self._oracle.states[1:]
        ):  # an early read would fit a state without the job, and rule out the others
            await self._join(LINKS, MACHINES)
            await asyncio.sleep(HEALED_S)
        for step in reads:
            for pause_s in POLLS_S:
                with suppress(Mismatch):
                    await self._observe([step])
                    break
                await asyncio.sleep(pause_s)
            else:
                await self._observe([step])

    async def _act(self, step: Step) -> None:
        is_online = step.name in ALWAYS_ONLINE or (step.name in ONLINE and len(self.state.nodes) >= 3)
        if step.name not in UNOBTRUSIVE:
            await self._join(MACHINES, ACTION, *(() if is_online else (LINKS,)))
        if predict(self.state, step).state is None:
            return  # the manual does not allow it now
        if step.name in SCRIPTS:
            for each in list(SCRIPTS[step.name](self.state, step)):
                await (self._act(each) if each.api == "operator" else self._request([each]))
            self.requests.observed.append(Observation(step, Reply()))
            if step.name not in UNOBTRUSIVE:
                await self._check_after_action()
            return
        action = ACTIONS[step.name](ModelOperator(self.deployment, self.requests, self.state), **step.parameters)
        if step.name in UNOBTRUSIVE:
            await action
            self.requests.observed.append(Observation(step, Reply()))
            return
        self._background[ACTION] = asyncio.ensure_future(action)
        if not is_online:
            await self._background[ACTION]
        if step.name in LAZY or (step.name in EXTERNAL and self.state.nodes[1:]):
            del self._background[ACTION]
        self.requests.observed.append(done := Observation(step, Reply()))
        self._oracle.observe([done])
        await self._await_jobs(step)
        for each in exclusive.admitting_reads(self.state) if step.name == "LoseSite" else ():
            await self._observe([each])
        for each in exclusive.read_back(self.state) if step.name in LAZY else ():
            await self._observe([each])

    async def _inject(self, step: Step) -> None:
        spec = FaultSpec(nemesis_of(step.name), **step.parameters)
        nemesis = NEMESES[spec.nemesis]
        kind = LINKS if nemesis.breaks_links or nemesis.needs is Capability.ORIGIN else MACHINES
        await self._join(*((LINKS,) if kind == LINKS else (MACHINES, ACTION)))
        nodes = self.state.nodes if spec.target == "all" else tuple(spec.target.split("+"))
        if nemesis.needs in self.deployment.capabilities and set(nodes) <= set(self.state.nodes):
            name = f"{step.name}-{step.number}"
            self.requests.is_origin_altering |= nemesis is OriginAlter
            self._background[kind] = asyncio.create_task(
                self._hold(step, PlannedFault(name, spec, nodes, (), spec.at_s, spec.ends_s, name))
            )

    async def _hold(self, step: Step, fault: PlannedFault) -> None:
        injected, problem = await inject(fault, self._context.cluster, self._context.recorder, _no_coordinator)
        self._context.faults.append(injected)
        if fault.spec.nemesis == OriginAlter.name:
            self.requests.is_origin_altering = False
        if injected.took_effect:
            if self.state.nodes[1:] and not NEMESES[fault.spec.nemesis].breaks_links:
                self._noticed_at_s = asyncio.get_running_loop().time() + NOTICED_S
            self.requests.observed.append(Observation(step, Reply()))
        if problem:
            raise BrokenPromise(problem)

    async def _join(self, *kinds: str) -> None:
        for kind in filter(self._background.__contains__, kinds):
            await self._background.pop(kind)
            if kind == ACTION:
                await self._check_after_action()

    async def _check_after_action(self) -> None:
        if "one_read_back" not in self.state.features:
            await self._check_all()

    async def _check_all(self) -> None:
        await self._join(LINKS)
        if (left_s := self._noticed_at_s - asyncio.get_running_loop().time()) > 0:
            await asyncio.sleep(left_s)
        for check in CLAIMS:  # first, as reads repair what they find
            await check(ModelOperator(self.deployment, self.requests, self.state))
        for step in self._oracle.read_back():
            await self._observe([step])


async def _no_coordinator() -> NoReturn:
    raise AssertionError("the fault of a step names its nodes")
