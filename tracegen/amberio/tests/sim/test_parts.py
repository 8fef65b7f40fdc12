"""Parts are collected while large objects come and go, and nothing that was acknowledged to a client is lost."""

from pathlib import Path

import pytest

from tracegen.amberio.cluster.deployment import simulated
from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets import simulator
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.deep

SCENARIO = scenarios.find("parts-collected")
SEEDS = range(1, 6)


def tried(seed: int, keep: Path, *mutants: str) -> RunResult:
    return run_case(Case(seed, scenario=SCENARIO), keep, mutants)


def test_only_unreferenced_parts_are_collected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    removed: dict[str, int] = {}

    class Counted(SimCluster):
        async def stop(self) -> list[str]:
            for node in self.nodes:
                removed[node] = len(self.disk(node).removed)
            return await super().stop()

    monkeypatch.setattr(simulated, "SimCluster", Counted)
    report = simulator.simulate(SCENARIO, 1, RunPaths(tmp_path / "run"))
    assert (report.problems, report.inadequate) == ([], [])
    assert len(removed) == SCENARIO.cluster.nodes and all(count > 0 for count in removed.values()), removed


@pytest.mark.parametrize("mutant", ["collect-older-versions", "collect-uploading", "collect-without-grace"])
def test_mutants_that_collect_live_parts_are_caught(mutant: str, tmp_path: Path) -> None:
    for seed in SEEDS:
        outcome = tried(seed, tmp_path, mutant)
        assert not outcome.is_crash, outcome.found
        if outcome.found:
            return
    pytest.fail(f"{len(SEEDS)} seeds do not show {mutant}")
