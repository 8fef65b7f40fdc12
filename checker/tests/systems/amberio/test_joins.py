"""A history is accepted only with the traces and the run.json that belong to it."""

from pathlib import Path

import pytest

from checker.systems.amberio.model import check_operations
from checker.tests.systems.rules.joins import RIGHT, WRONG


@pytest.mark.parametrize("what", WRONG)
def test_a_linearizable_history_that_contradicts_its_run_is_refused(what: str, tmp_path: Path) -> None:
    assert check_operations(WRONG[what].operations) == []
    assert WRONG[what].checker_in(tmp_path)()


@pytest.mark.deep
@pytest.mark.parametrize("what", RIGHT)
def test_a_history_that_matches_its_run_is_accepted(what: str, tmp_path: Path) -> None:
    assert RIGHT[what].checker_in(tmp_path)() == []
