"""Corruption in the WAL of a killed node is detected, and an interrupted commit is not mistaken for corruption."""

import itertools
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import apsw
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.errors import Damaged
from impl.storage.engine import Batch
from impl.storage.sqlite import database, log_end
from impl.storage.sqlite.pages import PAGE_BYTES
from impl.storage.tests.engines import QUICK

COMMITS = 6


@pytest.fixture(scope="module")
def directory() -> Iterator[Path]:
    """Yield a temporary directory, in memory if possible, because the tests simulate lost writes themselves."""
    with tempfile.TemporaryDirectory(dir=QUICK) as name:
        yield Path(name)


def log_of(file: Path) -> Path:
    return Path(f"{file}-wal")


def cut_power(log: Path, durable: bytes, frames: int, lost: set[int]) -> None:
    """Simulate a power cut by reverting some writes of the last commit to the WAL's `durable` content.

    The commit follows the first `frames` frames. In `lost`, 2n is the header of its frame n, and 2n + 1 is the page.
    """
    left = bytearray(log.read_bytes())
    for write in lost:
        start = log_end.HEADER_BYTES + (frames + write // 2) * log_end.FRAME_BYTES
        middle, end = start + log_end.FRAME_HEADER_BYTES, start + log_end.FRAME_BYTES
        start, end = (middle, end) if write % 2 else (start, middle)
        if end <= len(left):
            left[start:end] = durable[start:end].ljust(end - start, b"\0")
    log.write_bytes(left)


@settings(max_examples=25, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 5), st.sets(st.integers(0, 13))), min_size=2, max_size=4))
@example([(5, {1}), (0, {1})])
def test_a_log_is_not_corrupt_however_often_the_power_fails_during_a_commit(
    directory: Path, cuts: list[tuple[int, set[int]]]
) -> None:
    """Frames of a longer commit that an earlier power cut interrupted may remain behind a shorter commit."""
    file = directory / "cut.db"
    file.unlink(missing_ok=True)
    database.open_database(file).close()
    for step, (pages, lost) in enumerate(cuts, start=1):
        connection = database.open_database(file)
        assert database.read_state(connection).number("step") == step - 1
        database.commit(connection, partial(database.write_batch, connection, Batch(numbers={"step": step})))
        durable = log_of(file).read_bytes()
        frames, _ = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
        long_key = f"{step}" * pages * PAGE_BYTES
        database.commit(connection, partial(database.write_batch, connection, Batch(numbers={long_key: step})))
        database.abandon(connection)
        cut_power(log_of(file), durable, frames, lost)
    database.open_database(file).close()


@pytest.fixture(scope="module")
def logged(directory: Path) -> tuple[bytes, bytes]:
    """Return the contents of a database and of its WAL, as a kill leaves them after some commits."""
    file = directory / "logged.db"
    connection = database.open_database(file)
    # so that the number of pages is no power of two: if it were, one bit could hide that a frame ends a commit
    database.write_batch(connection, Batch(numbers={"d" * 2 * PAGE_BYTES: 1}))
    connection.close()
    connection = database.open_database(file)
    for step in range(1, COMMITS + 1):
        database.commit(connection, partial(database.write_batch, connection, Batch(numbers={"step": step})))
    left = file.read_bytes(), log_of(file).read_bytes()
    connection.close()
    return left


def steps_left(file: Path, logged: tuple[bytes, bytes], place: int, bit: int) -> int | None:
    """Flip a bit in the WAL, and return how many commits a start finds, or None if it reports corruption."""
    content, log = logged
    flipped = bytearray(log)
    flipped[place] ^= 1 << bit
    file.write_bytes(content)
    log_of(file).write_bytes(flipped)
    try:
        connection = database.open_database(file)
    except Damaged:
        with pytest.raises(Damaged):  # nor does the next start take what is left for all there was
            database.open_database(file)
        return None
    found = database.read_state(connection).number("step")
    connection.close()
    return found


@settings(max_examples=30, deadline=None)
@given(st.floats(0, 1, exclude_max=True), st.integers(0, 7))
def test_no_more_than_the_last_commit_is_missing_if_a_bit_flips_in_the_log_of_a_killed_node(
    logged: tuple[bytes, bytes], directory: Path, place: float, bit: int
) -> None:
    left = steps_left(directory / "registers.db", logged, int(place * len(logged[1])), bit)
    assert left in (None, COMMITS - 1, COMMITS)


def test_no_bit_in_the_header_between_the_last_two_commits_hides_that_both_are_missing(
    logged: tuple[bytes, bytes], directory: Path
) -> None:
    header = len(logged[1]) - 2 * log_end.FRAME_BYTES
    for byte, bit in itertools.product(range(log_end.FRAME_HEADER_BYTES), range(8)):
        assert steps_left(directory / "registers.db", logged, header + byte, bit) is None, (byte, bit)
