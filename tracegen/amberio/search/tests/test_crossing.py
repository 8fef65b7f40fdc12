"""The scenarios that a search draws for Amberio's real nodes, and how a kept run is checked later."""

import itertools
import tomllib
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from checker.tests.access import verdict_with
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.crossing import are_compatible, draw
from tracegen.cli.main import app
from tracegen.runner.backends import BACKENDS, can_do
from tracegen.runner.scenario_file import to_toml

pytestmark = pytest.mark.deep

CATALOGUE = [scenarios.find(name) for name in scenarios.names()]
SEEDS = range(200)


def invoke(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, list(arguments))
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result.exit_code, result.output


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_drawn_scenario_is_a_valid_file_that_its_backend_supports(backend: str) -> None:
    for seed in SEEDS:
        drawn = draw(seed, CATALOGUE, partial(can_do, backend))
        read = scenarios.parse(tomllib.loads(to_toml(drawn)), Path("drawn.toml"))
        assert replace(read, path=drawn.path) == drawn
        assert can_do(backend, drawn)


def test_seeds_reproducibly_draw_most_scenarios_with_and_without_an_extra_fault() -> None:
    drawn = [draw(seed, CATALOGUE, partial(can_do, "process")) for seed in SEEDS]
    assert drawn == [draw(seed, CATALOGUE, partial(can_do, "process")) for seed in SEEDS]
    whole = {f"crossed-{one.name}": len(one.faults) for one in CATALOGUE}
    crossed = [one for one in drawn if len(one.faults) > whole[one.name]]
    assert len({one.name for one in drawn}) >= 18
    assert len(SEEDS) / 4 < len(crossed) < len(SEEDS) * 3 / 4
    for one in crossed:
        *others, more = one.faults
        assert all(are_compatible(more, other) for other in others)


def test_overlapping_faults_of_one_kind_are_incompatible() -> None:
    sorts = [fault for one in CATALOGUE for fault in one.faults]
    for one, other in itertools.combinations(sorts, 2):
        if are_compatible(one, other) and one.nemesis == other.nemesis:
            assert one.ends_s < other.at_s or other.ends_s < one.at_s


@pytest.fixture(scope="module")
def failed(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The directory of a refused run of a mutant."""
    run = str(tmp_path_factory.mktemp("kept") / "run")
    assert invoke("run", "disk-lost", "--mutant=quorum-of-one", "--backend=sim", "--out", run)[0] == 1
    return run


def test_a_search_of_real_nodes_finds_a_mutant(tmp_path: Path) -> None:
    options = ("--backend=process", "--mutant=quorum-of-one", "--seed=1", "--max-runs=4", "--fail-fast", "--jobs=1")
    code, text = invoke("search", *options, f"--runs={tmp_path}")
    assert code == 1 and "crossed-" in text, text


def test_a_kept_run_is_refused_again_and_a_changed_verdict_is_reported(failed: str) -> None:
    assert invoke("replay", "--check-only", str(Path(failed).parent))[0] == 0, "it is refused as it was"
    verdict = Path(failed) / "verdict.json"
    verdict.write_bytes(msgspec.json.encode(verdict_with("accepted")))
    code, text = invoke("replay", "--check-only", failed)
    assert code == 1
    assert "was accepted, is refused" in text
    assert "1 runs, 1 with another verdict" in text


def test_a_replay_of_a_simulated_run_comes_to_the_same_verdict(failed: str) -> None:
    code, text = invoke("replay", failed)
    assert code == 0, text
    assert "was refused, is refused" in text and "0 with another verdict" in text


def test_a_directory_without_runs_cannot_be_replayed(tmp_path: Path) -> None:
    assert invoke("replay", str(tmp_path)) == (
        2,
        f"tracegen: {tmp_path} is not the directory of a run, nor are there any in it\n",
    )
