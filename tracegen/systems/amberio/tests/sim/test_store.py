"""The simulated store: the honest server passes, and mutants are caught that a cluster mostly covers for."""

from collections import Counter
from typing import Final

import pytest
from typer.testing import CliRunner

from tracegen.cli.main import app
from tracegen.search.swarm.store_command import try_seeds

CAUGHT: Final = (
    *("caught-up-cache", "cold-step-on-old", "collect-reused-part", "deletions-lacking-on-no-disk", "floor-of-a-slot"),
    *("floors-on-the-other-disk", "full-disk-keeps-what-follows", "list-merge-cut-unsaid", "memory-not-counted"),
    *("bad-sector-not-replaced", "reserve-lent", "row-unchecked", "scan-disks-in-service", "walk-ends-at-corrupt-row"),
)
FAULTS: Final = (
    *("power cuts", "unanswered commits", "replaced disks", "damaged disks", "wrong configurations"),
    *("corrupt rows", "corrupt pages", "DiskFull", "DiskFailed", "RegisterLost", "Overloaded"),
)


def test_a_run_is_the_same_each_time() -> None:
    (one, other) = try_seeds((1, 1))
    assert one == other and not one.found and one.counts["steps"] > 100


@pytest.mark.deep
def test_many_runs_with_every_kind_of_fault_show_nothing() -> None:
    outcomes = try_seeds(range(1, 61))
    counts = sum((Counter(each.counts) for each in outcomes), Counter[str]())
    assert (outcomes[-1].found, [fault for fault in FAULTS if not counts[fault]]) == ([], [])


@pytest.mark.sampled(2)
@pytest.mark.parametrize("mutant", CAUGHT)
def test_a_mutant_of_the_storage_is_caught(mutant: str) -> None:
    ended = CliRunner().invoke(app, ["store", "--seeds=1..100", f"--mutant={mutant}"])
    assert ended.exit_code == 0 and "as promised" not in ended.output, ended.output
