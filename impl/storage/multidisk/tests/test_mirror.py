"""A database with three copies, in real SQLite files."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from impl.base.environment import RealDisk
from impl.base.errors import DiskFull, InternalError
from impl.base.model import UNPROMISED, Register
from impl.config.cluster import DiskSettings, NodeSettings
from impl.config.schema import Address
from impl.node.startup.disks import directories_of
from impl.protocol.disks import DiskRecord, DiskTable
from impl.storage.engine import Batch, Loaded, Put
from impl.storage.layout import DISK_TABLE
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.discovery import Label, find_disks, read_label
from impl.storage.multidisk.mirror import Mirror
from impl.storage.reserve import RealSpace, Reserve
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

    def recorded(self, on: int = 3) -> tuple[int, ...]:
        label = read_label(self.directories.by_number[on].path, RealDisk())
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


def test_a_copy_that_cannot_undo_a_refused_commit_leaves_the_disk_table_before_the_commit_returns(
    copies: Copies, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fill(batch: Batch) -> float:
        copies.engines[3].connection.close()  # it has the commit, which now cannot be undone
        raise DiskFull("the disk is full")

    monkeypatch.setattr(copies.engines[2], "commit", fill)
    monkeypatch.setattr(copies.engines[3], "state", lambda: copies.engines[1].state())
    with pytest.raises(DiskFull):
        copies.mirror.commit(writing("a", b"new", 2))
    assert copies.recorded(on=1) == (1, 2)


def test_a_new_disk_table_is_not_written_first_to_a_returning_disk(
    copies: Copies, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill(directory: Path) -> None:
        raise KeyboardInterrupt

    directories = copies.directories
    back = directories.by_number[1]
    directories.fail(back, "does not exist")
    copies.mirror.record()
    back.failure = ""
    for directory in directories.by_number.values():
        monkeypatch.setattr(directory.disk, "keep_names", kill)
    with pytest.raises(KeyboardInterrupt):
        directories.change()
    assert copies.recorded(on=1) == NUMBERS, "it still has the table from before its absence"


def test_the_disk_table_of_a_start_supersedes_any_table_on_an_excluded_disk(copies: Copies) -> None:
    directories = copies.directories
    directories.fail(directories.by_number[1], "does not exist")
    copies.mirror.record()
    its_own = directories.table.sequence + 1  # from a run that crashed after it had written this disk
    directories.supersede()
    assert directories.is_current and directories.table.sequence > its_own


def test_a_start_replaces_another_table_with_the_same_number(copies: Copies) -> None:
    table, by_number = copies.directories.table, copies.directories.by_number
    for number, listed in ((1, (1, 3)), (2, (1, 3)), (3, NUMBERS)):
        own = replace(table.with_changed(1, copies=listed), sequence=table.sequence + 1)
        (by_number[number].path / DISK_TABLE).write_bytes(Label(number, own).encoded())
    address, disks = Address("n1", 1), tuple(DiskSettings(at.path) for at in by_number.values())
    node = NodeSettings("n1", address, address, "n1", disks)
    found = find_disks(node, lambda _: RealDisk())
    directories_of(node, found, lambda _: RealDisk(), RealSpace).complete()
    assert copies.recorded() == (1, 3)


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
