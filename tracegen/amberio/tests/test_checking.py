"""TLC checks a simulated run, and a run that it cannot check does not pass."""

import json
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from checker.tla import tlc
from tracegen.amberio.cluster.checking import MALFORMED, check_run, tlc_cpu_s
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.targets.simulator import simulate
from tracegen.amberio.tests.corruption import Line
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> RunPaths:
    scenario, run_paths = scenarios.find("kill-one"), RunPaths(tmp_path_factory.mktemp("run"))
    simulate(
        replace(scenario, faults=(), duration_s=1.0, workload=replace(scenario.workload, think_ms=80.0)), 5, run_paths
    )
    return run_paths


def forged(run: RunPaths, copy: Path, node: str, change: Callable[[Line], object]) -> RunPaths:
    """Return an inadequate copy of the run, in which the node's last Accept is changed."""
    run_paths = RunPaths(shutil.copytree(run.root, copy))
    run_paths.run.write_text(json.dumps(json.loads(run.run.read_text()) | {"adequate": False}))
    file = run_paths.traces / f"{node}.1.ndjson"
    lines = [json.loads(line) for line in file.read_text().splitlines()]
    change(next(line for line in reversed(lines) if line["event"] == "Accept"))
    file.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))
    return run_paths


@pytest.mark.deep
def test_the_resident_tlc_replays_every_event(run: RunPaths) -> None:
    verdict, reached = check_run(run)
    assert verdict.anomalies == [] and verdict.replay.canary and tlc_cpu_s()
    assert verdict.replay.distinct_states > verdict.events > 0
    assert {"Propose", "Accept", "Acknowledge"} <= {action for action, *_ in reached}


@pytest.mark.deep
def test_refusals_are_the_same_failure_only_if_the_same_condition_is_false(run: RunPaths, tmp_path: Path) -> None:
    def failure(node: str, **fields: object) -> set[str]:
        copy = forged(run, tmp_path / "-".join((node, *fields)), node, lambda line: line.update(fields))
        return {each.conjunct for each in check_run(copy)[0].findings if each.action}

    (first,) = failure("n1", was_generation=90)
    (other,) = failure("n1", was_promised=[90, "n1"])
    assert "was_generation" in first and "was_promised" in other
    assert failure("n2", was_generation=91) == {first}


def test_a_malformed_trace_counts_against_the_server(run: RunPaths, tmp_path: Path) -> None:
    verdict, _ = check_run(forged(run, tmp_path / "run", "n1", lambda line: line.pop("ballot")))
    assert [each.name for each in verdict.check("trace").anomalies] == [MALFORMED]


@pytest.mark.deep
def test_beside_a_log_the_stop_of_a_node_is_looked_for_in_its_own_trace(run: RunPaths, tmp_path: Path) -> None:
    shutil.copytree(run.traces, (cached := RunPaths(tmp_path)).traces)
    described = {"manifest": "spec/cache/manifest.toml", "traces_only": True, "stopped": ["n1", "n9"]}
    cached.run.write_text(json.dumps(described))
    (tmp_path / "cache.ndjson").write_text(json.dumps({"event": "Restart", "node": "n1", "key": "a"}) + "\n")
    problems = check_run(cached)[0].check("run").anomalies
    assert [each.explanation for each in problems] == ["n9 ended cleanly, but has no trace"]


def test_a_run_fails_if_tlc_crashes(run: RunPaths, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tlc.Tool, "replay", lambda *_, **__: tlc.parse("", 137, 0.0))
    assert check_run(run)[0].refused_by == ("harness",)


@pytest.mark.deep
def test_the_traces_beside_a_log_are_replayed_once_by_the_manifest_that_fits_them(
    run: RunPaths, tmp_path: Path
) -> None:
    shutil.copytree(run.traces, (cached := RunPaths(tmp_path)).traces)
    cached.run.write_text(json.dumps({"manifest": "spec/cache/manifest.toml", "traces_only": True}))
    (tmp_path / "cache.ndjson").write_text(json.dumps({"event": "Restart", "node": "n1", "key": "a"}) + "\n")
    verdict, _ = check_run(cached)
    assert (verdict.replay.spec, verdict.events) == ("cache and register", 1 + check_run(run)[0].events)
