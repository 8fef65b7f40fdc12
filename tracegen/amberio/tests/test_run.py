"""A whole run with stub nodes: the content of its directory, and when it is not adequate as evidence."""

import asyncio
import dataclasses
import json
import os
import signal
from pathlib import Path

import msgspec
import pytest

from checker.history import Fault, read_history
from checker.tests.access import read_fields
from tracegen.amberio.load.workload import final
from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape, LoadShape
from tracegen.amberio.tests.stub import stub_system
from tracegen.backends.process import ProcessCluster
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.runner.report import RunEvidence, RunReport, reasons_against
from tracegen.runner.run import execute, suite_of

pytestmark = pytest.mark.gate

SHAPE = ClusterShape(2, 2, 2)
PAUSE = FaultSpec("pause", at_s=0.2, for_s=0.3, target="n1")


def scenario_of(*faults: FaultSpec, workload: LoadShape | None = None) -> AmberioScenario:
    load = workload or LoadShape(clients_per_node=2, keys=4, deadline_s=0.4, mix={"put": 1, "get": 2, "list": 0.2})
    return AmberioScenario("small", "description", "tests", 1.0, 5, SHAPE, load, faults=faults, path=Path("small.toml"))


def run_on_stubs(
    scenario: AmberioScenario, root: Path, dies_at: str = "never", kind: type[ProcessCluster] = ProcessCluster
) -> RunReport:
    """Run a scenario on stub nodes, and return its report.

    Node n2 is killed at the first step whose name begins with `dies_at`.
    """
    run_paths = RunPaths(root)
    system = stub_system(scenario, run_paths)
    cluster = kind(system, run_paths)
    alive = ["n2"]

    def notify(step: str) -> None:
        if alive and step.startswith(dies_at):
            os.kill(cluster.processes[alive.pop()].pid, signal.SIGKILL)

    return asyncio.run(
        execute(system, scenario, cluster, suite_of(system, scenario).workloads, run_paths, notify=notify)
    )


@pytest.mark.deep
def test_a_run_directory_holds_what_the_checker_reads(tmp_path: Path) -> None:
    report = run_on_stubs(scenario_of(PAUSE), tmp_path / "one")
    root = tmp_path / "one"
    on_file = json.loads((root / "run.json").read_text())
    assert msgspec.convert(on_file, RunReport) == report
    assert on_file["id"] == "one" and on_file["seed"] == 5 and on_file["nodes"] == ["n1", "n2"]
    assert on_file["replication"] == {"factor": 2, "min_write_replicas": 2}
    operations = read_fields(root)
    assert len(operations) == report.operations["total"] > 20
    assert {"final-n1", "final-n2", "n1-0", "n2-1"} <= {operation["client"] for operation in operations}
    (fault,) = read_history(root).faults
    assert fault.kind == "pause" and fault.nodes == ("n1",) and fault.took_effect and fault.overlapping
    assert {file.name for file in (root / "config").iterdir()} == {"n1", "n2"}
    assert {file.name for file in (root / "logs").iterdir()} == {"n1.log", "n2.log"}
    assert not (root / "disks").exists()
    assert set(report.stages) == {"start", "load", "final", "stop"}


class SlowToRestart(ProcessCluster):
    """A killed node stays away until long after the next fault is due, and the load should have ended."""

    has_killed = False

    async def kill(self, node: str) -> int:
        self.has_killed = True
        return await super().kill(node)

    async def start_node(self, node: str) -> None:
        await asyncio.sleep(0.5 if self.has_killed else 0.0)
        await super().start_node(node)


@pytest.mark.deep
def test_a_slow_restart_moves_the_next_fault_and_the_end_of_the_load(tmp_path: Path) -> None:
    kill = FaultSpec("kill", at_s=0.0, for_s=0.1, target="n1")
    partition = FaultSpec("partition", at_s=0.2, for_s=0.1, target="n2", how="reset")
    scenario, run_paths = dataclasses.replace(scenario_of(kill, partition), duration_s=0.3), RunPaths(tmp_path)
    report = run_on_stubs(scenario, run_paths.root, kind=SlowToRestart)
    assert report.inadequate == ["n1 left no trace", "n2 left no trace"]


@pytest.mark.deep
def test_a_run_whose_nodes_leave_no_trace_is_not_adequate(tmp_path: Path) -> None:
    report = run_on_stubs(scenario_of(), tmp_path)
    assert not report.adequate
    assert report.inadequate == ["n1 left no trace", "n2 left no trace"]


@pytest.mark.deep
@pytest.mark.parametrize("dies_at", ["load", "reading everything", "waiting until all replicas", "stopping"])
def test_a_node_that_ends_by_itself_is_a_problem_of_the_run_that_names_it(
    dies_at: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(final, "TIMEOUT_S", 0.2)
    report = run_on_stubs(scenario_of(), tmp_path, dies_at)
    assert report.problems[0].startswith("n2 ended") and "exit code -9" in report.problems[0]
    assert "n2" not in report.stopped


def test_a_node_that_ends_by_itself_is_not_forgotten_when_a_fault_starts_it_again(tmp_path: Path) -> None:
    kill = FaultSpec("kill", at_s=0.4, for_s=0.1, target="n2")
    report = run_on_stubs(scenario_of(kill), tmp_path, dies_at="load")
    assert [problem.splitlines()[0] for problem in report.problems] == ["n2 ended by itself with exit code -9"]


def test_an_object_that_nobody_can_read_any_more_is_a_problem_of_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(final, "TIMEOUT_S", 0.2)
    monkeypatch.setenv("AMBERIO_STUB_READ", "500")
    workload = dataclasses.replace(scenario_of().workload, deadline_s=30.0)  # the one final read must not time out
    report = run_on_stubs(scenario_of(workload=workload), tmp_path)
    for node in ("n1", "n2"):
        lost = f"{node} does not answer after all faults are healed: get small/k000: status 500"
        assert lost in report.problems


@pytest.mark.deep
def test_a_run_has_a_history_only_when_all_else_is_written(tmp_path: Path) -> None:
    """The checker checks no run without a history, so one that was cut off is never accepted."""
    (tmp_path / "run.json").mkdir()
    with pytest.raises(IsADirectoryError):
        run_on_stubs(scenario_of(), tmp_path)
    assert (tmp_path / "history.part").stat().st_size > 0
    assert not (tmp_path / "history.ndjson").exists()


@pytest.mark.deep
def test_an_open_loop_keeps_its_rate(tmp_path: Path) -> None:
    workload = LoadShape(clients_per_node=4, keys=4, loop="open", rate_per_s=100.0, mix={"get": 1})
    report = run_on_stubs(scenario_of(workload=workload), tmp_path)
    arrived = report.operations["total"] - 2 * 5  # less the final reads: 4 keys and a list from each node
    assert 50 <= arrived <= 140 * report.duration_s


def test_a_cluster_that_cannot_start_leaves_no_process_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AMBERIO_STUB_EXIT", "3")
    with pytest.raises(HarnessError, match="exit code 3"):
        run_on_stubs(scenario_of(), tmp_path)


def test_a_new_run_never_takes_the_place_of_another(tmp_path: Path) -> None:
    first = new_run(tmp_path, "demo-1")
    first.make()
    assert first.root.name == "demo-1"
    assert new_run(tmp_path, "demo-1").root.name == "demo-1-2"


INJECTION = Fault(
    name="kill-1",
    kind="kill",
    nodes=("n1",),
    links=(),
    start_us=0,
    end_us=9,
    detail="seen",
    took_effect=True,
    overlapping=50,
)
EVIDENCE = RunEvidence((INJECTION,), {"ok": 500}, 100)


def test_a_run_with_faults_that_took_effect_and_operations_and_traces_is_adequate() -> None:
    assert reasons_against(EVIDENCE) == []


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"injections": (msgspec.structs.replace(INJECTION, took_effect=False),)}, "kill-1 had no effect: seen"),
        ({"injections": (msgspec.structs.replace(INJECTION, overlapping=49),)}, "kill-1 overlapped only 49"),
        ({"outcomes": {"ok": 3, "failed": 97}}, "only 3 of 100 operations succeeded"),
        ({"writes_acknowledged": 0}, "no write was acknowledged"),
    ],
)
def test_each_kind_of_missing_evidence_makes_a_run_inadequate(change: dict[str, object], reason: str) -> None:
    (line,) = reasons_against(dataclasses.replace(EVIDENCE, **change))  # type: ignore[arg-type]
    assert line.startswith(reason)
