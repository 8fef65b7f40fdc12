"""The simulated store is deterministic, injects every kind of fault, and passes with the unmutated server."""

from collections import Counter
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace

from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

pytestmark = pytest.mark.deep

FAULTS: Final = (
    *("power cuts", "unanswered commits", "replaced disks", "damaged disks", "wrong configurations"),
    *("corrupt rows", "corrupt pages", "DiskFull", "DiskFailed", "RegisterLost", "Overloaded"),
)


def test_a_run_is_the_same_each_time(tmp_path: Path) -> None:
    (one, other) = (replace(run_case(Case(1, "store"), tmp_path), cpu_s=0) for _ in range(2))
    assert one == other and not one.found and one.counts["steps"] > 100


def test_the_unmutated_store_passes_many_runs_with_every_kind_of_fault(tmp_path: Path) -> None:
    outcomes = [run_case(Case(seed, "store"), tmp_path) for seed in range(1, 61)]
    counts = sum((Counter(each.counts) for each in outcomes), Counter[str]())
    assert ([each.found for each in outcomes if each.found], [fault for fault in FAULTS if not counts[fault]]) == (
        [],
        [],
    )
