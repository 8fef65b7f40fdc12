"""Tests that simulated nodes learn from their peers that their disks are new, as real nodes do."""

from pathlib import Path

import pytest

from tracegen.amberio.cluster.sim import cluster
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.targets import simulator
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.deep


def test_nodes_not_informed_that_their_disks_are_new_ask_each_other_and_serve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reached: list[str] = []

    class Asking(SimNode):
        async def start(self, is_new: bool = False) -> None:
            await super().start(is_new=False)
            reached.append(self.name)

    monkeypatch.setattr(cluster, "SimNode", Asking)
    scenario = scenarios.find("parts-collected")
    report = simulator.simulate(scenario, 1, RunPaths(tmp_path / "run"))
    assert (report.problems, report.inadequate) == ([], [])
    assert set(reached) == set(scenario.cluster.node_ids)


STOPPED_EARLY = """
name = "stopped-early"
group = "test"
description = "A node is stopped while it asks another one, which has lost its disk, for its own watermark."
duration_s = 4.0
[cluster]
nodes = 2
[workload]
keys = 4
[[faults]]
nemesis = "restart"
target = "n1"
at_s = 0.3
for_s = 0.9
[[faults]]
nemesis = "disk_lost"
target = "n2"
at_s = 0.6
for_s = 1.2
[[faults]]
nemesis = "restart"
target = "n1"
at_s = 1.6
for_s = 0.5
"""


def test_a_node_that_is_stopped_while_it_starts_can_be_started_again(tmp_path: Path) -> None:
    file = tmp_path / "stopped-early.toml"
    file.write_text(STOPPED_EARLY)
    report = simulator.simulate(scenarios.find(str(file)), 1, RunPaths(tmp_path / "run"))
    assert report.problems == []
