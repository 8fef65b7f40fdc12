"""The workloads of an Amberio scenario. Their order matters: final reads repair what they find, for example."""

import random
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import Final, Protocol

import msgspec

from checker.systems.amberio import origin
from checker.systems.amberio.origin import OriginKeys
from tracegen.amberio import MANIFEST_NAME, MEMBERSHIP_MANIFEST_NAME
from tracegen.amberio.cluster.audits import (
    ReplicaHeads,
    await_convergence,
    discarded,
    forgotten_early,
    noticed,
    recorded_in_vain,
)
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.probes import until_connected
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.procedures.script import MembershipScript
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.load.origin_audit import audit, drain, finalized_early, remaining_link
from tracegen.amberio.load.shared_origin.buckets import SharedBucketClients
from tracegen.amberio.load.shared_origin.misbehaviour import FlawClients, ReadLimitAudit
from tracegen.amberio.load.workload.api import api_of
from tracegen.amberio.load.workload.bucket_settings import SettingsRace
from tracegen.amberio.load.workload.client import ObjectClient, Shared
from tracegen.amberio.load.workload.final import await_responses, final_reader, read_everything, write_everywhere
from tracegen.amberio.load.workload.mix import Arrivals, Pace, Script, as_listed, pause
from tracegen.amberio.load.workload.prefill import FOREVER_US, existing, write_first
from tracegen.amberio.load.workload.recording import ObjectRecorder
from tracegen.amberio.load.workload.rivals import send_rivals
from tracegen.amberio.scenarios.operations import LISTS, Listed
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, AmberioScenario
from tracegen.core.calling import together
from tracegen.core.cluster import ExistingObject, PluginCluster
from tracegen.core.nemesis import Capability
from tracegen.core.workload import LoadPhase, RunContext, Workload
from tracegen.faults.registry import needs_of

PROBLEMS_MAX: Final = 20
_DISK_FAILED: Final = ("the disk failed", "<Code>InternalError</Code>")


class Inspected(Protocol):
    """A simulated cluster, whose nodes the harness can look into."""

    def under_way(self) -> list[str]:
        """Return a description of each request that the nodes are still working on."""

    async def unrepaired(self) -> list[str]:
        """Give the nodes time to repair all injected damage, and return a message for each piece that remains."""


def workloads_of(
    scenario: AmberioScenario,
    mutants: Sequence[str],
    deployment: Deployment,
    context: RunContext,
    *,
    script: MembershipScript | None = None,
    inspected: Inspected | None = None,
) -> list[Workload]:
    """Return the clients and audits that a scenario needs, in the order in which they must run.

    Args:
        scenario: The scenario of the run.
        mutants: The server's deliberate bugs, which are recorded in the report.
        deployment: The cluster's machines.
        context: The run's cluster, recorder and paths.
        script: A replacement for the usual `MembershipScript`, if the scenario changes the membership.
        inspected: The simulated cluster, if it must also finish its requests, repair itself and accept new writes in
            time.
    """
    cluster, seed = context.cluster, scenario.seed
    scripts = [script or MembershipScript(deployment, seed)] if scenario.cluster.changes != "none" else []
    if scenario.shared_origin:
        flaw = scenario.shared_origin.flaw
        return [
            SharedBucketClients(scenario, context, deployment, mutants),
            *([FlawClients(scenario, deployment, flaw)] if flaw != "none" else []),
            *scripts,
            ReadLimitAudit(cluster),
        ]
    recorder = ObjectRecorder(context.recorder)
    shared = Shared(seed, scenario.key_prefix, scenario.keys, scenario.workload, cluster, recorder, api_of(scenario))
    if scenario.origin.looks_up:
        shared.replay_s = scenario.cluster.tombstones[0]
    common = scenario, context, shared
    convergence = Convergence(*common, deployment.flush_traces)
    workloads = (
        SelfRepair(inspected, convergence) if inspected else None,
        ObjectClients(*common, Operator(deployment), mutants),
        *scripts,
        SettingsRace(shared, scenario.duration_s) if scenario.workload.settings_every_s else None,
        FinalWrites(*common) if inspected else None,
        OriginAudit(*common) if scenario.origin.is_there else None,
        ReadLimitAudit(cluster) if scenario.origin.is_there else None,
        convergence,
        TombstoneAudit(*common) if inspected else None,
    )
    return [each for each in workloads if each is not None]


@dataclass
class _OfScenario(Workload):
    scenario: AmberioScenario
    context: RunContext
    shared: Shared

    @property
    def is_simulated(self) -> bool:
        return not isinstance(self.context.cluster, PluginCluster)

    @property
    def are_clocks_right(self) -> bool:
        return Capability.CLOCK not in needs_of(self.scenario).values()


@dataclass
class ObjectClients(_OfScenario):
    """The workload that runs a scenario's random or listed client operations, then reads every key at every node."""

    operator: Operator
    mutants: Sequence[str]
    _final_readers: tuple[str, ...] = ()

    def existing(self) -> Sequence[ExistingObject]:
        return existing(self.shared, self.scenario.origin.holds)

    async def set_up(self) -> None:
        if not self.is_simulated:
            await self.until_recovered()
        if self.scenario.origin.is_attached:
            bucket, mode = self.scenario.bucket, self.scenario.origin.mode
            rules = [
                {"prefix": rule.prefix.partition("/")[2], "mode": rule.mode} for rule in self.scenario.origin.rules
            ]
            await self.operator.attach(
                bucket, **location(f"{KEY_PREFIX}{bucket}/"), mode=mode, rules=rules, accepts_ignored_conditions=True
            )
        await self.shared.api.begin(self.context.cluster)
        if self.scenario.workload.versioning != "off":
            await write_first(self.shared, self.scenario.origin)
        await self.shared.api.begin_load(self.context.cluster)

    async def run(self, phase: LoadPhase) -> None:
        await (self._follow_script(phase) if self.scenario.is_scripted else self._draw_load(phase))

    async def until_recovered(self) -> None:
        await until_connected(self.context.cluster)

    def has_enough_load(self) -> bool:
        mix = self.scenario.workload.mix
        only_reads = all(kind.startswith("get") or kind in LISTS for kind in mix if mix[kind])
        return only_reads or self.context.recorder.writes_acknowledged > 0

    async def stop(self) -> list[str]:
        wait_max_s = self.scenario.workload.wait_max_s
        return noticed(self.shared.recorder.operations, self.context.faults, wait_max_s) if wait_max_s else []

    async def final(self) -> list[str]:
        self.context.notify("reading everything from every node")
        self._final_readers = tuple(map(final_reader, self.scenario.nodes))
        return await read_everything(self.shared)

    def post_mortem(self) -> list[str]:
        unexpected = [
            f"a response that the API does not define, {times} times: {line}"
            for line, times in self.shared.unexpected.items()
            if not any(message in line for message in self._expected_messages())
        ]
        return discarded(self.context.paths.traces, self.context.faults, self.scenario.cluster.engine) + unexpected

    def inadequacies(self) -> list[str]:
        traced = {file.name.split(".")[0] for file in self.context.paths.traces.glob("*.ndjson")}
        return [f"{node} left no trace" for node in self.scenario.nodes if node not in traced]

    def report_fields(self) -> Mapping[str, object]:
        shape = self.scenario.cluster
        return {
            "manifest": MANIFEST_NAME if shape.changes == "none" else MEMBERSHIP_MANIFEST_NAME,
            "replication": {"factor": shape.factor, "min_write_replicas": shape.min_write_replicas},
            "mutants": tuple(self.mutants),
            "clients": self.shared.recorder.last_op,
            "final_readers": self._final_readers,
        }

    async def _draw_load(self, phase: LoadPhase) -> None:
        load, duration_s = self.scenario.workload, self.scenario.duration_s
        homes = {f"{node}-{at}": node for node in self.scenario.nodes for at in range(load.clients_per_node)}
        until_us = self.context.recorder.clock.now_us() + int(duration_s * 1e6)
        arrivals = Arrivals(load.rate_per_s, random.Random(f"{self.scenario.seed}/arrivals"))
        is_open, is_extended = load.loop == "open", phase.is_load_extended
        work = [arrivals.run(duration_s, len(homes), is_extended)] if is_open else []
        pace: Pace = arrivals.pace if is_open else lambda intention: pause(load, intention.think_s)
        for name, home in homes.items():
            work.append(ObjectClient(name, home, self.shared).run(until_us, pace, is_extended))
        if any(fault.nemesis == "rivals" for fault in self.scenario.faults):
            work.append(send_rivals(self.operator.deployment.watch_holds, self.shared, duration_s))
        await together(work)

    async def _follow_script(self, phase: LoadPhase) -> None:
        listed: defaultdict[str, list[Listed]] = defaultdict(list)
        for operation in self.scenario.operations:
            listed[operation.client].append(operation)
        await together(
            ObjectClient(name, own[0].node, self.shared, Script(own, self.shared.prefix)).run(
                FOREVER_US, as_listed(phase)
            )
            for name, own in listed.items()
        )

    def _expected_messages(self) -> list[str]:
        """Return fragments of the error messages that the API does not define, but the scenario's faults excuse."""
        nemeses = {fault.nemesis for fault in self.scenario.faults}
        origin = self.scenario.origin
        is_read_refused = "origin_refuse" in nemeses and (origin.looks_up or origin.evict_above_bytes)
        return [
            *(_DISK_FAILED if "disk_error" in nemeses else ()),
            *(["OriginDenied", "403 AccessDenied"] if is_read_refused else ()),
        ]


@dataclass
class Convergence(_OfScenario):
    """A final check that all replicas of each path store the same metadata, and that each has the object's body."""

    flush_traces: Callable[[], None]

    @cached_property
    def _held(self) -> ReplicaHeads:
        return ReplicaHeads(self.context.paths.traces)

    async def differences(self) -> list[str]:
        """Wait a limited time for the replicas to agree, and return messages about any remaining differences.

        The result is empty if the scenario disables healing.
        """
        return await await_convergence(self._held, self.flush_traces) if self.scenario.cluster.heal_every_s else []

    async def final(self) -> list[str]:
        self.context.notify("waiting until all replicas hold the same")
        scenario, problems = self.scenario, await self.differences()
        if scenario.cluster.engine != "memory" and not scenario.origin.evict_above_bytes:
            problems += self._held.lacking(self.shared.recorder.operations, self.context.paths.disks)[:PROBLEMS_MAX]
        return problems

    def left_unchecked(self) -> Sequence[str]:
        if not self.scenario.cluster.heal_every_s:
            return ["healing is off in this scenario, so replicas were not required to converge"]
        if self.scenario.origin.evict_above_bytes and not self.is_simulated:
            return ["parts may be evicted in this scenario, so they were not looked for on the disks"]
        return []


@dataclass
class SelfRepair(Workload):
    """A final check that an idle cluster finishes its requests, repairs its damage and converges by itself.

    It runs before the final reads, because reads repair what they find and so would hide broken maintenance.
    """

    cluster: Inspected
    convergence: Convergence

    async def final(self) -> list[str]:
        problems = await await_responses(self.cluster.under_way)
        problems += await self.cluster.unrepaired()
        return problems + await self.convergence.differences()


class FinalWrites(_OfScenario):
    """A final check that every node accepts a new write in time."""

    async def final(self) -> list[str]:
        return await write_everywhere(self.shared, self.scenario)


class OriginAudit(_OfScenario):
    """A final check that the origin holds what clients can read, and that the traces explain each write to it."""

    async def stop(self) -> list[str]:
        """Require that the backlog is shipped over a link that has stayed slow, and then lift the link's limit."""
        try:
            with remaining_link(self.context.cluster) as link:
                return await drain(self.shared, link, self.scenario.cluster.factor) if link else []
        except BrokenPromise as error:
            return [f"the backlog cannot be audited: {error}"]

    async def final(self) -> list[str]:
        self.context.notify("comparing the origin with what clients may read")
        return await audit(self.shared, self.scenario, list(self.shared.recorder.operations))

    def post_mortem(self) -> list[str]:
        if self._keys is None:
            return []
        problems = list(origin.check(self.context.paths.root, self._keys))
        if self.are_clocks_right:
            events = origin.origin_events(self.context.paths.traces)
            problems += finalized_early(events, self.scenario.origin.request_lifetime_s)[:PROBLEMS_MAX]
        return problems

    def report_fields(self) -> Mapping[str, object]:
        return {"origin": msgspec.to_builtins(self._keys)}

    @property
    def _keys(self) -> OriginKeys | None:
        if not self.context.paths.origin_changes.is_file():
            return None
        modes = {"": self.scenario.origin.mode} | {rule.prefix: rule.mode for rule in self.scenario.origin.rules}
        return OriginKeys(KEY_PREFIX, self.scenario.key_prefix, modes)


class TombstoneAudit(_OfScenario):
    """A check of the traces that tombstones are kept for their grace period, and leave no record once collected."""

    def post_mortem(self) -> list[str]:
        traces, grace_s = self.context.paths.traces, self.scenario.cluster.tombstone_grace_s
        problems: list[str] = []
        if self.scenario.origin.is_there and grace_s:
            problems += islice(recorded_in_vain(traces), PROBLEMS_MAX)
        origin = self.scenario.origin
        evicts_registers = origin.looks_up and origin.evict_above_bytes and self.scenario.cluster.limits == "small"
        if self.are_clocks_right and not evicts_registers:  # which waits for no grace time
            problems += forgotten_early(traces, grace_s)[:PROBLEMS_MAX]
        return problems
