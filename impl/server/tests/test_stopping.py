"""The steps in which a node stops, the signal that starts each, and the limits on their time."""

import asyncio
import signal
import threading
from contextlib import suppress

import pytest
from structlog.testing import CapturingLogger

from impl.host import event_loop
from impl.server.process import StopSignals, finishes

WAIT_S = 5.0


@pytest.mark.parametrize(
    ("signals", "begun"),
    [
        ([signal.SIGTERM], ["leave"]),
        ([signal.SIGTERM, signal.SIGTERM], ["leave", "close"]),
        ([signal.SIGTERM] * 4, ["leave", "close", "cut"]),
        ([signal.SIGINT], ["leave", "close"]),
        ([signal.SIGTERM, signal.SIGINT], ["leave", "close"]),
        ([signal.SIGINT, signal.SIGINT], ["leave", "close", "cut"]),
    ],
)
def test_each_signal_begins_the_next_step_and_ctrl_c_skips_the_lame_duck(
    signals: list[signal.Signals], begun: list[str]
) -> None:
    stop = StopSignals()
    for number in signals:
        stop.receive(number)
    assert [step for step in ("leave", "close", "cut") if getattr(stop, step).is_set()] == begun


def test_a_shutdown_that_hangs_is_abandoned_and_the_log_says_where(monkeypatch: pytest.MonkeyPatch) -> None:
    async def close_a_job() -> None:
        await asyncio.sleep(WAIT_S)

    async def shut_down() -> None:
        await close_a_job()

    log = CapturingLogger()
    monkeypatch.setattr("structlog.get_logger", lambda *_: log)
    assert not event_loop.run(finishes(shut_down(), 0.01))
    assert event_loop.run(finishes(asyncio.sleep(0), WAIT_S))
    (line,) = (each.kwargs for each in log.calls)
    assert any("shut_down" in task and "close_a_job" in task for task in line["tasks"])


@pytest.mark.parametrize("stuck", ["thread", "task"])
def test_work_that_never_ends_does_not_keep_the_process(monkeypatch: pytest.MonkeyPatch, stuck: str) -> None:
    monkeypatch.setattr(event_loop, "LEFTOVERS_S", 0.01)
    released, has_ended, loops = threading.Event(), threading.Event(), []

    async def ignore_cancellation() -> None:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(WAIT_S)
        await asyncio.to_thread(block)

    def block() -> None:
        released.wait(WAIT_S)
        has_ended.set()

    async def main() -> int:
        loops.append(asyncio.get_running_loop())
        leftover = asyncio.create_task(asyncio.to_thread(block) if stuck == "thread" else ignore_cancellation())
        await asyncio.sleep(0.01)
        assert not leftover.done()
        return 7

    assert event_loop.run(main()) == 7 and not has_ended.is_set()
    released.set()
    loops[0].run_until_complete(asyncio.wait(asyncio.all_tasks(loops[0])))
    loops[0].close()
    asyncio.set_event_loop(None)
