"""The engine `files` stores human-readable files, and detects manual edits and corruption in them."""

import asyncio
import errno
import json
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from impl.base.environment import Disk, RealDisk
from impl.base.errors import ConfigError, Damaged, DiskFull, InternalError
from impl.base.model import Ballot, Register
from impl.config.limits import ADVANCED_DEFAULTS
from impl.storage.engine import Batch, CorruptRows, Engine, Put
from impl.storage.engines import ENGINES, EngineOptions, open_engine, quarantine
from impl.storage.files import key_of, name_of
from impl.storage.memory import MemoryQuota
from impl.storage.tests.rig import WAIT_S, BadSectors, accepting, head, opened

CAT = "photos/cat.jpg"
pieces = st.sampled_from(("/", ".", "..", ".rec", ".tmp", "%", "%+", "%2F", "\0", "é" * 99, "a" * 197, "/" * 20))
keys = st.lists(pieces | st.text(st.characters(codec="utf-8"), max_size=2), max_size=8).map("".join)


def files(directory: Path, disk: Disk | None = None, name: str = "files") -> Engine:
    return open_engine(name, directory, EngineOptions(disk or RealDisk(), MemoryQuota(1 << 20)))


def register(round: int) -> Register:
    return Register(Ballot(round, "n1"), Ballot(round, "n1"), head(round, b"meow\n"))


def put(round: int, path: str = CAT) -> Batch:
    return Batch(puts=[Put(path, 1, register(round))], numbers={"disk_generation": 1})


def record(directory: Path, key: str = f"registers/{CAT}") -> Path:
    return directory / "files" / "records" / f"{key}.rec"


@given(keys, keys)
@example("a", "a.rec/b")
def test_each_key_has_a_harmless_name_of_its_own(key: str, other: str) -> None:
    name = name_of(key)
    assert key_of(name) == key
    assert all(
        part not in ("", ".", "..") and len(part.encode()) < 240 and "\0" not in part for part in name.split("/")
    )
    assert PurePath(name) not in PurePath(name_of(other)).parents


def test_a_register_is_soon_a_file_with_its_name_a_line_of_json_and_its_body(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with asyncio.timeout(WAIT_S), opened(tmp_path, engine=files(tmp_path)) as store:
            await store.registers.apply(CAT, 1, accepting(CAT, 3, b"meow\nmeow"))
            while not record(tmp_path).exists():  # noqa: ASYNC110
                await asyncio.sleep(0.05)

    asyncio.run(scenario())
    _, fields, body = record(tmp_path).read_bytes().split(b"\n", 2)
    assert json.loads(fields)["register"]["accepted"] == {"round": 3, "node": "n1"}
    assert json.loads(fields)["register"]["head"]["etag"] == "etag3" and body == b"meow\nmeow"


def test_the_journal_of_a_node_that_writes_only_counters_stays_short(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path, engine=files(tmp_path)) as store:
            for number in range(ADVANCED_DEFAULTS.checkpoint_batch + 5):
                await store.records.set_counter("place", number)
            assert len(RealDisk().names(tmp_path / "files/journal")) < ADVANCED_DEFAULTS.checkpoint_batch

    asyncio.run(scenario())


def test_nothing_is_left_of_a_register_that_is_gone(tmp_path: Path) -> None:
    engine = files(tmp_path)
    for batch in (put(1, "a/b/c/d"), Batch(gone=["a/b/c/d"])):
        engine.commit(batch)
        engine.checkpoint()
    assert not any(record(tmp_path, "registers/a").parent.iterdir()) and not any((tmp_path / "files/journal").iterdir())


@pytest.mark.parametrize("harm", ["edited", "removed", "put back", "unreadable"])
def test_a_file_that_changes_under_a_running_engine_is_a_corrupt_row(tmp_path: Path, harm: str) -> None:
    engine, file = files(tmp_path, disk := BadSectors()), record(tmp_path)
    contents = []
    for round in (1, 2):
        engine.commit(put(round))
        engine.checkpoint()
        contents.append(file.read_bytes())
    if harm == "removed":
        file.unlink()
    elif harm == "unreadable":
        disk.unreadable.add(file)
    else:
        file.write_bytes(contents[0] if harm == "put back" else contents[1].replace(b"meow", b"woof"))
    with pytest.raises(CorruptRows) as found:
        engine.read_all([CAT])
    assert [(row.path, row.accepted) for row in found.value.rows] == [(CAT, Ballot(2, "n1"))]


def test_a_disk_that_cannot_be_read_at_all_loses_no_register(tmp_path: Path) -> None:
    engine = files(tmp_path, disk := BadSectors())
    engine.commit(put(1))
    engine.checkpoint()
    disk.unreadable |= {record(tmp_path), tmp_path / "files" / "checkpoint"}
    with pytest.raises(InternalError):
        engine.read_all([CAT])


def test_a_register_that_was_edited_between_starts_is_lost_alone_until_it_is_written_again(tmp_path: Path) -> None:
    engine = files(tmp_path)
    engine.commit(Batch(puts=[*put(1).puts, *put(1, "dog").puts]))
    engine.close()
    record(tmp_path).write_bytes(b"edited")
    engine = files(tmp_path)
    assert engine.read_all(["dog"]) == {"dog": register(1)}
    with pytest.raises(CorruptRows):
        engine.read_all([CAT])
    engine.commit(put(2))
    engine.close()
    assert files(tmp_path).read_all([CAT]) == {CAT: register(2)}


HARMS: dict[str, Callable[[Path, bytes], object]] = {
    "a register is removed": lambda directory, old: record(directory).unlink(),
    "a register is put back": lambda directory, old: record(directory).write_bytes(old),
    "a register is copied": lambda directory, old: shutil.copy(record(directory), record(directory, "registers/dog")),
    "the checkpoint is removed": lambda directory, old: (directory / "files/checkpoint").unlink(),
    "a commit is removed": lambda directory, old: min((directory / "files/journal").iterdir()).unlink(),
    "a commit is corrupt": lambda directory, old: max((directory / "files/journal").iterdir()).write_bytes(old),
    "the node is corrupt": lambda directory, old: record(directory, "node").write_bytes(old),
}


@pytest.mark.parametrize("harm", HARMS)
def test_a_start_refuses_a_directory_in_which_a_promise_may_be_missing(tmp_path: Path, harm: str) -> None:
    engine, contents = files(tmp_path), []
    for round in (1, 2):
        engine.commit(put(round))
        engine.checkpoint()
        contents.append(record(tmp_path).read_bytes())
    for round in (3, 4):
        engine.commit(Batch(puts=put(round, "later").puts))
    HARMS[harm](tmp_path, contents[0])
    for _ in range(2):  # the first attempt must not cover it up
        with pytest.raises(Damaged):
            files(tmp_path)


def test_a_directory_that_is_quarantined_twice_is_kept_twice(tmp_path: Path) -> None:
    for _ in range(2):
        engine = files(tmp_path)
        assert not engine.state().numbers
        engine.commit(put(1))
        quarantine("files", tmp_path, "damaged", RealDisk())
    assert sorted(each.name for each in tmp_path.iterdir()) == ["files.damaged", "files.damaged-2"]


class FillingDisk(RealDisk):
    is_full = False

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        super().write_durably(file, chunks)


def test_a_full_disk_takes_no_commit_loses_none_and_can_be_opened(tmp_path: Path) -> None:
    engine = files(tmp_path, disk := FillingDisk())
    engine.commit(put(1))
    disk.is_full = True
    with pytest.raises(DiskFull):
        engine.commit(put(2))
    engine.close()
    engine = files(tmp_path, disk)
    assert engine.read_all([CAT]) == {CAT: register(1)}
    disk.is_full = False
    engine.commit(put(3))
    assert files(tmp_path).read_all([CAT]) == {CAT: register(3)}


@pytest.mark.parametrize("written", [name for name, kind in ENGINES.items() if kind.is_durable])
def test_no_engine_opens_the_directory_of_another(tmp_path: Path, written: str) -> None:
    files(tmp_path, name=written).close()
    for other in ENGINES.keys() - {written}:
        with pytest.raises(ConfigError, match=f"holds data of the engine {written}, but storage.engine is {other}"):
            files(tmp_path, name=other)
