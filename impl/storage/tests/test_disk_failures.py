"""A full or broken disk loses no acknowledged write, keeps no refused write, and never guesses an outcome."""

import asyncio
import gc
import subprocess
import weakref
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

import apsw
import pytest

from impl.base.errors import AmberioError, ConfigError, DiskFailed, DiskFull, InternalError
from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Register
from impl.protocol.acceptor import on_accept
from impl.protocol.messages import Accept
from impl.storage.reserve import FreeSpace, Reserve
from impl.storage.sqlite import database
from impl.storage.sqlite.engine import Sqlite
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.storage.tests.rig import (
    CACHE_BYTES,
    Remembering,
    accepting,
    disk_stalled,
    limit_pages,
    only_disk,
    opened,
    preparing,
    store_on,
)
from impl.tests.waiting import until

BODY = bytes(20_000)


async def fill(store: Store, concurrency: int, most: int) -> tuple[dict[str, Register], list[str]]:
    """Write new paths until the disk is full, and return the acknowledged registers and the refused paths."""
    kept: dict[str, Register] = {}
    refused: list[str] = []
    for first in range(0, most, concurrency):
        paths = [f"p{number}" for number in range(first, first + concurrency)]
        responses = await asyncio.gather(
            *(store.registers.apply(path, 1, accepting(path, 1, BODY)) for path in paths), return_exceptions=True
        )
        for path, response in zip(paths, responses, strict=True):
            if isinstance(response, Committed):
                kept[path] = response.register
            else:
                assert isinstance(response, DiskFull), response
                refused.append(path)
        if refused:
            return kept, refused
    raise AssertionError("the disk never filled up")


def test_steps_that_depend_on_a_failed_commit_fail_too(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            first = await store.registers.apply("a", 1, accepting("a", 1))
            limit_pages(only_disk(store), 2)
            with disk_stalled(tmp_path):
                doomed = [asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 2, bytes(60_000))))]
                await until(lambda: store.registers._commits[only_disk(store)]._is_committing)
                # small, and decided on the state that will not be: in a later group, where alone it would fit
                doomed.append(asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 3))))
                doomed.append(asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 2))))
            responses = await asyncio.gather(*doomed, return_exceptions=True)
            assert [type(response) for response in responses] == [DiskFull] * 3
            assert await store.registers.read("a") == first.register
            after = await store.registers.apply("a", 1, accepting("a", 2))
            assert after.taken and after.found == first.register
        async with opened(tmp_path) as store:
            assert await store.registers.read("a") == after.register

    asyncio.run(scenario())


def test_steps_asked_for_while_a_failure_is_under_way_are_decided_on_the_durable_state(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            await store.registers.apply("a", 1, accepting("a", 1))
            limit_pages(only_disk(store), 2)
            responses: list[Committed | AmberioError] = []

            def ask_again(failed: Committed | AmberioError) -> None:
                responses.append(failed)
                store.registers.apply_then("a", 1, accepting("a", 2), responses.append)

            with disk_stalled(tmp_path):
                store.registers.apply_then("a", 1, accepting("a", 5, bytes(60_000)), ask_again)
                await until(lambda: store.registers._commits[only_disk(store)]._is_committing)
                store.registers.apply_then("a", 1, accepting("a", 6), responses.append)
            await until(lambda: len(responses) >= 3)
            assert [type(response) for response in responses] == [DiskFull, DiskFull, Committed]
            assert isinstance(responses[2], Committed) and responses[2].found.generation == 1

    asyncio.run(scenario())


class FailingFile(apsw.VFSFile):
    """A SQLite file whose fsync fails while `broken` is set.

    While `database_full` is set, only the WAL can be written.
    """

    broken = False
    database_full = False

    def __init__(self, name: str | apsw.URIFilename | None, flags: list[int]) -> None:
        super().__init__("unix", name, flags)
        self._name = name if isinstance(name, str) else name.filename() if name is not None else ""

    def xWrite(self, data: bytes, offset: int) -> None:
        if FailingFile.database_full and not self._name.endswith("-wal"):
            raise apsw.FullError("no space in the database, as the test wants it")
        super().xWrite(data, offset)

    def xSync(self, flags: int) -> None:
        if FailingFile.broken:
            raise apsw.IOError("fsync failed, as the test wants it")
        super().xSync(flags)


class FailingDisk(apsw.VFS):
    """A SQLite VFS that opens every file as a `FailingFile`."""

    def __init__(self) -> None:
        super().__init__("failing", "unix")

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:
        return FailingFile(name, flags)


@pytest.fixture
def failing_disk() -> Iterator[type[FailingFile]]:
    usual = apsw.vfs_names()[0]
    disk = FailingDisk()
    apsw.set_default_vfs("failing")
    yield FailingFile
    FailingFile.broken = FailingFile.database_full = False
    apsw.set_default_vfs(usual)
    disk.unregister()


def test_a_failed_disk_does_not_keep_the_data_of_the_requests_that_it_refuses(tmp_path: Path) -> None:
    async def request(ask: Callable[[], Awaitable[object]]) -> weakref.ref[memoryview]:
        body = memoryview(b"body")
        with pytest.raises(DiskFailed):
            await ask()
        return weakref.ref(body)

    async def scenario() -> None:
        async with opened(tmp_path) as store:
            store.disks.fail([1], "it is broken")
            bodies = [
                await request(lambda: store.registers.read("a")),
                await request(lambda: store.registers.apply("a", 1, accepting("a", 1))),
                await request(lambda: store.queries.scan("", None, 10)),
            ]
            gc.collect()
            assert [body() for body in bodies] == [None] * 3

    asyncio.run(scenario())


def test_after_a_failed_fsync_the_node_stops_rather_than_answer_from_memory(
    tmp_path: Path, failing_disk: type[FailingFile]
) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            first = await store.registers.apply("a", 1, accepting("a", 1))
            failing_disk.broken = True
            with pytest.raises(InternalError):
                await store.registers.apply("a", 1, accepting("a", 2))
            failing_disk.broken = False
            assert store.disks.failed.is_set()
            for path in ("a", "b"):
                with pytest.raises(DiskFailed):
                    await store.registers.apply(path, 1, accepting(path, 3))
                with pytest.raises(DiskFailed):
                    await store.registers.read(path)
                assert store.registers.cached(path) is None
            with pytest.raises(DiskFailed):
                await store.queries.scan("", None, 10)
        async with opened(tmp_path) as store:
            assert (await store.registers.read("a")).generation in (1, 2)
            assert (await store.registers.read("b")) == UNPROMISED and first.taken

    asyncio.run(scenario())


def test_a_step_is_durable_though_the_log_cannot_be_copied_back(
    tmp_path: Path, failing_disk: type[FailingFile], monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the disk fills up between a commit and its checkpoint, the step must not be reported as lost."""
    monkeypatch.setattr(database, "WAL_PAGES_MAX", 1)

    async def scenario() -> None:
        tracer = Remembering()
        async with opened(tmp_path, tracer) as store:
            failing_disk.database_full = True
            steps = [await store.registers.apply("a", 1, accepting("a", generation)) for generation in (1, 2, 3)]
            assert all(step.taken for step in steps) and len(tracer.durable) == 3
            failing_disk.database_full = False
            await store.registers.apply("a", 1, accepting("a", 4))
            assert not store.disks.failed.is_set()
        async with opened(tmp_path) as store:
            assert (await store.registers.read("a")).generation == 4

    asyncio.run(scenario())


def test_a_damaged_table_of_events_is_refused_at_the_start(tmp_path: Path) -> None:
    file = tmp_path / "registers.db"
    database.open_database(file).execute(
        "PRAGMA writable_schema=1; UPDATE sqlite_schema SET rootpage = 2 WHERE name = 'events'"
    ).close()
    with pytest.raises(ConfigError, match=r"registers\.db: is damaged"):
        only_disk(store_on(Sqlite(file), CACHE_BYTES)).engine.events()


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """Yield a file system of 1 MiB, or skip the test if this process may not mount one."""
    directory = tmp_path / "small"
    directory.mkdir()
    mounted = _mount(directory, "size=1m")
    if mounted.returncode != 0:
        pytest.skip(f"cannot mount a small file system here: {mounted.stderr.strip()}")
    yield directory
    subprocess.run(["umount", "--lazy", str(directory)], check=True)


def _mount(directory: Path, options: str) -> subprocess.CompletedProcess[str]:
    command = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(directory)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.gate
def test_a_file_system_without_space_is_a_full_disk_too(small_disk: Path) -> None:
    async def scenario() -> None:
        async with opened(small_disk) as store:
            kept, refused = await fill(store, concurrency=4, most=200)
            _mount(small_disk, "remount,size=16m")
            again = await store.registers.apply(refused[0], 1, accepting(refused[0], 1))
            assert again.taken and not store.disks.failed.is_set()
        async with opened(small_disk) as store:
            assert {path: await store.registers.read(path) for path in kept} == kept

    asyncio.run(scenario())


@pytest.mark.gate
def test_a_full_disk_still_accepts_the_steps_of_a_retried_write(small_disk: Path) -> None:
    """A retry needs a promise, to find the head with its write id, and then an accept of the unchanged head."""

    async def scenario() -> None:
        reserve = Reserve(small_disk)
        assert not reserve.is_full()  # asked regularly by a node, which keeps the log short where there is little space
        async with opened(small_disk, reserve=reserve) as store:
            kept, _ = await fill(store, concurrency=1, most=200)
            for path, register in kept.items():
                await store.registers.apply(path, 1, preparing(path, 8))
                again = partial(on_accept, request=Accept(path, Ballot(8, "n1"), register.head, NO_BALLOT))
                assert (await store.registers.apply(path, 1, again)).register.head == register.head

    asyncio.run(scenario())


def test_the_check_of_free_space_skips_a_data_directory_that_is_gone(tmp_path: Path) -> None:
    there = Reserve(tmp_path)
    asyncio.run(FreeSpace({1: Reserve(tmp_path / "gone"), 2: there}).measure())
    assert there.free_bytes > 0
