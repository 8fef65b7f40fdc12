"""A call that overlaps or follows the closing of the log tier ends with an error that a client may see."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from impl.base.environment import RealClock
from impl.base.errors import NotReady, OutcomeUnknown
from impl.components.logtier.appender import Appender
from impl.components.logtier.applier import HotTier, LogMeter
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.hot.pager import PageLayout
from impl.components.logtier.log.file import FileLog
from impl.components.logtier.log.interface import BLIND, AppendRequest
from impl.tracing.tracer import SharedTrace

PROPOSAL = AppendRequest(1, 0, BLIND, b"payload")


async def run_ready_tasks() -> None:
    for _ in range(10):
        await asyncio.sleep(0)


@pytest.mark.parametrize("is_sent", [False, True], ids=["before the first request", "during a request"])
def test_closing_fails_every_append_that_waits_for_the_log(is_sent: bool) -> None:
    async def never(*_: Any) -> None:
        await asyncio.Event().wait()

    async def errors() -> list[type]:
        appender = Appender(AsyncMock(append=never), 100)
        first = asyncio.create_task(appender.append(PROPOSAL))
        if is_sent:
            await run_ready_tasks()
        second = asyncio.create_task(appender.append(PROPOSAL))
        await asyncio.sleep(0)
        appender.close()
        await run_ready_tasks()
        return [type(each.exception()) for each in (first, second) if each.done()]

    assert asyncio.run(errors()) == [OutcomeUnknown if is_sent else LogUnavailable, LogUnavailable]


def test_the_hot_tier_and_the_file_log_refuse_calls_once_they_begin_to_close(tmp_path: Path) -> None:
    async def scenario() -> None:
        hot = HotTier(RealFiles(tmp_path), PageLayout(), RealClock(), LogMeter(), SharedTrace())
        log = FileLog(RealFiles(tmp_path), RealClock())
        closing = asyncio.gather(hot.close(), log.close())
        for step in (asyncio.sleep(0), closing):
            await step
            with pytest.raises(NotReady):
                await hot.run(lambda engine: None)
            with pytest.raises(LogUnavailable):
                await log.append([PROPOSAL], 100)

    asyncio.run(scenario())
    assert not list(tmp_path.iterdir())
