"""Seeds that once showed a bug of the server (spec/FOUND.md), or a false positive of the harness.

After a change of timing, a seed may no longer reach its bug. These seeds therefore do not replace a test of each bug.
"""

from pathlib import Path

import pytest

from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

SEEDS = {
    "cluster": (
        *(152, 287, 365, 535, 752, 903, 1481, 1717, 1732, 2170, 3035, 4973, 5501, 5590, 6608),
        *(7088, 7480, 7658, 8380, 9460),
    ),
    "cluster:membership": (1_000_064, 1_000_085, 1_000_120, 1_002_529, 1_005_053),
    "cluster:brief-membership": (3_000_084, 3_001_279, 3_001_336),
    "cluster:glitches": (4_000_258, 4_000_297, 4_000_305),
    "cluster:lookups": (5,),
}


@pytest.mark.deep
@pytest.mark.parametrize(("target", "seed"), [(target, seed) for target, seeds in SEEDS.items() for seed in seeds])
def test_a_seed_that_once_failed_passes(target: str, seed: int, tmp_path: Path) -> None:
    assert run_case(Case(seed, target), tmp_path).found == ()


@pytest.mark.deep
def test_tlc_accepts_a_lost_disk_beside_a_path_whose_replicas_no_event_names(tmp_path: Path) -> None:
    assert run_case(Case(7088), tmp_path).verdict.status == "accepted"
