"""Soak tests: the drawn scenarios, the failing runs that are kept, and how they are checked later."""

import asyncio
import itertools
import signal
import subprocess
import sys
import time
import tomllib
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from checker.tests.support import verdict_with
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.soak import SoakResult, _one, are_compatible, draw
from tracegen.amberio.system import Amberio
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
    whole = {f"soak-{one.name}": len(one.faults) for one in CATALOGUE}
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
def failed(tmp_path_factory: pytest.TempPathFactory) -> SoakResult:
    """A run of a mutant, as a soak test makes it."""
    scenario = scenarios.find("disk-lost")
    runs = tmp_path_factory.mktemp("soak")
    return asyncio.run(_one(Amberio.with_mutants(["quorum-of-one"]), "sim", scenario, runs, lambda _: None))


def test_a_failing_run_is_kept_whole(failed: SoakResult) -> None:
    assert (failed.result, failed.scenario, failed.seed) == ("failed", "disk-lost", 1)
    kept = Path(failed.run)
    assert {"run.json", "scenario.toml", "history.ndjson", "verdict.json"} <= {file.name for file in kept.iterdir()}
    assert list((kept / "traces").glob("*.ndjson"))


def test_a_soak_test_ends_in_time_and_deletes_accepted_runs(tmp_path: Path) -> None:
    code, text = invoke("soak", "--minutes", "0.1", "--backend", "sim", "--runs", str(tmp_path))
    assert code == 0, text
    assert " accepted  soak-" in text and " runs in " in text
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("backend", ["process", "sim"])
def test_an_interrupted_soak_test_stops_its_nodes_and_leaves_nothing(backend: str, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "tracegen", "soak", "--backend", backend, "--runs", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as soak:
        while not any(b"Acknowledge" in file.read_bytes() for file in tmp_path.glob("*/traces/*.ndjson")):
            assert soak.poll() is None
            time.sleep(0.02)
        soak.send_signal(signal.SIGINT)
        output, errors = soak.communicate(timeout=120)
    assert soak.returncode == 2, errors
    assert output.startswith("no run ended\n0 runs in ") and "ended early" in errors
    assert list(tmp_path.iterdir()) == []


def test_a_run_that_is_accepted_is_counted_and_not_kept(tmp_path: Path) -> None:
    done = asyncio.run(_one(Amberio.with_mutants(), "sim", scenarios.find("quiet"), tmp_path, lambda _: None))
    assert (done.result, done.run, list(tmp_path.iterdir())) == ("accepted", "", [])


def test_a_kept_run_is_refused_again_and_a_changed_verdict_is_reported(failed: SoakResult) -> None:
    assert invoke("replay", "--check-only", str(Path(failed.run).parent))[0] == 0, "it is refused as it was"
    verdict = Path(failed.run) / "verdict.json"
    verdict.write_bytes(msgspec.json.encode(verdict_with("accepted")))
    code, text = invoke("replay", "--check-only", failed.run)
    assert code == 1
    assert "was accepted, is refused" in text
    assert "1 runs, 1 with another verdict" in text


def test_a_replay_of_a_simulated_run_comes_to_the_same_verdict(failed: SoakResult) -> None:
    code, text = invoke("replay", failed.run)
    assert code == 0, text
    assert "was refused, is refused" in text and "0 with another verdict" in text


def test_a_directory_without_runs_cannot_be_replayed(tmp_path: Path) -> None:
    assert invoke("replay", str(tmp_path)) == (
        2,
        f"tracegen: {tmp_path} is not the directory of a run, nor are there any in it\n",
    )
