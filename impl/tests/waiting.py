"""Waiting in asynchronous tests, so that the speed of the machine does not decide their outcome."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Final, TypeVar

from impl.base.environment import RealClock

WAIT_S: Final = 10.0
"""The timeout for anything that is expected to happen. It is below the HTTP server's own, which could hide a bug."""
POLL_S: Final = 0.002
IDLE_STEP_S: Final = 0.01
TURN_S: Final = 0.00001
"""The time that each iteration adds to an `IdleTimeLoop`, so that timeouts expire even if it is never idle."""
BUSY_RATE: Final = 0.005
"""The fraction of real time that counts while a child process is busy, so that timeouts still expire."""

Result = TypeVar("Result")


async def until(condition: Callable[[], object]) -> None:
    """Wait until the condition is true. Raises TimeoutError after WAIT_S."""
    async with asyncio.timeout(WAIT_S):
        while not condition():  # noqa: ASYNC110 - a condition has no event
            await asyncio.sleep(POLL_S)


class IdleTimeLoop(asyncio.SelectorEventLoop):
    """An event loop with real sockets, whose time advances only while there is nothing to do.

    Computing and waiting for a CPU take almost no time, so no timer fires ahead of work that is ready. On Linux, that
    includes the work of child processes started since. Waiting for another thread does take time: use `until` for that.
    """

    def __init__(self) -> None:
        self._idle = _IdleTimeSelector()
        super().__init__(self._idle)

    def time(self) -> float:
        return self._idle.now_s


def run_in_idle_time(main: Coroutine[Any, Any, Result]) -> Result:
    """Run a coroutine like `asyncio.run`, on a loop whose time advances only while it is idle (`IdleTimeLoop`)."""
    with asyncio.Runner(loop_factory=IdleTimeLoop) as runner:
        return runner.run(main)


class LoopClock(RealClock):
    """A clock whose monotonic time is that of the running IdleTimeLoop, and real on other loops."""

    def monotonic_s(self) -> float:
        loop = asyncio.get_running_loop()  # the time of uvloop has only milliseconds
        return loop.time() if isinstance(loop, IdleTimeLoop) else super().monotonic_s()


class _IdleTimeSelector(selectors.DefaultSelector):
    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1000.0  # not 0, which often stands for "long ago"
        self._earlier_children = _children()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.now_s += TURN_S
        wait_s = IDLE_STEP_S if timeout is None else min(timeout, IDLE_STEP_S)
        ready = super().select(wait_s)
        if ready or not wait_s:
            return ready
        if any(map(_is_busy, _children() - self._earlier_children)):
            self.now_s += wait_s * BUSY_RATE
            return ready
        ready = super().select(0)  # a child may just have answered, and gone to sleep
        if not ready:
            self.now_s += wait_s
        return ready


def _children() -> set[str]:
    """Return the ids of this thread's child processes, or an empty set if the kernel does not list them."""
    try:
        return set(Path("/proc/thread-self/children").read_text().split())
    except OSError:
        return set()


def _is_busy(pid: str) -> bool:
    """Return whether any thread of a process is running, or waiting for a CPU or a disk."""
    try:
        threads = Path(f"/proc/{pid}/task").iterdir()
        return any((thread / "stat").read_text().rpartition(") ")[2].startswith(("R", "D")) for thread in threads)
    except OSError:
        return True  # a thread has just ended
