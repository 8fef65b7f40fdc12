"""Turns a run into a scenario that lists every operation of its clients and every fault with its target.

It is read from the run directory, so runs of any backend can be repeated. The final reads are omitted, as every run has
its own. The liveness writes that follow them are kept, as ordinary operations.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from checker.history import Fault
from checker.systems.amberio.operations import ObjectOperation, read_operations
from tracegen.amberio.load.workload.final import FINAL_WRITERS
from tracegen.amberio.load.workload.prefill import BEFORE, FIRST
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.operations import CONDITION_OF, RETRIES_MAX, Listed
from tracegen.amberio.scenarios.scenario import AmberioScenario, LoadShape
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.faults.schedule import PlannedFault, plan
from tracegen.runner.report import read_faults, read_report

FINAL_CLIENT: Final = "final-"


def recorded(run_paths: RunPaths) -> AmberioScenario:
    """Return a scenario that repeats a saved run, by listing each of its operations and faults with its time.

    Raises:
        HarnessError: The run directory is incomplete, or the run uses shared buckets, whose clients follow no script.
    """
    report = read_report(run_paths)
    scenario = scenarios.load(run_paths.scenario)
    if scenario.shared_origin:
        raise HarnessError("the clients of shared buckets follow no script; `checker verify` shows where the run fails")
    operations = read_operations(run_paths.history)
    injected = {each.name: each for each in read_faults(run_paths)}
    faults = tuple(
        _fault(planned, injected.get(planned.name), report.load_from_us) for planned in plan(scenario, report.seed)
    )
    listed = list_operations(operations, scenario, report.load_from_us)
    return replace(
        scenario,
        name=f"{scenario.name}-{report.seed}",
        group="recorded",
        duration_s=max((scenario.duration_s, *(each.at_s for each in listed), *(fault.ends_s for fault in faults))),
        workload=LoadShape(
            api=scenario.workload.api,
            versioning=scenario.workload.versioning,
            deadline_s=scenario.workload.deadline_s,
        ),
        faults=faults,
        operations=listed,
        prefix=scenario.key_prefix,
    )


def list_operations(
    history: Sequence[ObjectOperation], scenario: AmberioScenario, load_from_us: int
) -> tuple[Listed, ...]:
    """Convert a run's history into the listed operations of a scenario, in the order of their start times.

    Times become relative to `load_from_us`, the start of the load. The initial writes and final reads that every run
    makes are omitted. Each client's numbers increase, because a client has one operation at a time.
    """
    ordered = sorted(history, key=lambda operation: (operation.invoke_us, operation.client, operation.op))
    prefix = scenario.key_prefix
    return tuple(
        Listed(
            at_s=max(0.0, (operation.invoke_us - load_from_us) / 1e6),
            client=_client(operation),
            node=operation.tried[0] if operation.tried else operation.node,
            kind=_kind(operation),
            key=operation.path.removeprefix(prefix),
            op=operation.op,
            size_bytes=(operation.size_bytes or 0) if operation.kind == "put" and not _replays(operation) else 0,
            then=operation.tried[1 : RETRIES_MAX + 1],
            again=_replays(operation),
            span=operation.span or (0, 0),
            page=operation.page or 1000,
            made_by=operation.made_by or "",
            source=(operation.source or "").removeprefix(prefix),
            parts=operation.parts or 1,
            hold_s=operation.hold_s,
            like="" if _replays(operation) or (operation.parts and operation.source) else operation.like,
        )
        for operation in ordered
        if _client(operation)
    )


def _client(operation: ObjectOperation) -> str:
    """Return the client name under which an operation is listed, or "" if the operation must be omitted."""
    if operation.client in (FIRST, BEFORE):
        return ""  # every run has these writes before its load
    if operation.client.startswith(FINAL_WRITERS):
        return operation.client.removeprefix(FINAL_CLIENT)
    return "" if operation.client.startswith(FINAL_CLIENT) else operation.client


def _replays(operation: ObjectOperation) -> int:
    """Return the number of the earlier put that this operation sends again, or 0 if it is not a replay."""
    if operation.write_id is None:
        return 0
    if _is_late(operation):
        return int(operation.used_id.rpartition("-")[2])
    first = int(operation.write_id.rpartition("-")[2])
    return 0 if first == operation.op else first


def _is_late(operation: ObjectOperation) -> bool:
    """Return whether an operation resends a finished put so late that nodes may have forgotten its write id."""
    return bool(operation.used_id and operation.like)


def _kind(operation: ObjectOperation) -> str:
    if operation.kind == "get" and operation.span is not None:
        return "get_range"
    if _replays(operation):
        return "put_replay_late" if _is_late(operation) else "put_replay"
    if operation.parts and operation.source:
        return "multipart_copy"
    asked = {condition: f"_if_{name}" for name, condition in CONDITION_OF.items()}
    word: str = "delete" if operation.kind == "mark" else "multipart" if operation.parts else operation.kind
    if operation.of_version is not None or operation.source_version is not None:
        word += "_version"
    return word + asked.get(operation.condition, "")


def _fault(planned: PlannedFault, injection: Fault | None, load_from_us: int) -> FaultSpec:
    """Return a planned fault as a single injection, with the nodes and times that it actually had in the run."""
    hit = (injection.nodes if injection else ()) or planned.nodes
    target = "+".join(hit) if hit and planned.spec.target != "all" else planned.spec.target
    at_s, for_s = planned.start_s, planned.spec.for_s
    if injection and injection.held_s:
        at_s, for_s = (injection.start_us - load_from_us) / 1e6, max(for_s, injection.held_s)
    return replace(planned.spec, at_s=at_s, for_s=for_s, jitter_s=0.0, times=1, every_s=0.0, target=target)
