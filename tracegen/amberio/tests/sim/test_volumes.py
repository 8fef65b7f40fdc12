"""Simulated volumes: the unmutated server passes, by its history and by TLC, which refuses mutants."""

import re
from pathlib import Path

import pytest

from checker.support.resources import spec_file
from checker.tests.access import refusals_of
from checker.trace import manifest as manifests
from checker.verify import Options, verify
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.subsystems.volumes import simulate
from tracegen.amberio.targets.table import cases_of
from tracegen.core.run_paths import RunPaths


@pytest.mark.deep
def test_a_run_is_the_same_each_time_and_tlc_accepts_it(tmp_path: Path) -> None:
    one, other = (RunPaths(tmp_path / name) for name in ("one", "other"))
    outcome = simulate(Case(3), one)
    assert outcome == simulate(Case(3), other) and one.history.read_bytes() == other.history.read_bytes()
    verdict = verify(one.root, Options(jvms=1))
    assert (outcome.found, verdict.status) == ((), "accepted"), verdict
    actions = manifests.read(spec_file("spec/volume/manifest.toml")).kinds
    assert [each for each in verdict.replay.never_taken if each.split()[0] in actions] == []


@pytest.mark.deep
def test_tlc_refuses_reads_that_claim_to_wait_for_no_sector(tmp_path: Path) -> None:
    simulate(Case(3), RunPaths(tmp_path))
    log = tmp_path / "volumes.ndjson"
    log.write_text(re.sub(r'("event":"Begin".*"values":)\[.*?\]', rf"\1{[-1] * 16}", log.read_text()))
    assert ".sectors" in refusals_of(verify(tmp_path, Options(jvms=1)))[0].explanation


@pytest.mark.deep
@pytest.mark.parametrize("mutant", ["flush-does-nothing", "flush-covers-too-little", "fua-is-ignored"])
def test_tlc_refuses_a_response_before_the_writes_are_durable(mutant: str, tmp_path: Path) -> None:
    results = (run_case(case, tmp_path, [mutant]) for case in cases_of("volumes"))
    kept = Path(next(result.kept for result in results if "history" in result.by))
    verdict = verify(kept, Options(jvms=1))
    assert verdict.check("history").anomalies and "].needs" in refusals_of(verdict)[0].explanation
