"""Simulated volumes: the honest server passes, by its history and by TLC, and each mutant is caught."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.tests.support import refusals_of
from checker.verify import Options, verify
from tracegen.cli.main import app
from tracegen.core.run_paths import RunPaths
from tracegen.mutants import catalogue
from tracegen.search.swarm.volumes_command import MUTANTS
from tracegen.systems.amberio.targets.volumes import simulate_volume


@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_fits_the_source(name: str) -> None:
    assert catalogue.changes_of([MUTANTS[name]])


@pytest.mark.deep
def test_a_run_is_the_same_each_time_and_tlc_accepts_it(tmp_path: Path) -> None:
    one, other = (RunPaths(tmp_path / name) for name in ("one", "other"))
    outcome = simulate_volume(3, one)
    assert outcome == simulate_volume(3, other) and one.history.read_bytes() == other.history.read_bytes()
    verdict = verify(one.root, Options(jvms=1))
    assert (outcome.found, verdict.status, verdict.replay.never_taken) == ([], "accepted", []), verdict


@pytest.mark.deep
def test_tlc_refuses_the_trace_of_a_flush_that_does_nothing(tmp_path: Path) -> None:
    assert CliRunner().invoke(app, ["volumes", "--mutant=flush-does-nothing", f"--runs={tmp_path}"]).exit_code == 0
    (kept,) = tmp_path.iterdir()
    verdict = verify(kept, Options(jvms=1))
    assert verdict.check("history").anomalies and "request[r].needs <= n" in refusals_of(verdict)[0].explanation


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_is_caught(name: str, tmp_path: Path) -> None:
    ended = CliRunner().invoke(app, ["volumes", "--seeds=1..100", f"--mutant={name}", f"--runs={tmp_path}"])
    assert ended.exit_code == 0, ended.output
