"""Encrypted objects under faults: the unmutated server passes, and each mutant of encryption is caught."""

from dataclasses import replace
from pathlib import Path

import pytest

from tracegen.mutants import catalogue
from tracegen.search.seeds import run_case
from tracegen.systems.amberio.scenario import AmberioScenario, find
from tracegen.systems.amberio.targets.case import Case

pytestmark = pytest.mark.deep
SCENARIO = find("s3-encrypted")
SHORT = replace(SCENARIO, duration_s=1.5, faults=())


@pytest.mark.parametrize("scenario", [SCENARIO, SHORT], ids=["faults", "short"])
def test_the_unmutated_server_passes(scenario: AmberioScenario, tmp_path: Path) -> None:
    assert not run_case(Case(1, scenario=scenario), tmp_path).found


@pytest.mark.parametrize("mutant", [name for name in catalogue.names("cluster") if name.startswith("sse-")])
def test_a_mutant_is_caught(mutant: str, tmp_path: Path) -> None:
    outcome = run_case(Case(1, scenario=SHORT), tmp_path, (mutant,))
    assert set(outcome.by) & set(catalogue.find(mutant).caught_by) and not outcome.is_crash
