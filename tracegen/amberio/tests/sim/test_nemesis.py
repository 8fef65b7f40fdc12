"""Each fault takes effect on a simulated cluster, and the unmutated server survives it; processes lack some."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from checker.history import read_history
from checker.tests.access import read_fields
from tracegen.amberio.cluster.checking import check_run, check_traces
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape, LoadShape, OriginShape, SizeRange
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.faults.registry import FOR_PLUGINS, NEMESES, OF_RELEASES, ORIGIN_NEMESES
from tracegen.runner.backends import check_backend
from tracegen.runner.report import RunReport

pytestmark = pytest.mark.deep

LOAD = LoadShape(
    clients_per_node=2,
    think_ms=15,
    keys=6,
    hot_keys=2,
    mix={"put": 10, "get": 10, "delete": 1, "list": 1, "put_if_match": 3},
    sizes=(SizeRange(4, 10, 500), SizeRange(1, 70_000, 90_000)),
)
ONE_FAULT = {
    "disk_full": FaultSpec("disk_full", at_s=0.4, for_s=1.0, target="n2", free_bytes=0),
    "disk_restored": FaultSpec("disk_restored", at_s=0.3, for_s=2.5, target="n2"),
    "drop": FaultSpec("drop", at_s=0.4, for_s=1.0, target="n2", period_s=0.3),
    "flap": FaultSpec("flap", at_s=0.4, for_s=1.5, target="n2"),
}


CONTAINER_NEMESES = ("memory_limit", "packet_loss")
NEED_MORE = ("foreign_writer", "finalize", *OF_RELEASES)
SIMULATOR_NEMESES = ("disk_error", "bit_rot", "mangle", "half_open", "glitches", "rivals", "foreign_writer")


def scenario_of(*faults: FaultSpec, duration_s: float = 3.0) -> AmberioScenario:
    return AmberioScenario(
        "one", "description", "tests", duration_s, 1, ClusterShape(3, 3, 2), LOAD, faults=faults, path=Path("one.toml")
    )


def simulated(root: Path, *faults: FaultSpec, seed: int = 1) -> RunReport:
    return simulate(scenario_of(*faults), seed, RunPaths(root))


@pytest.mark.parametrize(
    "nemesis",
    [kind for kind in NEMESES if kind not in (*ORIGIN_NEMESES, *CONTAINER_NEMESES, *FOR_PLUGINS, *NEED_MORE)],
)
def test_each_fault_takes_effect_and_the_cluster_outlives_it(nemesis: str, tmp_path: Path, is_small: bool) -> None:
    fault = ONE_FAULT.get(nemesis, FaultSpec(nemesis, at_s=0.4, for_s=1.0, target="n2"))
    scenario = replace(scenario_of(fault), workload=replace(LOAD, think_ms=70) if is_small else LOAD)
    report = simulate(scenario, 1, RunPaths(tmp_path / "run"))
    assert report.inadequate == [] and report.problems == []
    assert report.backend == "sim" and report.operations["ok"] > 100


def test_a_disk_that_is_slow_only_in_syncs_delays_writes_and_no_reads(tmp_path: Path) -> None:
    """All disks sync slowly for most of the run, and no write can be faster than a sync."""
    slow = FaultSpec("slow_disk", at_s=0.3, for_s=2.5, target="all", delay_ms=100, delay_jitter_ms=0, slows="syncs")
    report = simulated(tmp_path / "run", slow)
    assert report.inadequate == [] and report.problems == []
    (injected,) = read_history(tmp_path / "run").faults
    took_us: dict[str, list[int]] = {"put": [], "get": []}
    for each in read_fields(tmp_path / "run"):
        is_during = injected.start_us + 1e5 < each["invoke_us"] and (each["return_us"] or 0) < (injected.end_us or 0)
        if is_during and each["outcome"] == "ok" and each["kind"] in took_us:
            took_us[each["kind"]].append(each["return_us"] - each["invoke_us"])
    assert min(took_us["put"]) > 1e5 > 5e4 > min(took_us["get"])


def test_events_that_are_corrupted_before_they_are_in_the_trace_cause_no_false_positive(tmp_path: Path) -> None:
    """The node treats its disk as lost, and its trace continues with a new disk generation."""
    corruption = FaultSpec("corrupt_rows", at_s=0.8, for_s=0.4, target="n2", table="events")
    run_paths = RunPaths(tmp_path / "run")
    simulate(scenario_of(corruption), 1, run_paths)
    assert check_run(run_paths)[0].anomalies == []
    disk_generations = [
        line for file in run_paths.traces.glob("n2.*") for line in file.read_text().splitlines() if '"Lose"' in line
    ]
    assert len(disk_generations) == 1


@pytest.mark.parametrize("node", ["n1", "n2", "n3", "n4", "n5"])
def test_a_node_that_is_no_replica_reports_a_lost_disk_too(node: str, tmp_path: Path) -> None:
    """The only path is in the only slot, which has replicas on three of the five nodes."""
    shape, load = ClusterShape(nodes=5, factor=3, min_write_replicas=2, slots=1), replace(LOAD, keys=1, hot_keys=0)
    lost = replace(scenario_of(FaultSpec("disk_lost", at_s=0.8, for_s=0.4, target=node)), cluster=shape, workload=load)
    simulate(lost, 1, RunPaths(tmp_path / "run"))
    assert check_traces(tmp_path / "run").anomalies == []


def test_a_disk_is_not_rolled_back_to_a_copy_too_recent_to_detect(tmp_path: Path) -> None:
    """docs/operate/recovery.md#back-up states the minimum age."""
    fresh = FaultSpec("disk_restored", at_s=1.0, for_s=0.1, target="n2")
    report = simulated(tmp_path / "run", fresh)
    assert len(report.inadequate) == 1 and report.problems == []
    assert check_traces(tmp_path / "run").anomalies == []


@pytest.mark.parametrize("nemesis", ["kill", "power_cut"])
def test_a_node_may_be_hit_in_the_middle_of_a_write(nemesis: str, tmp_path: Path) -> None:
    report = simulated(tmp_path / "run", FaultSpec(nemesis, at_s=0.4, for_s=0.5, target="n1", when="mid_write"))
    assert report.inadequate == [] and report.problems == []


def test_a_second_fault_on_one_node_does_not_block_the_restart_of_the_others(tmp_path: Path) -> None:
    dark = FaultSpec("power_cut", at_s=0.2, for_s=0.1, target="n1+n2+n3")
    again = FaultSpec("disk_lost", at_s=0.31, for_s=0.1, target="n1")
    report = simulate(scenario_of(dark, again, duration_s=0.8), 1, RunPaths(tmp_path / "run"))
    assert report.problems == []
    faults = read_history(tmp_path / "run").faults
    assert [fault.took_effect for fault in faults] == [True, True]


def test_a_node_whose_disk_fails_stops_itself_and_comes_back(tmp_path: Path) -> None:
    simulated(tmp_path / "run", FaultSpec("disk_error", at_s=0.4, for_s=1.0, target="n2"))
    (fault,) = read_history(tmp_path / "run").faults
    assert fault.detail.endswith("errors, gone")
    assert (tmp_path / "run" / "traces" / "n2.2.ndjson").exists()


def test_a_clock_that_is_an_hour_off_changes_nothing_but_the_times_written(tmp_path: Path) -> None:
    jump = FaultSpec("clock_jump", at_s=0.4, for_s=2.0, target="n2", skew_ms=3_600_000.0)
    report = simulated(tmp_path / "run", jump)
    assert report.inadequate == [] and report.problems == []


@pytest.mark.parametrize("nemesis", SIMULATOR_NEMESES)
def test_real_processes_refuse_what_needs_the_simulator(nemesis: str) -> None:
    scenario = scenario_of(FaultSpec(nemesis, at_s=0.4, for_s=1.0))
    with pytest.raises(HarnessError, match=f"one.toml uses {nemesis}, .* use --backend (docker or )?sim"):
        check_backend("process", scenario)
    check_backend("sim", scenario)


@pytest.mark.parametrize("nemesis", CONTAINER_NEMESES)
def test_the_simulator_refuses_faults_that_need_containers(nemesis: str) -> None:
    scenario = scenario_of(FaultSpec(nemesis, at_s=0.4, for_s=1.0))
    with pytest.raises(HarnessError, match=f"one.toml uses {nemesis}, .* use --backend docker"):
        check_backend("sim", scenario)


@pytest.mark.parametrize("shape", ["bridge", "ring"])
def test_a_partition_may_have_the_shape_of_a_bridge_or_of_a_ring(shape: str, tmp_path: Path) -> None:
    target = "all" if shape == "ring" else "n3"
    fault = FaultSpec("partition", at_s=0.4, for_s=1.0, target=target, shape=shape)
    scenario = replace(scenario_of(fault), cluster=ClusterShape(5, 3, 2))
    report = simulate(scenario, 1, RunPaths(tmp_path / "run"))
    assert report.inadequate == [] and report.problems == []


SLOWER = replace(LOAD, think_ms=50.0)
"""Slow enough that few writes of a path arrive while the origin is busy with one."""


def origin_scenario(mode: str, *faults: FaultSpec) -> AmberioScenario:
    origin = OriginShape("s3", mode, request_lifetime_s=1.0)
    return replace(scenario_of(*faults, duration_s=2.0), origin=origin, workload=SLOWER)


@pytest.mark.parametrize(
    ("nemesis", "mode"),
    [
        ("origin_slow", "write_through"),
        ("origin_throttle", "write_back"),
        ("origin_lost_response", "write_through"),
        ("origin_cut", "write_back"),
        ("origin_late", "write_back"),
        ("origin_refuse", "write_back"),
        ("foreign_writer", "write_back"),
    ],
)
def test_each_fault_of_the_origin_takes_effect_and_the_origin_holds_what_it_should(
    nemesis: str, mode: str, tmp_path: Path
) -> None:
    fault = FaultSpec(nemesis, at_s=1.0, for_s=1.2, target="all", late_s=0.7)  # by then, the origin has objects
    scenario = replace(origin_scenario(mode, fault), duration_s=3.0)  # a write-through waits until the fault is over
    report = simulate(scenario, 1, RunPaths(tmp_path / "run"))
    assert report.problems == [] and report.inadequate == []
    held = [json.loads(line) for line in (tmp_path / "run" / "origin.ndjson").read_text().splitlines()]
    assert {"at_s", "key", "generation", "etag"} <= held[0].keys()


def test_an_origin_outage_fails_no_write_in_write_back_mode(tmp_path: Path) -> None:
    fault = FaultSpec("origin_down", at_s=0.3, for_s=1.5, target="all")
    load = replace(SLOWER, mix={"put": 10, "get": 10})
    report = simulate(replace(origin_scenario("write_back", fault), workload=load), 1, RunPaths(tmp_path / "run"))
    assert report.problems == [] and report.operations["unknown"] == 0
    writes = read_fields(tmp_path / "run")
    refused = {each["status"] for each in writes if each["outcome"] == "failed"}
    assert refused <= {409}, "only what is sent under the id of another write is refused"


def test_an_outage_of_the_origin_leaves_no_write_through_acknowledged(tmp_path: Path) -> None:
    fault = FaultSpec("origin_down", at_s=0.3, for_s=1.5, target="all")
    load = replace(SLOWER, mix={"put": 10, "get": 10})
    simulate(replace(origin_scenario("write_through", fault), workload=load), 1, RunPaths(tmp_path / "run"))
    (injected,) = read_history(tmp_path / "run").faults
    writes = read_fields(tmp_path / "run")
    during = [
        each
        for each in writes
        if each["kind"] == "put" and injected.start_us + 2e5 < each["invoke_us"] < (injected.end_us or 0) - 5e5
    ]
    assert during and all(each["outcome"] == "unknown" or each["return_us"] > (injected.end_us or 0) for each in during)


@pytest.mark.parametrize(
    ("mutant", "found"),
    [
        ("ack-write-through-early", "and the origin had only had"),
        ("ship-old-over-new", "the origin went back: "),
    ],
)
def test_the_final_audit_of_the_origin_finds_what_a_mutant_did(mutant: str, found: str, tmp_path: Path) -> None:
    scenario = scenarios.find(catalogue.find(mutant).on_real_nodes)
    report = simulate(scenario, 1, RunPaths(tmp_path / "run"), mutants=(mutant,))
    assert any(found in problem for problem in report.problems), report.problems


@pytest.mark.parametrize("mutant", ["confirm-before-shipped", "evict-unfinalized", "collect-unfinalized-tombstone"])
def test_the_traces_show_what_a_mutant_did_with_the_origin(mutant: str, tmp_path: Path) -> None:
    scenario = scenarios.find(catalogue.find(mutant).on_real_nodes)

    def is_refused(seed: int, *mutants: str) -> bool:
        simulate(scenario, seed, run := RunPaths(tmp_path / f"{seed}-with-{len(mutants)}"), mutants=mutants)
        return bool(check_traces(run.root).anomalies)

    seed = next((seed for seed in range(1, 6) if is_refused(seed, mutant)), None)
    assert seed is not None and not is_refused(seed)
