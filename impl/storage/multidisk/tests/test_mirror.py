"""A database with three copies, in real SQLite files."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from impl.environment import RealDisk
from impl.errors import DiskFull, InternalError
from impl.model import UNPROMISED, Register
from impl.protocol.disks import DiskRecord, DiskTable
from impl.storage.engine import Batch, Loaded, Put
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.discovery import read_label
from impl.storage.multidisk.mirror import Mirror
from impl.storage.reserve import Reserve
from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.rig import accepting

NUMBERS = (1, 2, 3)


def register(body: bytes) -> Register:
    return accepting("a", 1, body)(UNPROMISED).register


def writing(path: str, body: bytes, event: int) -> Batch:
    return Batch(puts=[Put(path, 0, register(body))], events=[(event, b"{}")], numbers={"last": event})


class Copies:
    """The database of disk 1, which has a copy on each of three disks."""

    def __init__(self, root: Path) -> None:
        records = tuple(DiskRecord(at, str(root / str(at)), 1.0, NUMBERS) for at in NUMBERS)
        each = [DataDirectory(at.number, Path(at.path), RealDisk(), Reserve(Path(at.path))) for at in records]
        self.directories = Directories(DiskTable("n1", records, (1,)), each)
        self.directories.change()
        self.open()
        self.mirror.commit(writing("a", b"old", 1))

    def open(self) -> None:
        self.engines = {at: Sqlite(each.path / "db") for at, each in self.directories.by_number.items()}
        copies = {self.directories.by_number[at]: engine for at, engine in self.engines.items()}
        self.mirror = Mirror(1, self.engines[1].place, copies, self.directories, lambda _: 0)

    def recorded(self) -> tuple[int, ...]:
        label = read_label(self.directories.by_number[3].path, RealDisk())
        assert label is not None
        return label.table.disk(1).copies

    def assert_equal(self) -> None:
        first, *others = ((at.page("", 9, with_bodies=True), at.state(), at.events()) for at in self.engines.values())
        assert others == [first, first] and len(self.mirror.copies) == 3 and self.recorded() == NUMBERS


@pytest.fixture
def copies(tmp_path: Path) -> Iterator[Copies]:
    opened = Copies(tmp_path)
    yield opened
    opened.mirror.abandon()


@pytest.mark.parametrize("full", NUMBERS)
def test_a_commit_for_which_one_copy_has_no_space_is_undone_on_the_others(copies: Copies, full: int) -> None:
    connection = copies.engines[full].connection
    connection.pragma("max_page_count", connection.pragma("page_count"))
    with pytest.raises(DiskFull):
        copies.mirror.commit(Batch(puts=[Put(path, 0, register(bytes(60_000))) for path in "ab"], events=[(2, b"{}")]))
    copies.assert_equal()
    assert copies.mirror.read_all(["a", "b"]) == {"a": register(b"old")}


@pytest.mark.parametrize("killed_at", NUMBERS)
def test_a_start_aligns_the_copies_after_a_crash_between_two(
    copies: Copies, killed_at: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill(batch: Batch) -> float:
        raise KeyboardInterrupt

    monkeypatch.setattr(copies.engines[killed_at], "commit", kill)
    with pytest.raises(KeyboardInterrupt):
        copies.mirror.commit(Batch(puts=writing("b", b"new", 2).puts, gone=["a"], events=[(2, b"{}")]))
    copies.mirror.abandon()
    copies.open()
    copies.assert_equal()


def test_a_copy_that_fails_has_left_the_table_when_the_commit_returns(copies: Copies) -> None:
    view = copies.mirror.open_view()
    assert view.read_all(["a"]) == {"a": register(b"old")}
    copies.engines[1].connection.close()
    copies.mirror.commit(writing("a", b"new", 2))
    assert copies.recorded() == (2, 3)
    assert view.read_all(["a"]) == {"a": register(b"new")}
    view.close()


def test_copies_that_fail_together_all_stay_in_the_table(copies: Copies) -> None:
    for engine in copies.engines.values():
        engine.connection.close()
    with pytest.raises(InternalError):
        copies.mirror.commit(writing("a", b"new", 2))
    assert copies.recorded() == NUMBERS and copies.directories.is_whole


@pytest.mark.parametrize("corrupt", [(1,), (3,), (1, 2)])
def test_the_scrubber_has_a_corrupt_row_rewritten_from_another_copy(copies: Copies, corrupt: tuple[int, ...]) -> None:
    for number in corrupt:
        copies.engines[number].connection.execute("UPDATE registers SET body = x'00'")
    view = copies.mirror.open_view()
    (row,) = view.page("", 9, with_bodies=True)
    view.close()
    assert isinstance(row, Loaded) and row.register == register(b"old")
    copies.assert_equal()
