"""Tests that each of the checker's rules is needed: weakening it lets a corrupted run pass (rules/trial.py)."""

from pathlib import Path

import pytest

from checker.systems.amberio import clients
from checker.tests.systems.rules import arrivals, histories, shared_buckets
from checker.tests.systems.rules.trial import CORRUPTIONS, WAIVED, let_through
from checker.tests.systems.rules.weakening import weakenings

pytestmark = pytest.mark.gate


def test_every_kept_corruption_is_refused(tmp_path: Path) -> None:
    assert [name for name, each in CORRUPTIONS.items() if not each.checker_in(tmp_path / name)()] == []


def test_what_a_shared_bucket_may_show_is_accepted(tmp_path: Path) -> None:
    assert [name for name, each in shared_buckets.RIGHT.items() if each.checker_in(tmp_path)()] == []


def test_a_rewind_and_a_chunk_that_the_log_shows_are_accepted(tmp_path: Path) -> None:
    assert arrivals.saved("aba", "stored", is_rewound=True).checker_in(tmp_path)() == []


@pytest.mark.parametrize("floor", [0, 2])
def test_an_import_that_agrees_with_its_proposal_is_accepted(floor: int, tmp_path: Path) -> None:
    assert arrivals.imported(floor, was_forgotten=floor > 0).checker_in(tmp_path)() == []


def test_a_rule_is_found_in_the_source_and_is_weak_only_while_it_is_tried() -> None:
    history = histories.WRONG["a client that does two things at once"]
    (weakening,) = (each for each in weakenings([clients]) if "it began before" in each.name)
    with weakening.applied():
        assert not clients.check(history)
    assert clients.check(history)


@pytest.mark.deep
def test_every_weakening_lets_a_corruption_through_or_is_waived(tmp_path: Path) -> None:
    found = let_through(CORRUPTIONS, tmp_path)
    assert {name for name, corruption in found.items() if not corruption} == WAIVED.keys()
