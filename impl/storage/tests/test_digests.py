"""Slot digests are equal exactly if the accepted ballots are equal, regardless of their history."""

from random import Random
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import NotReady
from impl.base.model import NO_BALLOT, Ballot
from impl.storage.digests import SlotDigests, slot_digests

SLOTS = 3
DISK = Mock()
DISKS = Mock(all=[DISK], serving=[DISK], by_slot=[DISK] * SLOTS)
ballots = st.builds(Ballot, st.integers(1, 3), st.sampled_from(("n1", "n2")))
paths = st.sampled_from([(f"p{number}", number % SLOTS) for number in range(6)])
histories = st.lists(st.tuples(paths, ballots), max_size=40)


Accepted = dict[tuple[str, int], Ballot]


def on_disk(accepted: Accepted, random: Random) -> dict[int, int]:
    """Return the slot digests of a disk with these accepted ballots, reading its rows in random order."""
    rows = [(slot, f"{ballot.round} {ballot.node} {path}") for (path, slot), ballot in accepted.items()]
    random.shuffle(rows)
    return slot_digests(rows)


def lived(
    history: list[tuple[tuple[str, int], Ballot]], loaded_after: int = 0, random: Random | None = None
) -> tuple[SlotDigests, Accepted]:
    """Replay a history of accepts, and return the node's digests and the final accepted ballots.

    The node starts after `loaded_after` steps, and its initial scan of the disk finishes after the last step.
    """
    digests = SlotDigests(DISKS)
    accepted: Accepted = {}
    for (path, slot), ballot in history[:loaded_after]:
        accepted[path, slot] = ballot
    at_start = on_disk(accepted, random or Random(0))
    for (path, slot), ballot in history[loaded_after:]:
        digests.change(path, slot, accepted.get((path, slot), NO_BALLOT), ballot)
        accepted[path, slot] = ballot
    digests._load(DISK, at_start)
    return digests, accepted


@given(histories, st.integers(0, 40), st.randoms())
def test_incremental_digests_equal_digests_computed_from_the_disk(
    history: list[tuple[tuple[str, int], Ballot]], loaded_after: int, random: Random
) -> None:
    whole, accepted = lived(history)
    assert lived(history, loaded_after, random)[0].all() == whole.all()
    restarted = SlotDigests(DISKS)
    restarted._load(DISK, on_disk(accepted, random))
    assert restarted.all() == whole.all()


def test_no_digest_is_reported_before_the_disk_is_counted() -> None:
    digests = SlotDigests(DISKS)
    digests.change("p", 1, NO_BALLOT, Ballot(1, "n1"))
    with pytest.raises(NotReady):
        digests.all()


@given(histories, histories)
def test_slot_digests_are_equal_exactly_if_the_accepted_ballots_are_equal(
    one: list[tuple[tuple[str, int], Ballot]], other: list[tuple[tuple[str, int], Ballot]]
) -> None:
    first, accepted = lived(one)
    second, accepted_there = lived(other)
    for slot in range(SLOTS):
        here = {path: ballot for (path, at), ballot in accepted.items() if at == slot}
        there = {path: ballot for (path, at), ballot in accepted_there.items() if at == slot}
        assert (first.all().get(slot, 0) == second.all().get(slot, 0)) == (here == there)
