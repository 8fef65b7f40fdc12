"""How far a disk has come is on it, and rises only with what was written there."""

from pathlib import Path

from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.rig import store_on
from impl.storage.watermarks import WATERMARKS_PER_DISK


def test_an_empty_disk_begins_a_later_life_with_a_mark_above_those_of_earlier_ones(tmp_path: Path) -> None:
    store = store_on(Sqlite(tmp_path / "registers.db"), 0)
    store.records.initialise(3, ())
    assert store.watermarks.own == {1: 2 * WATERMARKS_PER_DISK}
    store.abandon()
