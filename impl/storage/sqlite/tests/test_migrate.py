"""A migration keeps all data, and an interrupted migration leaves either the old or the new format intact."""

import itertools
import re
import shutil
from collections import namedtuple
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.errors import ConfigError, DiskFull
from impl.base.model import NO_BALLOT, NOTHING_AFTER, Applied, Ballot, Head, PartRef, Register, vacant
from impl.config.tiers import ArchiveSettings, ModeRule
from impl.storage import early, listing
from impl.storage.disk_labels import DiskEntry
from impl.storage.engine import CorruptRows, UnsupportedFormat
from impl.storage.sqlite import convert, database, migrate, pages
from impl.storage.sqlite.tests.old import OLD, make_old, old_registers, old_row, old_rows
from impl.storage.tests.power import PoweredDisk, Trouble
from impl.storage.tests.rig import scan_of, view_of


def format_of(file: Path) -> int:
    connection = apsw.Connection(str(file))
    found = int(connection.pragma("user_version"))
    connection.close()
    return found


def schema_of(connection: apsw.Connection) -> list[tuple[object, ...]]:
    return connection.execute("SELECT type, name, tbl_name, sql FROM sqlite_master ORDER BY name").fetchall()


def assert_pages_have_checksums(file: Path) -> None:
    assert file.read_bytes()[20] == pages.CHECKSUM_BYTES and pages.check_file(file, None, 0, 1000).is_right


def assert_all_there(connection: apsw.Connection, registers: dict[str, Register]) -> None:
    """Assert that a migrated database has all registers, counters and events of the old one."""
    for path, register in registers.items():
        assert view_of(connection).read_all([path]) == {path: register}
    assert [path for path, _ in scan_of(connection, "", None, 1000).registers] == sorted(registers)
    page = scan_of(connection, "s", None, 1000, with_tombstones=False, may_pack=True).packed
    assert page is not None and [summary.etag for summary in listing.summaries(page)] == ["e"]
    deleted = [path for path, register in sorted(registers.items()) if register.is_tombstone]
    assert [path for path, _ in view_of(connection).fresh_deletions("", 1000)] == deleted, "so lists need not read them"
    assert database.read_state(connection).number("incarnation") == 7
    assert database.read_state(connection).number("rounds") == 3000
    state = database.read_state(connection)
    assert (state.number("disk_generation"), state.disk_generations) == (1, {})
    assert list(database.read_events(connection)) == [(1, b'{"event":"Accept"}'), (2, b'{"event":"Prepare"}')]


@pytest.mark.parametrize("number", convert.FORMATS)
@pytest.mark.parametrize("is_log_left", [False, True])
def test_a_database_of_the_old_format_is_migrated_with_all_its_registers_and_a_whole_backup(
    tmp_path: Path, is_log_left: bool, number: int
) -> None:
    file = tmp_path / "registers.db"
    make_old(file, old_rows(number), number=number, is_log_left=is_log_left)
    connection = database.open_database(file)
    assert_all_there(connection, old_registers())
    assert connection.pragma("user_version") == migrate.FORMAT
    connection.close()
    assert_pages_have_checksums(file)

    # the backup is one file, and nothing that its version would not take
    backup = migrate.backup_of(file, number)
    assert backup.read_bytes()[18:20] == b"\1\1", "its header says that there is no log"
    (tmp_path / "elsewhere").mkdir()
    alone = apsw.Connection(str(shutil.copy(backup, tmp_path / "elsewhere")), flags=apsw.SQLITE_OPEN_READONLY)
    assert alone.pragma("integrity_check") == "ok" and alone.pragma("user_version") == number
    assert is_as_it_was(alone)
    alone.close()


def is_as_it_was(backup: apsw.Connection) -> bool:
    """Return whether a backup has exactly the register rows of the old database."""
    return list(backup.execute("SELECT * FROM registers ORDER BY path")) == sorted(
        old_rows(backup.pragma("user_version"))
    )


def test_a_new_database_has_exactly_the_schema_of_a_migrated_one(tmp_path: Path) -> None:
    make_old(tmp_path / "old.db", old_rows())
    old, new = (database.open_database(tmp_path / name) for name in ("old.db", "new.db"))
    assert schema_of(old) == schema_of(new)
    assert old.pragma("user_version") == new.pragma("user_version") == migrate.FORMAT
    assert not migrate.backup_of(tmp_path / "new.db", 0).exists()


@pytest.mark.parametrize("number", [1, OLD - 1, OLD + 1, migrate.FORMAT + 1])
def test_an_unknown_format_is_refused_and_not_taken_for_damaged(tmp_path: Path, number: int) -> None:
    """A node would quarantine a damaged database, and start without it."""
    make_old(file := tmp_path / "registers.db", old_rows())
    connection = apsw.Connection(str(file))
    connection.pragma("user_version", number)
    connection.close()
    before = file.read_bytes()
    with pytest.raises(ConfigError, match=f"has format {number}, this version reads formats") as raised:
        database.open_database(file)
    assert raised.type is UnsupportedFormat and file.read_bytes() == before


texts = st.text(st.characters(codec="utf-8", exclude_characters="\0"), max_size=12)
ballots = st.builds(Ballot, st.integers(0, 2**40), st.sampled_from(("n1", "n2")))
heads = st.builds(
    Head,
    generation=st.integers(1, 2**40),
    deleted=st.booleans(),
    etag=st.none() | texts,
    size_bytes=st.integers(0, 2**50),
    content_type=texts,
    updated_at_ms=st.integers(0, 2**45),
    body=st.none() | st.binary(max_size=9000),
    parts=st.lists(st.builds(PartRef, texts, st.integers(0, 2**40)), max_size=3).map(tuple),
    recent=st.lists(
        st.builds(Applied, texts, st.integers(1, 9), texts, st.integers(0, 9), st.booleans()), max_size=2
    ).map(tuple),
    attributes=st.lists(st.tuples(texts, texts), max_size=2).map(tuple),
)
registers = st.builds(
    lambda promised, accepted, head: Register(max(promised, accepted), accepted, head),
    ballots,
    st.just(NO_BALLOT) | ballots,
    st.none() | heads,
)


@settings(max_examples=25, deadline=None)
@given(
    st.dictionaries(texts.filter(lambda path: path and path[0] != "/"), registers, max_size=8),
    st.booleans(),
    st.sampled_from(convert.FORMATS),
)
def test_a_migration_preserves_arbitrary_registers(
    tmp_path_factory: pytest.TempPathFactory, held: dict[str, Register], is_log_left: bool, number: int
) -> None:
    directory = tmp_path_factory.mktemp("old")
    rows = [old_row(*each, number) for each in held.items()]
    make_old(directory / "registers.db", rows, number=number, is_log_left=is_log_left)
    connection = database.open_database(directory / "registers.db")
    for path, register in held.items():
        assert view_of(connection).read_all([path]) == {path: register}
    assert [path for path, _ in scan_of(connection, "", None, 1000).registers] == sorted(held)
    connection.close()
    shutil.rmtree(directory)


@pytest.mark.deep
@pytest.mark.parametrize("number", convert.FORMATS)
@pytest.mark.parametrize("trouble", ["kill", "power cut"])
def test_a_crash_at_any_write_leaves_the_old_format_or_the_new_one_and_a_start_finishes(
    tmp_path: Path, trouble: Trouble, number: int
) -> None:
    seen = set()
    for after_writes in itertools.count(int(trouble == "kill")):
        directory = tmp_path / str(after_writes)
        directory.mkdir()
        file = directory / "registers.db"
        disk = PoweredDisk(directory)
        try:
            make_old(file, old_rows(number), number=number, is_log_left=after_writes % 2 == 0)
            disk.inject(trouble, after_writes, seed=after_writes)
            database.open_database(file).close()
            is_over = not disk.is_dead
            disk.start_again()

            left = format_of(file)
            seen.add(left)
            if left == migrate.FORMAT:
                backup = apsw.Connection(str(migrate.backup_of(file, number)))
                assert backup.pragma("integrity_check") == "ok" and backup.pragma("user_version") == number
                assert is_as_it_was(backup)
                backup.close()
            connection = database.open_database(file)
            assert connection.pragma("user_version") == migrate.FORMAT
            assert_all_there(connection, old_registers())
            connection.close()
            assert_pages_have_checksums(file)
        finally:
            disk.close()
        if is_over:
            break
    assert seen == {number, migrate.FORMAT} and after_writes > 20


def test_a_backup_that_was_left_by_an_earlier_attempt_is_rewritten(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    make_old(migrate.backup_of(file, OLD), [])
    make_old(file, old_rows())
    database.open_database(file).close()
    backup = apsw.Connection(str(migrate.backup_of(file, OLD)))
    assert is_as_it_was(backup)
    backup.close()


def test_a_foreign_file_at_the_backup_path_is_not_overwritten(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    make_old(file, old_rows())
    migrate.backup_of(file, OLD).write_bytes(b"somebody's diary" * 1000)
    with pytest.raises(ConfigError, match=rf"format-{OLD}.backup: is in the way of the backup"):
        database.open_database(file)
    assert migrate.backup_of(file, OLD).read_bytes() == b"somebody's diary" * 1000
    assert format_of(file) == OLD


def test_without_space_for_a_backup_nothing_is_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "registers.db"
    make_old(file, old_rows())
    usage = namedtuple("usage", "total used free")
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage(10**9, 10**9 - 4096, 4096))
    with pytest.raises(DiskFull, match=r"no space for a backup.*4096 are free.*free some space"):
        database.open_database(file)
    assert format_of(file) == OLD and not migrate.backup_of(file, OLD).exists()


def test_a_disk_that_fills_during_the_migration_is_not_taken_for_damaged(tmp_path: Path) -> None:
    make_old(file := tmp_path / "registers.db", old_rows())
    connection = apsw.Connection(str(file))
    connection.pragma("max_page_count", connection.pragma("page_count"))
    with pytest.raises(DiskFull, match="free some space"):
        migrate.migrate(connection, file, OLD)
    assert is_as_it_was(connection)


def test_an_older_format_is_refused_and_left_alone_unless_migration_is_allowed(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    make_old(file, old_rows())
    before = file.read_bytes()
    with pytest.raises(
        ConfigError, match=rf"registers.db: has format {OLD}, this version needs \d.*without --no-migrate"
    ):
        database.open_database(file, may_migrate=False)
    assert file.read_bytes() == before and not migrate.backup_of(file, OLD).exists()
    # to a database of today, and to one that is new, it makes no difference
    database.open_database(tmp_path / "new.db", may_migrate=False).close()
    database.open_database(tmp_path / "new.db", may_migrate=False).close()


def test_a_database_of_another_application_is_refused_and_left_alone(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    other = apsw.Connection(str(file))
    other.execute("CREATE TABLE bookmarks (url TEXT)")
    other.close()
    before = file.read_bytes()
    with pytest.raises(ConfigError, match=r"registers.db: is not an Amberio database: it has 'bookmarks'"):
        database.open_database(file)
    assert file.read_bytes() == before


@pytest.mark.parametrize("number", convert.FORMATS)
def test_the_records_of_a_disk_survive_under_their_new_names(tmp_path: Path, number: int) -> None:
    make_old(file := tmp_path / "registers.db", old_rows(number), number=number)
    with closing(apsw.Connection(str(file))) as old:
        old.execute(
            "INSERT INTO node VALUES ('disk', 2), ('is_settled', 1), ('mark', 9), ('mark/n2/1', 4), ('promised', 2000);"
            "INSERT INTO disks VALUES (1, 'n1', 1, 1), (2, 'n1', 0.5, 3); INSERT INTO lives VALUES ('n2', 2);"
            "INSERT INTO floors VALUES (5, 2000, 'n3', 6); INSERT INTO behind VALUES (8)"
        )
        if number == convert.UNCHECKED:
            old.execute("DELETE FROM node WHERE key = 'promised'")
    with closing(database.open_database(file)) as connection:
        state = database.read_state(connection)
    renamed = {"disk_generation": 1, "is_finalized": 1, "watermark": 9, "watermark/n2/1": 4}
    assert state.numbers == {"incarnation": 7, "rounds": 3000, "disk": 2, "promised": 2000, **renamed}
    assert state.disks == (DiskEntry(1, "n1", 1.0, 1), DiskEntry(2, "n1", 0.5, 3))
    assert (state.disk_generations, state.behind) == ({"n2": 2}, frozenset({8}))
    assert state.floors == {5: Register(Ballot(2000, "n3"), NO_BALLOT, vacant(6))}


@pytest.mark.parametrize("number", convert.FORMATS)
def test_an_unshipped_head_is_queued_for_the_default_origin(tmp_path: Path, number: int) -> None:
    shipped = replace(old_registers()["small"], archived=1)
    rows = [old_row(path, shipped, number) for path in ("shipped", "local/on-demand")]
    make_old(file := tmp_path / "registers.db", [*old_rows(number), *rows], number=number)
    archive = ArchiveSettings(
        kind="directory", directory=tmp_path, mode="write_back", rules=(ModeRule(prefix="local/", mode="none"),)
    )
    with closing(database.open_database(file, archive=archive)) as connection:
        queued = view_of(connection).unshipped(NOTHING_AFTER, 10)
        assert sorted(each.path for each in queued) == sorted(old_registers())
        assert database.read_state(connection).number(early.UNASSIGNED) == 1


@pytest.mark.parametrize("number", convert.FORMATS)
def test_an_unreadable_row_keeps_its_bytes_and_reads_as_corrupt(tmp_path: Path, number: int) -> None:
    make_old(file := tmp_path / "registers.db", old_rows(number), number=number)
    with closing(apsw.Connection(str(file))) as old:
        old.execute("UPDATE registers SET head = x'c1c1' WHERE path = 'small'")
    with closing(database.open_database(file)) as connection:
        kept = connection.execute("SELECT head, body FROM registers WHERE path = 'small'").fetchall()
        assert kept == [(b"\xc1\xc1", b"hello")]
        with pytest.raises(CorruptRows):
            view_of(connection).read_all(["small"])
        assert view_of(connection).read_all(["gone"]) == {"gone": old_registers()["gone"]}


@pytest.mark.parametrize("number", convert.FORMATS)
def test_the_space_that_a_conversion_asks_for_holds_the_backup_the_copy_and_the_log(
    tmp_path: Path, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [old_row(f"bucket/{at}", old_registers()["small"], number) for at in range(3000)]
    make_old(file := tmp_path / "registers.db", rows, number=number)
    old_bytes = file.stat().st_size
    with monkeypatch.context() as patch, pytest.raises(DiskFull) as refused:
        patch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=0))
        database.open_database(file)
    (asked,) = re.findall(r"(\d+) bytes are needed", str(refused.value))
    database.open_database(file).close()
    assert int(asked) - migrate.SPARE_BYTES >= old_bytes + 2 * file.stat().st_size
