"""A commit writes no more pages to the WAL than it must."""

from contextlib import closing
from pathlib import Path

from impl.base.model import Ballot, Register
from impl.storage.engine import Batch, Put
from impl.storage.sqlite.engine import Sqlite
from impl.storage.sqlite.log_end import FRAME_BYTES
from impl.storage.tests.rig import head


def test_an_overwrite_of_the_same_size_writes_only_its_row_and_its_index_entries(tmp_path: Path) -> None:
    def put(number: int, generation: int) -> Put:
        ballot = Ballot(generation, "n1")
        return Put(f"{number:03}", 0, Register(ballot, ballot, head(generation, bytes([generation]) * 4096)))

    log = tmp_path / "registers.db-wal"
    with closing(Sqlite(tmp_path / "registers.db")) as engine:
        engine.commit(Batch(puts=[put(number, 2) for number in range(100)]))
        before_bytes = log.stat().st_size
        for number in range(100):
            engine.commit(Batch(puts=[put(number, 3)]))
        pages = (log.stat().st_size - before_bytes) / FRAME_BYTES / 100
        assert pages <= 4.1, "a leaf of the table, an overflow page, and a leaf each for lists and for the origin"
