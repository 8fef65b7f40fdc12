"""Amberio through the interface for any system: its history is checked as a black box, and its traces by TLC."""

from pathlib import Path

import pytest

from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.systems.loading import load
from tracegen.systems.tests.support import run_system


@pytest.mark.deep
def test_amberio_is_accepted_under_kills_and_partitions(tmp_path: Path) -> None:
    verdict = run_system(load("amberio"), RunPaths(tmp_path), faults=("kill", "partition"), fault_s=0.5, rate_per_s=50)
    assert (verdict.status, verdict.check("trace").status) == ("accepted", "accepted"), verdict


@pytest.mark.deep
def test_a_mutant_that_these_clients_cannot_see_is_refused_by_its_traces(tmp_path: Path) -> None:
    system = load("amberio", {"mutant": "generation-skips"})
    verdict = run_system(system, RunPaths(tmp_path), faults=("pause",), duration_s=3, fault_s=0.3, rate_per_s=50)
    assert verdict.refused_by == ("trace",), verdict


def test_the_number_of_nodes_is_an_option() -> None:
    assert len(load("amberio", {"nodes": "5"}).nodes) == 5
    with pytest.raises(HarnessError, match="nodes is 'many'"):
        load("amberio", {"nodes": "many"})
