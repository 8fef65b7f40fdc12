"""The scrub detects zeroed or truncated data in every engine, and ignores zeros in unused pages."""

import asyncio
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from impl.base.environment import RealDisk
from impl.base.errors import AmberioError
from impl.base.model import Ballot, Register, vacant
from impl.storage.engine import Batch, CorruptPages, CorruptRow, Engine
from impl.storage.files import FilesBackend
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.sqlite import database
from impl.storage.sqlite.engine import Sqlite
from impl.storage.sqlite.pages import PAGE_BYTES
from impl.storage.sqlite.tests.test_corrupt_pages import scrub
from impl.storage.tests.rig import accepting, only_disk, opened

BODIES = {"k" * 1080: b"its index entries overflow", "large": b"x" * 14_000, "zeros": bytes(14_000)}
BODIES |= {f"{number:02}" + "/long" * 40: b"small" for number in range(24)}
POINTER_MAP = 1
"""The zero-based number of SQLite's pointer map page, which records parent pages so that the file can shrink."""


@pytest.fixture(scope="module")
def intact(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a database file with interior, leaf, overflow and free pages."""
    file = tmp_path_factory.mktemp("intact") / "registers.db"

    async def fill() -> None:
        async with opened(file.parent) as store:
            for path, body in BODIES.items():
                await store.registers.apply(path, 0, accepting(path, 7, body))
            await store.records.set_counter("d" * 9 * PAGE_BYTES, 1)

    asyncio.run(fill())
    with closing(database.open_database(file)) as connection:
        connection.execute("DELETE FROM node WHERE key LIKE '%ddd%'; DELETE FROM events")
    return file


def zero(file: Path, page: int) -> None:
    with file.open("r+b") as opened_file:
        opened_file.seek(page * PAGE_BYTES)
        opened_file.write(bytes(PAGE_BYTES))


def passes_scrub(engine: Engine) -> bool:
    if not engine.check_file(0, 10_000)[1]:
        return False
    if engine.needs_structure_check and not engine.check_structure(lambda: False):
        return False
    return not any(isinstance(row, CorruptRow) for row in engine.page("", 1000, with_bodies=True))


def pages_of(file: Path, condition: str) -> set[int]:
    with closing(apsw.Connection(str(file))) as connection:
        return {page for (page,) in connection.execute(f"SELECT pageno - 1 FROM dbstat WHERE {condition}")}


def test_a_zeroed_page_is_noticed_if_and_only_if_it_was_in_use(intact: Path, tmp_path: Path) -> None:
    content, file, noticed = intact.read_bytes(), tmp_path / intact.name, set()
    pages = range(len(content) // PAGE_BYTES)
    in_use = pages_of(intact, "true") | {int.from_bytes(content[32:36]) - 1}  # with the trunk of the free list
    in_use.add(POINTER_MAP)
    blank = {page for page in pages if not any(content[page * PAGE_BYTES : (page + 1) * PAGE_BYTES])}
    assert blank & in_use and set(pages) - in_use
    for page in pages:
        file.write_bytes(content)
        with closing(Sqlite(file)) as engine:
            zero(file, page)
            noticed |= set() if passes_scrub(engine) else {page}
    assert noticed == in_use - blank


def test_a_database_that_is_cut_off_is_noticed(intact: Path, tmp_path: Path) -> None:
    with closing(Sqlite(file := Path(shutil.copy(intact, tmp_path)))) as engine:
        file.write_bytes(intact.read_bytes()[:-PAGE_BYTES])
        assert not passes_scrub(engine)


def test_pages_that_a_crashed_checkpoint_left_empty_are_no_damage(intact: Path, tmp_path: Path) -> None:
    connection = database.open_database(file := Path(shutil.copy(intact, tmp_path)))
    connection.execute("INSERT INTO node VALUES (?, 1)", ("d" * 30 * PAGE_BYTES,))
    database.abandon(connection)
    zero(file, file.stat().st_size // PAGE_BYTES + 5)
    with closing(Sqlite(file)) as engine:
        assert passes_scrub(engine)


@pytest.mark.parametrize("byte", [b"\0", b"\5"])
def test_a_damaged_pointer_map_is_rebuilt_and_loses_nothing(intact: Path, tmp_path: Path, byte: bytes) -> None:
    content = bytearray(intact.read_bytes())
    content[POINTER_MAP * PAGE_BYTES : (POINTER_MAP + 1) * PAGE_BYTES] = byte * PAGE_BYTES
    (file := tmp_path / intact.name).write_bytes(content)
    with closing(Sqlite(file)) as engine:
        assert not passes_scrub(engine)
        assert engine.repair(lambda path: 0, keep=False) == []
        engine.checkpoint()
        assert passes_scrub(engine)
        assert {path: each.head and each.head.body for path, each in engine.read_all(list(BODIES)).items()} == BODIES


def test_the_scrub_rebuilds_zeroed_indexes_and_loses_nothing(intact: Path, tmp_path: Path) -> None:
    async def scenario(directory: Path) -> None:
        async with opened(directory) as store:
            await scrub(store)
            assert {path: head.body for path in BODIES if (head := (await store.registers.read(path)).head)} == BODIES
            assert only_disk(store).engine.check_structure(lambda: False)

    for page in pages_of(intact, "name IN (SELECT name FROM sqlite_master WHERE type = 'index')"):
        (directory := tmp_path / str(page)).mkdir()
        zero(Path(shutil.copy(intact, directory)), page)
        asyncio.run(scenario(directory))


@pytest.mark.parametrize("damage", [lambda content: bytes(len(content)), lambda content: content[:-3], lambda _: b""])
@pytest.mark.parametrize("record", ["node", "digest", "floors/3"])
def test_the_own_records_of_the_engine_files_are_checked_and_written_again(
    tmp_path: Path, record: str, damage: Callable[[bytes], bytes]
) -> None:
    with closing(KeyValueEngine(FilesBackend(tmp_path, RealDisk()))) as engine:
        engine.commit(Batch(numbers={"disk_generation": 1}, floors={3: Register(Ballot(1, "n1"), head=vacant(4))}))
        engine.checkpoint()
        assert passes_scrub(engine)
        file = tmp_path / "records" / f"{record}.rec"
        file.write_bytes(damage(file.read_bytes()))
        assert not passes_scrub(engine)
        engine.repair(lambda _: 0, keep=False)
    with closing(KeyValueEngine(FilesBackend(tmp_path, RealDisk()))) as again:
        assert again.state() == engine.state()


def test_rows_that_were_read_before_are_verified_from_the_file(intact: Path, tmp_path: Path) -> None:
    with closing(Sqlite(file := Path(shutil.copy(intact, tmp_path)))) as engine, closing(engine.open_view()) as view:
        assert len(view.page("", 1000, with_bodies=True)) == len(BODIES)
        file.write_bytes(intact.read_bytes().replace(b"small", b"SMALL"))
        with pytest.raises(CorruptPages):
            view.page("", 1000, with_bodies=True)


@pytest.mark.parametrize("name", ["registers.db", "registers.db-wal"])
@pytest.mark.parametrize("writes", [True, False])
def test_a_disk_whose_open_file_is_replaced_neither_acknowledges_nor_verifies(
    tmp_path: Path, name: str, writes: bool
) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            await store.registers.apply("a", 0, accepting("a", 7, b"body"))
            shutil.move(shutil.copy(tmp_path / name, tmp_path / "copy"), tmp_path / name)
            with pytest.raises(AmberioError, match="replaced"):
                await (
                    store.registers.apply("b", 0, accepting("b", 7, b"body"))
                    if writes
                    else store.queries.check_page("", 10)
                )
            assert only_disk(store).is_failed

    asyncio.run(scenario())
