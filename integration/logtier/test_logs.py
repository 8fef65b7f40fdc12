"""What every backend of `impl/components/logtier/log/interface.py` must do."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from impl.base.environment import RealClock
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.hot.files import Corrupt, RealFiles
from impl.components.logtier.log.etcd import EtcdLog
from impl.components.logtier.log.file import FileLog, LogContents
from impl.components.logtier.log.interface import (
    BLIND,
    CONFLICT,
    FULL,
    AppendRequest,
    FetchedEntries,
    LogWatermarks,
    OrderedLog,
)
from impl.components.logtier.log.redis import RedisLog
from impl.components.logtier.settings import LogEtcdSettings
from integration.support.registries import etcd_server, redis_server
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles

BYTES_MAX = 10**6
SEGMENT, END = f"wal-{0:020}.log", "synced-end"
Scenario = Callable[[OrderedLog], Awaitable[None]]
every_backend = pytest.mark.parametrize(
    "backend", ["file", *(pytest.param(name, marks=pytest.mark.gate) for name in ("etcd", "redis"))]
)


@contextlib.asynccontextmanager
async def opened(backend: str, directory: Path) -> AsyncIterator[OrderedLog]:
    async with contextlib.AsyncExitStack() as stack:
        log: OrderedLog
        if backend == "redis":
            (directory / "redis.log").unlink(missing_ok=True)
            server = stack.enter_context(redis_server(directory, "--appendonly", "yes", "--appendfsync", "always"))
            log = RedisLog(server.url, "", "test", 30)
        elif backend == "etcd":
            endpoints = stack.enter_context(etcd_server(directory)).endpoints
            log = EtcdLog(LogEtcdSettings(endpoints), "test", 30, RealClock())
        else:
            log = FileLog(RealFiles(directory), RealClock(), segment_bytes=100)
        stack.push_async_callback(log.close)
        yield log


def play(backend: str, directory: Path, *scenarios: Scenario) -> None:
    """Run each scenario on the same log, and restart the log between them."""

    async def run() -> None:
        for scenario in scenarios:
            async with opened(backend, directory) as log:
                await scenario(log)

    asyncio.run(run())


def blind(*tokens: int) -> list[AppendRequest]:
    return [AppendRequest(token, 0, BLIND, b"payload %d" % token) for token in tokens]


@pytest.mark.deep
@every_backend
def test_entries_and_marks_outlive_the_process_and_a_trimmed_entry_leaves_its_token(
    backend: str, tmp_path: Path
) -> None:
    token = 2**62 + 1

    async def write(log: OrderedLog) -> None:
        assert await log.append(blind(1, 2), BYTES_MAX) == [1, 2]
        assert await log.append(blind(token, 4, 5), BYTES_MAX) == [3, 4, 5]
        assert (await log.trim(5)).trimmed == 0
        assert [(await log.release(seq)).lwm for seq in (3, 1)] == [3, 3]
        assert await log.elect("a", 0.001) == 1
        await log.trim(5)
        await asyncio.sleep(0.01)

    async def read(log: OrderedLog) -> None:
        marks = LogWatermarks(last=5, lwm=3, trimmed=3, term=1, size_bytes=18)
        assert await log.fetch(3, BYTES_MAX) == FetchedEntries(marks, token, [(4, b"payload 4"), (5, b"payload 5")])
        assert await log.fetch(4, 0) == FetchedEntries(marks, 4, [])
        assert await log.fetch(2, BYTES_MAX) == await log.fetch(6, BYTES_MAX) == FetchedEntries(marks, 0, [])
        await log.elect("b", 60)  # a candidate may time the lease from when it first sees it
        await asyncio.sleep(0.01)
        assert await log.elect("b", 60) == 2
        assert (await log.release(99)).lwm == 5
        await log.trim(5)

    async def go_on(log: OrderedLog) -> None:
        assert await log.append(blind(6), BYTES_MAX) == [6]
        assert (await log.fetch(5, BYTES_MAX)).previous == 5

    play(backend, tmp_path, write, read, go_on)


@pytest.mark.deep
@every_backend
def test_an_append_conflicts_unless_its_writer_has_read_the_last_entry_of_its_stripe(
    backend: str, tmp_path: Path
) -> None:
    def of(stripe: int, read_at: int) -> AppendRequest:
        return AppendRequest(1, stripe, read_at, b"x")

    async def first(log: OrderedLog) -> None:
        assert await log.append([of(7, 0), of(7, 0), of(8, 0), of(9, 1)], BYTES_MAX) == [1, CONFLICT, 2, CONFLICT]

    async def second(log: OrderedLog) -> None:
        assert await log.append([of(8, 1), of(7, 1)], BYTES_MAX) == [CONFLICT, 3]
        await log.release(3)
        await log.trim(3)

    async def third(log: OrderedLog) -> None:
        assert await log.append([of(7, 2), of(7, 3)], BYTES_MAX) == [CONFLICT, 4]

    play(backend, tmp_path, first, second, third)


@every_backend
def test_a_full_log_has_space_again_once_it_is_trimmed(backend: str, tmp_path: Path) -> None:
    async def scenario(log: OrderedLog) -> None:
        assert [await log.append(blind(token), 10) for token in (1, 2, 3)] == [[1], [2], [FULL]]
        await log.release(1)
        await log.trim(1)
        assert await log.append(blind(3), 10) == [3]

    play(backend, tmp_path, scenario)


@every_backend
def test_a_lease_has_one_holder_and_a_subscriber_wakes_for_an_entry(backend: str, tmp_path: Path) -> None:
    async def scenario(log: OrderedLog) -> None:
        assert [await log.elect(name, 60) for name in "aba"] == [1, 0, 1]
        waiting = asyncio.create_task(log.wait(0, 600))
        await log.wait(0, 0.05)
        assert not waiting.done()
        await log.append(blind(1), BYTES_MAX)
        await asyncio.wait_for(waiting, 10)

    play(backend, tmp_path, scenario)


@every_backend
def test_only_an_empty_log_can_be_seeded(backend: str, tmp_path: Path) -> None:
    async def seed(log: OrderedLog) -> None:
        assert [await log.seed(seq, 5, 9) for seq in (2 * 10**15, 1)] == [True, False]

    async def use(log: OrderedLog) -> None:
        assert await log.append(blind(1), BYTES_MAX) == [2 * 10**15 + 1]
        assert (await log.fetch(2 * 10**15, BYTES_MAX)).previous == 5
        assert await log.elect("a", 1) == 10

    play(backend, tmp_path, seed, use)


def files_of_a_log(entries: int) -> dict[str, bytes]:
    """Return the files, by name, of a `file` log that has acknowledged this many appends, four to a segment."""
    files = MemoryFiles()
    log = LogContents(files, 100)
    for token in range(entries):
        log.append(blind(token), BYTES_MAX)
    return stored_in(files)


def stored_in(files: MemoryFiles) -> dict[str, bytes]:
    return {name: files.read(name, 0, files.size_bytes(name)) for name in files.names()}


def damaged(content: bytes) -> Iterator[bytes]:
    """Yield the content with a bit flipped at each offset, with zeros from each offset on, and cut at each offset."""
    for at in range(len(content)):
        yield content[:at] + bytes([content[at] ^ 2]) + content[at + 1 :]
        yield content[:at].ljust(len(content), b"\0")
        yield content[:at]


@pytest.mark.parametrize("entries", [1, 4, 5])
def test_a_file_log_with_a_damaged_or_missing_file_has_all_its_entries_or_is_refused_unchanged(entries: int) -> None:
    intact = files_of_a_log(entries)
    for name, content in intact.items():
        others = {other: intact[other] for other in intact if other != name}
        for left in (others, *(others | {name: each} for each in damaged(content))):
            files = MemoryFiles(left)
            try:
                found = LogContents(files, 100).fetch(0, BYTES_MAX).entries
            except Corrupt:
                assert stored_in(files) == left and name != END
            else:
                assert found == [(each.token, each.payload) for each in blind(*range(entries))]


def test_a_bad_last_record_is_refused_if_the_record_of_the_end_is_bad_too() -> None:
    with pytest.raises(Corrupt):
        LogContents(MemoryFiles({name: content[:-1] for name, content in files_of_a_log(2).items()}), 100)


def test_a_file_log_drops_a_torn_record_that_it_has_not_acknowledged() -> None:
    torn = files_of_a_log(2) | {SEGMENT: files_of_a_log(3)[SEGMENT][:-1]}
    assert LogContents(MemoryFiles(torn), 100).marks.last == 2


@pytest.mark.parametrize(("torn_bytes", "last"), [(0, 3), (1, 2)])
def test_a_file_log_of_an_earlier_release_opens_and_is_protected_from_then_on(torn_bytes: int, last: int) -> None:
    segment = files_of_a_log(3)[SEGMENT]
    files = MemoryFiles({SEGMENT: segment[: len(segment) - torn_bytes]})
    with patch("impl.components.logtier.hot.wal.log") as logger:
        assert LogContents(files, 100).marks.last == last
    assert logger.warning.call_count == torn_bytes
    files.truncate(SEGMENT, files.size_bytes(SEGMENT) - 1)
    with pytest.raises(Corrupt):
        LogContents(files, 100)


@pytest.mark.parametrize(
    ("offset", "damage"),
    [(20, b"?"), (8, b"\1"), (11, b"\x7f"), (8, bytes(20))],
    ids=["body", "short", "long", "zeros"],
)
def test_corruption_in_the_middle_of_an_earlier_releases_file_log_is_not_taken_for_its_end(
    tmp_path: Path, offset: int, damage: bytes
) -> None:
    async def read(log: OrderedLog) -> None:
        with pytest.raises(LogUnavailable, match="bad record"):
            await log.fetch(0, BYTES_MAX)

    corrupt = bytearray(files_of_a_log(2)[SEGMENT])
    corrupt[offset : offset + len(damage)] = damage
    (file := tmp_path / SEGMENT).write_bytes(corrupt)
    play("file", tmp_path, read)
    assert file.read_bytes() == corrupt


@pytest.mark.parametrize("name", [SEGMENT, END])
def test_a_file_that_is_deleted_under_the_log_is_reported(tmp_path: Path, name: str) -> None:
    async def scenario(log: OrderedLog) -> None:
        await log.append(blind(1), BYTES_MAX)
        assert await log.missing_files() == []
        (tmp_path / name).unlink()
        assert await log.missing_files() == [name]

    play("file", tmp_path, scenario)


@pytest.mark.gate
def test_a_redis_that_could_lose_entries_is_refused(tmp_path: Path) -> None:
    async def scenario(url: str) -> None:
        log = RedisLog(url, "", "test", 30)
        try:
            await log.fetch(0, BYTES_MAX)
        finally:
            await log.close()

    with redis_server(tmp_path) as server, pytest.raises(LogUnavailable, match="appendonly no"):
        asyncio.run(scenario(server.url))
