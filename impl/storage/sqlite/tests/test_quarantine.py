"""A crash while a database is being quarantined never leaves the database in place without its WAL."""

from functools import partial
from pathlib import Path

import pytest

from impl.base.environment import RealDisk
from impl.storage.engine import Batch
from impl.storage.engines import quarantine
from impl.storage.sqlite import database


class Killed(BaseException):
    """An exception that simulates the death of the process."""


class LastMoves(RealDisk):
    """A disk that allows `count` renames, and then raises `Killed`."""

    def __init__(self, count: int) -> None:
        self._count = count

    def move(self, file: Path, to: Path) -> None:
        if self._count == 0:
            raise Killed
        self._count -= 1
        super().move(file, to)


@pytest.mark.parametrize("moves", [0, 1, 2])
def test_a_database_is_never_found_without_its_log(tmp_path: Path, moves: int) -> None:
    """The next start would treat a database without its WAL as complete, and lose the commits in the WAL."""
    file = tmp_path / "registers.db"
    connection = database.open_database(file)
    database.commit(connection, partial(database.write_batch, connection, Batch(numbers={"step": 1})))
    database.copy_back(connection)
    database.commit(connection, partial(database.write_batch, connection, Batch(numbers={"step": 2})))
    database.abandon(connection)
    with pytest.raises(Killed):
        quarantine("sqlite", tmp_path, "damaged", LastMoves(moves))
    connection = database.open_database(file)
    assert database.read_state(connection).number("step") in (0, 2)
    connection.close()
