"""The rules of a node's disk table."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from impl.protocol.disks import (
    DiskRecord,
    DiskTable,
    handed_over,
    handovers,
    is_complete,
    newest,
    shard_candidates,
    spread,
    successor,
    wanted_copies,
    was_used_apart,
    with_disk,
)
from impl.protocol.placement import place_on_disks

SLOTS = 64
WEIGHTS = st.lists(st.sampled_from((0.5, 1.0, 4.0)), min_size=1, max_size=8)


def table_of(weights: list[float], copies: int = 1) -> DiskTable:
    disks = tuple(DiskRecord(at, f"/{at}", weight, (at,)) for at, weight in enumerate(weights, 1))
    return DiskTable("n1", disks, place_on_disks("n1", dict(enumerate(weights, 1)), SLOTS), sequence=1, copies=copies)


def completed(table: DiskTable, out: set[int]) -> DiskTable:
    table = successor(table, out)
    return table if is_complete(table, out) else completed(table, out)


@given(WEIGHTS)
def test_slots_move_only_to_a_disk_that_is_added_and_return_when_it_is_drained(weights: list[float]) -> None:
    first, new = table_of(weights), len(weights) + 1
    table = with_disk(first, new, "/new", 2.0)
    for handover in handovers(table):
        assert handover.target == new
        table = handed_over(table, handover)
    assert not handovers(table)
    table = table.with_changed(new, is_draining=True)
    for handover in handovers(table):
        table = handed_over(table, handover)
    assert table.slots == first.slots


@given(WEIGHTS, st.sets(st.integers(1, 8)), st.integers(2, 4))
def test_copies_are_on_as_many_different_disks_as_can_be(weights: list[float], failed: set[int], copies: int) -> None:
    table = table_of(weights, copies)
    serving = set(table.numbers) - failed
    for number in table.numbers:
        wanted = wanted_copies(table, number, serving)
        assert len(serving.intersection(wanted)) == len(wanted) == min(copies, len(serving))


@given(st.permutations(range(1, 9)), st.integers(1, 8), st.lists(st.sets(st.integers(1, 9), min_size=1), max_size=12))
def test_no_disk_has_two_shards_more_than_another(order: list[int], count: int, held: list[set[int]]) -> None:
    ranked, written = order[:count], list[int]()
    for _ in held:
        written.append(shard_candidates(ranked, written)[0])
    moved = spread(ranked, dict(enumerate(held)), expected=6)
    for disks in (Counter(written), Counter(moved.values())):
        assert disks.keys() <= set(ranked) and max(disks.values(), default=0) - min(disks[at] for at in ranked) <= 1
    for placed in (moved, dict(enumerate(written))):
        assert spread(ranked, {index: [at] for index, at in placed.items()}, expected=6) == placed, "they stay"


def test_a_table_that_excludes_a_disk_supersedes_a_table_stored_only_on_that_disk() -> None:
    table = table_of([1.0, 1.0, 1.0])
    only_there = successor(table.with_changed(2, copies=(1,)), ())
    without = completed(table, {1})
    assert newest([only_there, without]) is without and not was_used_apart(without, 1, only_there)


def test_disks_that_were_used_apart_are_recognised() -> None:
    table = table_of([1.0, 1.0], copies=2)
    first, second = (completed(table.with_changed(1, copies=(own,)), {3 - own}) for own in (1, 2))
    assert was_used_apart(first, 2, second) and was_used_apart(second, 1, first)
