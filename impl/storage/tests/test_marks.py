"""How far a disk has come is on it, and rises only with what was written there."""

from pathlib import Path

from impl.protocol.marks import WATERMARKS_PER_DISK
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import RegisterStore


def test_an_empty_disk_begins_a_later_life_with_a_mark_above_those_of_earlier_ones(tmp_path: Path) -> None:
    store = RegisterStore(Sqlite(tmp_path / "registers.db"), 0)
    store.initialise(3, ())
    assert store.marks == {1: 2 * WATERMARKS_PER_DISK}
    store.abandon()
