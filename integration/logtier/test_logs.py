"""What every backend of `impl/components/logtier/log/interface.py` must do."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from impl.base.environment import RealClock
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.log.etcd import EtcdLog
from impl.components.logtier.log.file import FileLog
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

BYTES_MAX = 10**6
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


@pytest.mark.parametrize(
    ("offset", "damage"),
    [(20, b"?"), (8, b"\1"), (11, b"\x7f"), (8, bytes(20))],
    ids=["body", "short", "long", "zeros"],
)
def test_corruption_in_the_middle_of_a_file_log_is_not_taken_for_its_end(
    tmp_path: Path, offset: int, damage: bytes
) -> None:
    async def write(log: OrderedLog) -> None:
        await log.append(blind(1), BYTES_MAX)
        await log.append(blind(2), BYTES_MAX)

    async def read(log: OrderedLog) -> None:
        with pytest.raises(LogUnavailable, match="bad record"):
            await log.fetch(0, BYTES_MAX)

    play("file", tmp_path, write)
    (file,) = tmp_path.iterdir()
    corrupt = bytearray(file.read_bytes())
    corrupt[offset : offset + len(damage)] = damage
    file.write_bytes(corrupt)
    play("file", tmp_path, read)
    assert file.read_bytes() == corrupt


def test_a_file_that_is_deleted_under_the_log_is_reported(tmp_path: Path) -> None:
    async def scenario(log: OrderedLog) -> None:
        await log.append(blind(1), BYTES_MAX)
        assert await log.missing_files() == []
        (file,) = await asyncio.to_thread(lambda: list(tmp_path.iterdir()))
        file.unlink()
        assert await log.missing_files() == [file.name]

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
