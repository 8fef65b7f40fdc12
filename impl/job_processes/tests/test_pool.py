"""Whatever a job does, it gets a clear error, its worker is replaced, and other accounts are served."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.errors import DocumentTooLarge, InternalError, JobLimitExceeded, MethodNotAllowed, Overloaded
from impl.base.request_scope import DocumentBudget, request_scope
from impl.base.requester import is_account
from impl.job_processes.pool import WorkerPool
from impl.job_processes.tests import jobs
from impl.tests.waiting import until

pytestmark = pytest.mark.gate

MIB = 2**20


@contextmanager
def terminating(pool: WorkerPool) -> Iterator[WorkerPool]:
    try:
        yield pool
    finally:
        pool.terminate()


@pytest.fixture
def pool() -> Iterator[WorkerPool]:
    with terminating(WorkerPool(4, 256 * MIB, timeout_s=120)) as made:
        yield made


async def run(pool: WorkerPool, job: Any, host: object = None, account: str = "alice", peer: Any = None) -> Any:
    is_account(account)
    with request_scope(DocumentBudget(32 * MIB, wait_s=1), peer):
        return await pool.run(job, host)


def test_a_worker_is_reused_passes_on_errors_of_its_host_and_has_no_secrets(
    pool: WorkerPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AMBERIO_SECRET", "secret")
    first = asyncio.run(run(pool, jobs.process_id))
    with pytest.raises(MethodNotAllowed, match="no") as raised:
        asyncio.run(run(pool, jobs.call, Mock(method=AsyncMock(side_effect=MethodNotAllowed("no", ("GET",))))))
    assert raised.value.allowed == ("GET",)
    assert "AMBERIO_SECRET" not in asyncio.run(run(pool, jobs.environment))
    assert asyncio.run(run(pool, jobs.process_id)) == first


@pytest.mark.parametrize(
    ("job", "error", "text"),
    [
        (partial(jobs.zeros, 300 * MIB), JobLimitExceeded, "worker_bytes_max"),
        (partial(jobs.zeros, 20 * MIB), DocumentTooLarge, "documents_bytes_max"),
        (jobs.crash, JobLimitExceeded, "crashed"),
        (jobs.bug, InternalError, r"^a job failed with ValueError in jobs.py:\d+$"),
    ],
)
def test_the_pool_outlives_a_job_that_fails(pool: WorkerPool, job: Any, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        asyncio.run(run(pool, job))
    assert asyncio.run(run(pool, partial(jobs.zeros, MIB))) == bytes(MIB)


def test_a_job_ends_at_its_deadline() -> None:
    with (
        terminating(WorkerPool(1, 256 * MIB, timeout_s=0.05)) as pool,
        pytest.raises(JobLimitExceeded, match="worker_s"),
    ):
        asyncio.run(asyncio.wait_for(run(pool, jobs.hang, asyncio.Queue()), 60))


@pytest.mark.deep
def test_a_job_ends_when_its_client_disconnects(pool: WorkerPool) -> None:
    async def check() -> None:
        started, peer = asyncio.Queue[int](), Mock(is_cancelled=False)
        job = asyncio.create_task(run(pool, jobs.hang, started, peer=peer))
        pid = await started.get()
        peer.is_cancelled = True
        await until(job.done)
        assert isinstance(job.exception(), Overloaded)
        await until(lambda: not Path(f"/proc/{pid}").exists())

    asyncio.run(check())


def test_two_accounts_that_occupy_all_workers_lose_one_to_a_third(
    pool: WorkerPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check() -> None:
        started = {account: asyncio.Queue[int]() for account in "ab"}
        hanging = [asyncio.create_task(run(pool, jobs.hang, started[account], account)) for account in "aaaabb"]
        for account in "aabb":
            await started[account].get()
        assert not any(each.done() for each in hanging)
        await run(pool, jobs.process_id, account="c")
        assert [type(each.exception()) for each in hanging if each.done()] == [Overloaded]

    monkeypatch.setattr("impl.job_processes.pool.PREEMPT_AFTER_S", 0)
    asyncio.run(asyncio.wait_for(check(), 60))


def test_closing_fails_running_and_waiting_jobs(pool: WorkerPool) -> None:
    async def check() -> None:
        started = asyncio.Queue[int]()
        outcomes = asyncio.gather(*(run(pool, jobs.hang, started) for _ in range(3)), return_exceptions=True)
        await started.get()
        pool.terminate()
        await until(outcomes.done)
        assert set(map(type, outcomes.result())) == {Overloaded}

    asyncio.run(check())
