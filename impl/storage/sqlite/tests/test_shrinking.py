"""The database's file gives back the space of what was deleted."""

from contextlib import closing
from pathlib import Path

from impl.base.model import Ballot, Register
from impl.storage.engine import Batch, Put
from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.rig import head


def test_the_file_shrinks_unless_space_for_the_log_is_short_and_stays_intact(tmp_path: Path) -> None:
    register = Register(Ballot(1, "n1"), Ballot(1, "n1"), head(1, b"x" * 60_000))
    *gone, kept = paths = [f"{number:03}" for number in range(100)]
    with closing(Sqlite(tmp_path / "registers.db")) as engine:
        engine.commit(Batch(puts=[Put(path, 0, register) for path in paths]))
        engine.checkpoint()
        engine.commit(Batch(gone=gone[1:]))
        assert engine.checkpoint_in_s(log_bytes_max=2**30) is None
        engine.commit(Batch(gone=gone[:1]))
        assert engine.checkpoint_in_s(None) == 0 and engine.place.stat().st_size > 6_000_000
        engine.checkpoint()
        assert engine.place.stat().st_size < 200_000
        assert engine.read_all([kept]) == {kept: register}
        assert engine.check_file(0, 1000)[1] and engine.check_structure(lambda: False)
