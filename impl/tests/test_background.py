"""Background tasks survive errors, report them, and do not keep a node from closing."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base import background, metrics
from impl.base.background import BackgroundTask, JobGroup, task_metrics
from impl.base.errors import InternalError
from impl.tests.moved import assert_moved

WAIT_S = 20.0


class Work:
    """A job whose passes raise the given errors in turn, and then succeed. `calls` records passes and waits."""

    def __init__(self, *failures: BaseException) -> None:
        self._failures = list(failures)
        self.calls: list[str] = []
        self.is_content = asyncio.Event()

    async def run_pass(self) -> None:
        self.calls.append("pass")
        if self._failures:
            raise self._failures.pop(0)
        self.is_content.set()

    async def wait(self) -> None:
        self.calls.append("wait")
        await asyncio.sleep(0)


async def kept(work: Work, *, waits_first: bool) -> BackgroundTask:
    """Run a task until its passes succeed, and close it."""
    running = BackgroundTask("tidying", work.run_pass, work.wait, waits_first=waits_first)
    running.start()
    await asyncio.wait_for(work.is_content.wait(), WAIT_S)
    await running.close()
    return running


@pytest.mark.parametrize(("waits_first", "begins"), [(True, ["wait", "pass"]), (False, ["pass"])])
def test_a_task_waits_between_passes_and_optionally_before_the_first(waits_first: bool, begins: list[str]) -> None:
    async def scenario() -> list[str]:
        work = Work(InternalError("for a while"))
        await kept(work, waits_first=waits_first)
        return work.calls

    calls = asyncio.run(scenario())
    assert calls[: len(begins) + 2] == [*begins, "wait", "pass"]


def test_a_pass_that_fails_is_counted_and_the_next_one_comes() -> None:
    async def scenario() -> dict[str, float]:
        running = await kept(Work(InternalError("one"), InternalError("two")), waits_first=False)
        assert running.passes >= 1
        assert_moved(Mock(collect=lambda: task_metrics([running])), metrics.BACKGROUND_ERRORS)
        return dict(counted(running))

    assert asyncio.run(scenario())["amberio_background_errors_total"] == 2


@pytest.mark.parametrize("failure", [ZeroDivisionError("a bug"), asyncio.CancelledError(), AssertionError()])
def test_an_unexpected_error_is_reported_and_does_not_end_the_task(failure: BaseException) -> None:
    reported: list[Any] = []

    async def scenario() -> BackgroundTask:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context["exception"]))
        return await kept(Work(failure), waits_first=False)

    running = asyncio.run(scenario())
    assert reported == [failure] and running.errors == 1


def test_an_error_while_waiting_does_not_end_the_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "FAILED_WAIT_S", 0.0)

    async def scenario() -> None:
        work, failures = Work(InternalError("for a while")), [ZeroDivisionError("a bug")]

        async def wait() -> None:
            await asyncio.sleep(0)
            if failures:
                raise failures.pop()

        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        running = BackgroundTask("tidying", work.run_pass, wait, waits_first=False)
        running.start()
        await asyncio.wait_for(work.is_content.wait(), WAIT_S)
        await running.close()

    asyncio.run(scenario())


def test_a_pass_that_ignores_cancellation_does_not_block_the_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "CLOSE_S", 0.05)

    async def scenario() -> None:
        may_end, began = asyncio.Event(), asyncio.Event()

        async def run_pass() -> None:
            began.set()
            while not may_end.is_set():
                try:
                    await may_end.wait()
                except asyncio.CancelledError:
                    continue

        running = BackgroundTask("stubborn", run_pass, lambda: asyncio.sleep(WAIT_S), waits_first=False)
        running.start()
        await began.wait()
        try:
            await asyncio.wait_for(running.close(), WAIT_S)
        finally:
            may_end.set()

    asyncio.run(scenario())


def test_a_task_that_nobody_has_closed_ends_when_its_loop_cancels_it() -> None:
    async def scenario() -> None:
        running = BackgroundTask("forgotten", AsyncMock(), lambda: asyncio.sleep(WAIT_S), waits_first=True)
        running.start()
        await asyncio.sleep(0)
        (task,) = asyncio.all_tasks() - {asyncio.current_task()}
        task.cancel()
        await asyncio.sleep(0)
        has_ended = task.done()
        await running.close()
        assert has_ended

    asyncio.run(scenario())


@pytest.mark.parametrize("instead", [None, InternalError("the clean-up has failed")])
def test_a_closed_task_ends_even_if_its_pass_loses_the_cancellation(instead: Exception | None) -> None:
    async def scenario() -> int:
        async def run_pass() -> None:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(WAIT_S)
            if instead is not None:
                raise instead

        wait = AsyncMock(side_effect=asyncio.CancelledError)
        running = BackgroundTask("tidying", run_pass, wait, waits_first=False)
        running.start()
        await asyncio.sleep(0)
        await running.close()
        return wait.await_count

    assert asyncio.run(scenario()) == 0


def counted(*tasks: BackgroundTask) -> Iterator[tuple[str, float]]:
    for family in task_metrics(tasks):
        for sample in family.samples:
            assert sample.labels == {"task": "tidying"}
            yield sample.name, sample.value


def test_jobs_start_in_order_and_all_close_in_reverse_even_if_one_fails() -> None:
    jobs = Mock()
    for job in (jobs.first, jobs.disabled, jobs.last):
        job.close = AsyncMock()
    jobs.last.close.side_effect = InternalError("cannot close")
    group = JobGroup(jobs.first, JobGroup(jobs.disabled, is_enabled=False), None, jobs.last)
    group.start()
    with pytest.raises(InternalError):
        asyncio.run(group.close())
    calls = [name for name, _, _ in jobs.mock_calls]
    assert calls == ["first.start", "last.start", "last.close", "disabled.close", "first.close"]
