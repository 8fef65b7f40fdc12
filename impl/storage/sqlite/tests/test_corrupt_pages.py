"""A corrupt or unreadable database page never gives a wrong result, and lost registers are reported."""

import asyncio
import gc
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, ClassVar

import apsw
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import Damaged, NotReady, RegisterLost
from impl.base.model import Ballot, Register
from impl.config.limits import AdvancedSettings
from impl.storage.engine import CorruptRow, CorruptRows
from impl.storage.sqlite import database, migrate, pages, repair
from impl.storage.sqlite.tests.old import make_old, old_row
from impl.storage.store import Store
from impl.storage.tests.rig import accepting, head, only_disk, opened, preparing, view_of

pytestmark = pytest.mark.gate

NAMES = [f"{number:02}" + "/long" * 40 for number in range(24)]


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, Register]]:
    """Return the database file of a cleanly closed store, and its registers by path."""
    file = tmp_path_factory.mktemp("kept") / "registers.db"

    async def fill() -> dict[str, Register]:
        async with opened(file.parent) as store:
            for number, name in enumerate(NAMES):
                await store.registers.apply(
                    name, 0, accepting(name, 7, b"%d" % number * (3000 if number % 8 == 0 else 50))
                )
            await store.registers.apply("promised", 0, preparing("promised", 9))
            await store.records.set_counter("d" * 3 * pages.PAGE_BYTES, 1)
            return {path: await store.registers.read(path) for path in (*NAMES, "promised")}

    registers = asyncio.run(fill())
    connection = database.open_database(file)
    connection.execute("DELETE FROM node WHERE key LIKE '%ddd%'")  # which leaves free pages
    connection.close()
    return file, registers


async def count_lost(store: Store, registers: dict[str, Register]) -> int:
    """Return the number of lost registers, and assert that the others are unchanged."""
    lost = set()
    for path, register in registers.items():
        try:
            assert await store.registers.read(path) == register
        except RegisterLost:
            lost.add(path)
    assert await store.registers.read("never") == Register()
    try:
        listed = [path for path, _ in (await store.queries.scan("", None, 100)).registers]
        assert listed == sorted(registers.keys() - lost) and (store.queries._options.is_only_copy() or not lost)
    except NotReady:
        assert lost
    return len(lost)


async def scrub(store: Store) -> None:
    first = 0
    while read := await store.queries.check_file(first, 8):
        first += read


def flip(file: Path, page: int, offset: int, bit: int) -> None:
    content = bytearray(file.read_bytes())
    content[page * pages.PAGE_BYTES + offset] ^= 1 << bit
    file.write_bytes(content)


@settings(max_examples=2, deadline=None)
@given(st.integers(0, pages.PAGE_BYTES - 1), st.integers(0, 7))
def test_a_bit_that_flips_in_any_page_is_noticed_and_nothing_wrong_is_answered(
    kept: tuple[Path, dict[str, Register]], tmp_path_factory: pytest.TempPathFactory, offset: int, bit: int
) -> None:
    whole, registers = kept
    file = tmp_path_factory.mktemp("flipped") / whole.name
    outcomes = set()

    async def scenario() -> None:
        try:
            async with opened(file.parent) as store:
                lost = await count_lost(store, registers)
                await scrub(store)
                assert pages.check_file(file, None, 0, 1000)[1] and not store.disks.failed.is_set()
                outcomes.add("some" if lost else "none")
        except Damaged as error:
            assert "aside and start the node again" in str(error)
            outcomes.add("all")

    for page in range(whole.stat().st_size // pages.PAGE_BYTES):
        shutil.copy(whole, file)
        flip(file, page, offset, bit)
        asyncio.run(scenario())
        for left in file.parent.iterdir():
            left.unlink()
    assert outcomes == {"none", "some", "all"}


def root_of(file: Path, name: str) -> int:
    """Return the zero-based number of the root page of a table or an index."""
    connection = apsw.Connection(str(file))
    ((page,),) = connection.execute("SELECT rootpage - 1 FROM sqlite_master WHERE name = ?", (name,))
    connection.close()
    return int(page)


def with_corrupt(kept: tuple[Path, dict[str, Register]], directory: Path, name: str) -> Path:
    file = Path(shutil.copy(kept[0], directory))
    flip(file, root_of(file, name), 100, 3)
    return file


def test_a_write_into_a_corrupt_page_is_durable(kept: tuple[Path, dict[str, Register]], tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            written = (await store.registers.apply("new", 0, accepting("new", 3))).register
        async with opened(tmp_path) as store:
            assert await store.registers.read("new") == written
            assert await count_lost(store, {**kept[1], "new": written}) == 0

    with_corrupt(kept, tmp_path, "objects")
    asyncio.run(scenario())


def test_a_page_that_is_just_being_written_is_not_corrupt(
    kept: tuple[Path, dict[str, Register]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The scrub runs concurrently with the writer, and may read a page that a checkpoint has half written."""
    shutil.copy(kept[0], tmp_path)
    # only the scrub may see the torn page: SQLite's own readers, such as the count at the start, get it from the log
    (tmp_path / "torn").mkdir()
    torn, check_file = with_corrupt(kept, tmp_path / "torn", "registers"), pages.check_file
    inspections: list[bool] = []

    def beside_a_writer(file: Path, *asked: Any) -> pages.PageCheck:
        is_torn = not threading.current_thread().name.startswith("registers-writer")
        found = check_file(torn if is_torn else file, *asked)
        inspections.append(found[1])
        return found

    async def scenario() -> None:
        async with opened(tmp_path) as store:
            monkeypatch.setattr(pages, "check_file", beside_a_writer)
            await store.queries.check_file(0, 1000)
            assert inspections == [False, True] and only_disk(store)._repairing is None

    asyncio.run(scenario())


class BadPagesFile(apsw.VFSFile):
    """A file; if it is the store's database, its pages in `unreadable` fail until written, as if on bad sectors."""

    unreadable: ClassVar[set[int]] = set()

    def __init__(self, name: str | apsw.URIFilename | None, flags: list[int]) -> None:
        super().__init__("cksmvfs", name, flags)
        self._is_database = isinstance(name, apsw.URIFilename) and name.filename().endswith("registers.db")

    def xRead(self, amount: int, offset: int) -> bytes:
        if self._is_database and self.unreadable & self._pages(amount, offset):
            error = apsw.IOError("Input/output error")
            error.extendedresult = apsw.SQLITE_IOERR_CORRUPTFS  # type: ignore[attr-defined]  # as SQLite translates EIO
            raise error
        return super().xRead(amount, offset)

    def xWrite(self, data: bytes, offset: int) -> None:
        super().xWrite(data, offset)
        if self._is_database:
            self.unreadable.difference_update(self._pages(len(data), offset))

    @staticmethod
    def _pages(size_bytes: int, offset: int) -> set[int]:
        return set(range(offset // pages.PAGE_BYTES, (offset + size_bytes - 1) // pages.PAGE_BYTES + 1))


class BadPages(apsw.VFS):
    def __init__(self) -> None:
        super().__init__("bad-pages", "cksmvfs")

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:
        return BadPagesFile(name, flags)


@pytest.fixture
def unreadable() -> Iterator[set[int]]:
    """Install a VFS with bad sectors, and yield the set to which a test adds the numbers of unreadable pages."""
    disk = BadPages()
    apsw.set_default_vfs("bad-pages")
    yield BadPagesFile.unreadable
    BadPagesFile.unreadable.clear()
    apsw.set_default_vfs("cksmvfs")
    gc.collect()  # a connection that was left open fails here, and not in some later test
    disk.unregister()


@pytest.mark.deep
@pytest.mark.parametrize(("name", "loses"), [("objects", False), ("unshipped", False), ("registers", True)])
def test_a_page_on_a_bad_sector_is_rewritten(
    kept: tuple[Path, dict[str, Register]], tmp_path: Path, unreadable: set[int], name: str, loses: bool
) -> None:
    async def scenario() -> None:
        unreadable.add(root_of(file, name))
        async with opened(tmp_path) as store:
            await scrub(store)
            assert not unreadable and bool(await count_lost(store, kept[1])) == loses
            assert pages.check_file(file, None, 0, 1000)[1] and not store.disks.failed.is_set()

    file = Path(shutil.copy(kept[0], tmp_path))
    asyncio.run(scenario())


def test_an_unreadable_page_that_was_overwritten_is_still_detected_as_corrupt(
    kept: tuple[Path, dict[str, Register]], tmp_path: Path, unreadable: set[int]
) -> None:
    file = Path(shutil.copy(kept[0], tmp_path))
    unreadable.add(root_of(file, "objects"))
    pages.make_readable(file, None)
    assert not unreadable and not pages.check_file(file, None, 0, 1000)[1]


@pytest.mark.parametrize("is_only_copy", [False, True])
def test_a_repair_that_loses_data_keeps_the_damaged_database_if_it_is_the_only_copy(
    kept: tuple[Path, dict[str, Register]], tmp_path: Path, is_only_copy: bool
) -> None:
    async def scenario() -> None:
        async with opened(tmp_path, is_only_copy=is_only_copy) as store:
            assert await count_lost(store, kept[1]) == len(kept[1])

    file = with_corrupt(kept, tmp_path, "registers")
    asyncio.run(scenario())
    assert repair.kept(file).exists() == is_only_copy


def large_old_database(file: Path) -> list[str]:
    """Create a database in the old format that exceeds SQLite's cache of 2 MB, and return its registers' paths."""
    register = Register(Ballot(1, "n1"), Ballot(1, "n1"), head(1, bytes(2000)))
    paths = [f"{number:04}" for number in range(1500)]
    make_old(file, [old_row(path, register) for path in paths])
    return paths


def corrupt_and_intact(connection: apsw.Connection) -> tuple[int, int]:
    rows = view_of(connection).page("", 10_000, with_bodies=True)
    corrupt = sum(isinstance(row, CorruptRow) for row in rows)
    return corrupt, len(rows) - corrupt


def corrupt_some_rows(file: Path) -> None:
    connection = apsw.Connection(str(file))
    ((page,),) = connection.execute("SELECT max(pageno) FROM dbstat WHERE name = 'registers' AND pagetype = 'leaf'")
    connection.close()
    flip(file, page - 1, 2000, 0)


@pytest.mark.deep
def test_a_database_that_is_larger_than_a_cache_is_migrated_and_repaired(tmp_path: Path) -> None:
    paths = large_old_database(file := tmp_path / "registers.db")
    database.open_database(file).close()
    corrupt_some_rows(file)
    connection = database.open_database(file)
    lost = repair.rebuild(connection, file, None)
    assert 0 < len(lost) <= 2 and corrupt_and_intact(connection) == (len(lost), len(paths) - len(lost))


def test_a_corrupt_page_in_an_older_format_costs_only_its_rows(tmp_path: Path) -> None:
    paths = large_old_database(file := tmp_path / "registers.db")
    corrupt_some_rows(file)
    connection = database.open_database(file)
    corrupt, intact = corrupt_and_intact(connection)
    assert 0 < corrupt <= 2 and corrupt + intact == len(paths)
    assert connection.pragma("user_version") == migrate.FORMAT and repair.kept(file).exists()
    with pytest.raises(CorruptRows):  # their slots are not known, so they may be in any
        list(view_of(connection).of_slot(7))


def test_a_list_that_hits_a_corrupt_page_has_it_repaired(
    kept: tuple[Path, dict[str, Register]], tmp_path: Path
) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            assert len((await store.queries.scan("", None, 100, with_tombstones=False)).registers) == len(kept[1])

    with_corrupt(kept, tmp_path, "objects")
    asyncio.run(scenario())


def test_all_lost_registers_are_reported_however_many_reads_may_wait(
    kept: tuple[Path, dict[str, Register]], tmp_path: Path
) -> None:
    reported: list[str] = []

    async def scenario() -> None:
        async with opened(tmp_path, advanced=AdvancedSettings(read_queue_max=4)) as store:
            store.registers.report_lost(reported.append)
            await only_disk(store).repaired()
            await asyncio.sleep(0)
            await store.registers._rewriting[only_disk(store)]

    with_corrupt(kept, tmp_path, "registers")
    asyncio.run(scenario())
    assert sorted(set(reported)) == sorted(kept[1])
