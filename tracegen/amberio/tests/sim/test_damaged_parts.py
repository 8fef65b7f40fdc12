"""Parts on bad sectors are restored, and parts that only a failed disk knows are kept; or the simulator notices."""

from pathlib import Path

import pytest

from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

pytestmark = pytest.mark.deep

SEEDS = range(1, 4)
BAD_SECTORS = "bad-sectors"
FAILED_DISK = "failed-disk-and-lost-disk"


@pytest.mark.parametrize("name", [BAD_SECTORS, FAILED_DISK])
def test_the_unmutated_server_survives_bad_sectors_and_a_failed_disk(name: str, tmp_path: Path) -> None:
    outcome = run_case(Case(1, scenario=name), tmp_path)
    assert outcome.found == () and outcome.is_adequate


@pytest.mark.parametrize(
    ("mutant", "name"),
    [
        ("bad-sector-ends-scrub", BAD_SECTORS),
        ("bad-sector-not-replaced", BAD_SECTORS),
        ("collect-on-failed-disk", FAILED_DISK),
    ],
)
def test_mutants_that_lose_parts_on_damaged_disks_are_caught(mutant: str, name: str, tmp_path: Path) -> None:
    for seed in SEEDS:
        outcome = run_case(Case(seed, scenario=name), tmp_path, (mutant,))
        assert not outcome.is_crash, outcome.found
        if outcome.found:
            return
    pytest.fail(f"{len(SEEDS)} seeds do not show {mutant}")
