"""Simulations of every kind find nothing wrong with the unmutated server, and reach everything in the spec.

The gate draws some seeds of each kind. `make honest` searches 10,000.
"""

import asyncio
from pathlib import Path
from typing import Final

import pytest
from typer.testing import CliRunner

from tracegen.cli.main import app
from tracegen.core import scenario as scenarios
from tracegen.core.run_paths import RunPaths
from tracegen.mutants import catalogue
from tracegen.runner.checking import verify
from tracegen.search.guide.coverage import describe, never_reached
from tracegen.search.swarm.pool import try_seeds
from tracegen.search.swarm.trial import try_seed
from tracegen.systems.amberio.generator import extensions

SEEDS: Final = range(1, 201)
JUDGED_EVERY: Final = 50
"""TLC judges one in this many runs, too."""
KINDS: Final = {
    "faults": (range(201, 401), 12),
    "membership": (extensions.CHANGES_SEEDS[:40], 2),
    "brief-membership": (extensions.BRIEF_SEEDS[:40], 3),
    "erasure-codes": (extensions.CODE_SEEDS[:40], 3),
    "glitches": (extensions.GLITCH_SEEDS[201:401], 4),
}
"""The seeds of each kind of simulated cluster, and how many of them the gate draws."""
ALWAYS_ADEQUATE: Final = {name for name in scenarios.names() if name.startswith(("glitches-", "stripes-"))}
OF_MUTANTS: Final = {catalogue.find(name).scenario for name in catalogue.names()} - {""}


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(seed, id=f"{kind}-{seed}", marks=pytest.mark.sampled(count, kind))
        for kind, (seeds, count) in KINDS.items()
        for seed in seeds
    ],
)
def test_a_drawn_cluster_has_no_finding(seed: int, tmp_path: Path) -> None:
    assert try_seed(seed, (), tmp_path).found == (), f"to repeat it: tracegen sim --seeds {seed}"


@pytest.mark.parametrize(
    ("command", "seed"),
    [
        pytest.param(command, seed, marks=pytest.mark.sampled(2, command))
        for command in ("store", "volumes", "log-tier")
        for seed in range(1, 21)
    ],
)
def test_a_simulated_subsystem_has_no_finding(command: str, seed: int, tmp_path: Path) -> None:
    runs = [] if command == "store" else [f"--runs={tmp_path}"]
    ended = CliRunner().invoke(app, [command, f"--seeds={seed}", *runs])
    assert ended.exit_code == 0, ended.output


@pytest.mark.sampled(10)
@pytest.mark.parametrize("name", sorted({*OF_MUTANTS, *ALWAYS_ADEQUATE, "members-at-random", "members-dead-for-good"}))
def test_a_scenario_has_no_finding(name: str, tmp_path: Path) -> None:
    scenario = scenarios.find(name)
    outcomes = {seed: try_seed(seed, (), tmp_path, scenario=scenario) for seed in {1, scenario.seed}}
    assert {seed: outcome.found for seed, outcome in outcomes.items() if outcome.found} == {}
    assert outcomes[1].is_adequate or name not in ALWAYS_ADEQUATE


@pytest.mark.deep
def test_no_seed_accuses_the_honest_server_and_all_of_the_spec_is_reached(tmp_path: Path) -> None:
    outcomes = list(try_seeds(SEEDS, (), tmp_path, jobs=1, want_every=JUDGED_EVERY))
    assert {outcome.seed: outcome.found for outcome in outcomes if outcome.found} == {}
    assert [outcome.seed for outcome in outcomes] == list(SEEDS)
    assert [describe(branch) for branch in never_reached({each for one in outcomes for each in one.reached})] == []
    kept = [Path(outcome.kept) for outcome in outcomes if outcome.kept]
    # a run in which a fault had no effect is no evidence: the next one takes its place, if its share has another
    assert len(kept) >= len(SEEDS) // JUDGED_EVERY // 2
    for root in kept:
        assert asyncio.run(verify(RunPaths(root))).verdict.status == "accepted", root
