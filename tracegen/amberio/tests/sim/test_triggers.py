"""Faults and rivals begin at the trace events that they wait for."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from checker.systems.amberio.operations import read_operations
from tracegen.amberio.cluster.sim.environment import EPOCH_MS
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.runner.report import read_faults

pytestmark = pytest.mark.deep


def events_with(fault: FaultSpec, paths: RunPaths) -> list[Any]:
    """Simulate a short run with one fault, and return the events of the kind that it waits for."""
    simulate(replace(scenarios.find("rivals-at-events"), duration_s=2.0, faults=(fault,)), 1, paths)
    events = (json.loads(line) for file in paths.traces.glob("*.ndjson") for line in file.read_text().splitlines())
    return [event for event in events if event["event"] == fault.when]


def test_a_fault_hits_the_first_node_that_logs_its_event_at_that_instant(tmp_path: Path) -> None:
    events = events_with(FaultSpec("kill", 0.0, 0.3, when="Ship"), paths := RunPaths(tmp_path))
    first, (kill,) = min(events, key=lambda event: event["time_ms"]), read_faults(paths)
    assert (*kill.nodes, EPOCH_MS + kill.start_us // 1000) == (first["node"], first["time_ms"])


def test_a_rival_writes_the_path_of_an_event_through_another_node(tmp_path: Path) -> None:
    events = events_with(FaultSpec("rivals", 0.0, 2.0, target="all", when="Ship"), paths := RunPaths(tmp_path))
    shippers = {(event["path"], event["time_ms"] - EPOCH_MS): event["node"] for event in events}
    rivals = [each for each in read_operations(paths.history) if each.client.startswith("rival")]
    assert rivals and all(shippers[each.path, each.invoke_us // 1000] != each.node for each in rivals)


@pytest.mark.parametrize("mutant", ["finalizing-since", "finalize-clock-not-restarted"])
def test_rivals_find_a_bug_that_the_same_load_misses_without_them(mutant: str, tmp_path: Path) -> None:
    usual = scenarios.find("rivals-at-events")
    calm = replace(usual, duration_s=5.0, workload=replace(usual.workload, keys=40, think_ms=400), faults=())
    with_rivals = Case(1, scenario=replace(calm, faults=(replace(usual.faults[0], for_s=5.0),)))
    assert run_case(with_rivals, tmp_path).found == ()
    assert run_case(with_rivals, tmp_path, [mutant]).found
    assert run_case(Case(1, scenario=calm), tmp_path, [mutant]).found == ()
