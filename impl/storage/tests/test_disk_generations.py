"""A disk records its node's disk generation, the slots lost with the one before, and its watermark."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from impl.storage.records import INCARNATIONS, next_incarnation
from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.rig import store_on
from impl.storage.watermarks import WATERMARKS_PER_DISK


def test_an_empty_disk_is_uninitialised_and_a_disk_generation_that_it_was_given_outlives_restarts(
    tmp_path: Path,
) -> None:
    store = store_on(Sqlite(tmp_path / "registers.db"), 0)
    assert (
        not store.records.is_initialised
        and store.records.is_lost(7)
        and (store.records.disk_generation, store.records.incarnation) == (0, 1)
    )
    store.records.initialise(3, (5, 7))
    given = (store.records.disk_generation, store.disks.behind, store.records.incarnation)
    assert store.records.is_initialised and given == (3, {5, 7}, 2 * INCARNATIONS + 1)
    store.abandon()
    again = store_on(Sqlite(tmp_path / "registers.db"), 0)
    assert (again.records.disk_generation, again.disks.behind, again.records.incarnation) == given
    again.abandon()


@given(st.lists(st.tuples(st.integers(1, 5), st.integers(0, 4)), min_size=1, max_size=5))
def test_no_start_of_a_later_disk_generation_has_the_number_of_an_earlier_one(
    disk_generations: list[tuple[int, int]],
) -> None:
    numbers: list[int] = []
    disk_generation = 0
    for gap, starts in disk_generations:
        disk_generation += gap
        counted = 0  # the disk is empty
        for _ in range(starts):
            counted = next_incarnation(counted, disk_generation)
            numbers.append(counted)
    assert numbers == sorted(set(numbers))
    assert next_incarnation(0, 0) == next_incarnation(0, 1) == 1


def test_an_empty_disk_begins_a_later_disk_generation_with_a_watermark_above_those_of_earlier_ones(
    tmp_path: Path,
) -> None:
    store = store_on(Sqlite(tmp_path / "registers.db"), 0)
    store.records.initialise(3, ())
    assert store.watermarks.own == {1: 2 * WATERMARKS_PER_DISK}
    store.abandon()
