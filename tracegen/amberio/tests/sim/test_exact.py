"""A simulated client gets exact errors: "not sent" only if the request never reached a node."""

import json
from pathlib import Path

import pytest

from checker.tests.access import read_fields
from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape, LoadShape
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths

LOAD = LoadShape(
    clients_per_node=3, think_ms=2, keys=4, retries=0, roam=0.5, deadline_s=0.3, mix={"put": 4, "delete": 1}
)


def of_every_kind(seed: int, root: Path) -> RunPaths:
    """Simulate a run with a kill, a power cut, a pause and a restart, and return its paths."""
    faults = tuple(
        FaultSpec(nemesis, at_s=0.3 + 0.5 * turn, for_s=0.4, target=f"n{turn % 3 + 1}")
        for turn, nemesis in enumerate(("kill", "power_cut", "pause", "restart"))
    )
    scenario = AmberioScenario(
        "exact", "description", "tests", 2.6, seed, ClusterShape(3, 3, 2), LOAD, faults=faults, path=Path("exact.toml")
    )
    run_paths = RunPaths(root / str(seed))
    simulate(scenario, seed, run_paths)
    return run_paths


@pytest.mark.deep
@pytest.mark.parametrize("seed", [1, 2, 3, 4])
def test_a_write_that_was_not_sent_is_in_no_trace(seed: int, tmp_path: Path) -> None:
    run_paths = of_every_kind(seed, tmp_path)
    history = read_fields(run_paths.root)
    seen = {
        json.loads(line).get("write_id")
        for file in run_paths.traces.iterdir()
        for line in file.read_text().splitlines()
    }
    writes = [each for each in history if each["write_id"] and not each["used_id"]]  # used ids are ambiguous
    unsent = {each["write_id"] for each in writes if each["outcome"] == "failed" and each["status"] is None}
    lost = {each["write_id"] for each in writes if each["outcome"] == "unknown"}
    answered = {each["write_id"] for each in writes if each["outcome"] == "ok"}
    assert unsent and lost and answered
    assert not unsent & seen
    assert answered <= seen
    assert lost & seen, "what is unknown may have happened, and some of it did"
