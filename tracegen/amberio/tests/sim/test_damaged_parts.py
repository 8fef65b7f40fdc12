"""Parts on bad sectors are restored, and parts that only a failed disk knows are kept."""

from pathlib import Path

import pytest

from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

pytestmark = pytest.mark.deep

BAD_SECTORS = "bad-sectors"
FAILED_DISK = "failed-disk-and-lost-disk"


@pytest.mark.parametrize("name", [BAD_SECTORS, FAILED_DISK])
def test_the_unmutated_server_survives_bad_sectors_and_a_failed_disk(name: str, tmp_path: Path) -> None:
    outcome = run_case(Case(1, scenario=name), tmp_path)
    assert outcome.found == () and outcome.is_adequate
