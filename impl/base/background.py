"""Background work: a `BackgroundTask` repeats a pass forever, and a `Job` is anything that a server starts and closes.

A class with background work defines only a single pass. This module starts the passes, survives their errors, and stops
them. A pass may be cancelled at any of its awaits. Do not write an endless loop instead, because its first unexpected
error would end it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.environment import Clock
from impl.base.errors import AmberioError

CLOSE_S: Final = 5.0
"""The maximum time for which a closing task waits for a pass that ignores cancellation."""

FAILED_WAIT_S: Final = 1.0
"""The pause before the next pass if a task's `wait` function has raised an error."""

log = structlog.get_logger(__name__)
Wait = Callable[[], Awaitable[None]]


def every(clock: Clock, seconds: float) -> Wait:
    """Return a `wait` function for a `BackgroundTask` that sleeps for a fixed number of seconds."""
    return partial(clock.sleep, seconds)


class Job(Collector):
    """A part of a server with background tasks, metrics, or resources to release. Subclasses override what they need.

    Nothing runs before `start`. `close` is called even if the job was never started.
    """

    tasks: Sequence["BackgroundTask"] = ()

    def all_tasks(self) -> Sequence["BackgroundTask"]:
        """Return the background tasks of this job and of all nested jobs."""
        return self.tasks

    def start(self) -> None:
        """Start the job's background tasks on the running event loop."""
        for task in self.tasks:
            task.start()

    async def close(self) -> None:
        """Stop the job's background tasks, and release its resources. The job may never have been started."""
        for task in self.tasks:
            await task.close()

    def collect(self) -> Iterable[Metric]:
        """Return the job's Prometheus metrics. By default there are none."""
        return ()


class JobGroup(Job):
    """A group of jobs that start in order and close in reverse order, so that each may use those before it.

    Arguments that are None are skipped. If `is_enabled` is false, no job is started, but all are still closed.
    """

    def __init__(self, *jobs: Job | None, is_enabled: bool = True) -> None:
        self._jobs = [job for job in jobs if job is not None]
        self._is_enabled = is_enabled

    def all_tasks(self) -> Sequence["BackgroundTask"]:
        return [task for job in self._jobs for task in job.all_tasks()]

    def start(self) -> None:
        for job in self._jobs if self._is_enabled else ():
            job.start()

    async def close(self) -> None:
        """Close all jobs, even if one raises."""
        async with AsyncExitStack() as closing:
            for job in self._jobs:
                closing.push_async_callback(job.close)

    def collect(self) -> Iterator[Metric]:
        return (family for job in self._jobs for family in job.collect())


class BackgroundTask(Job):
    """A task that calls `run_pass` and `wait` alternately until it is closed.

    If a pass fails, the error is logged, and the next pass follows after the usual wait. An AmberioError may be
    transient. Any other exception is a bug, and is also reported to the event loop's exception handler.

    Args:
        name: The task's name in logs and metrics.
        waits_first: Whether to wait before the first pass.
    """

    def __init__(self, name: str, run_pass: Callable[[], Awaitable[object]], wait: Wait, *, waits_first: bool) -> None:
        self.name = name
        self.tasks = (self,)
        self._run_pass = run_pass
        self._wait = wait
        self._waits_first = waits_first
        self._task: asyncio.Task[None] | None = None
        self._is_closing = False
        self.passes = 0
        self.errors = 0
        self.is_due = False
        """Whether a pass is in progress, or the last pass failed."""

    def start(self) -> None:
        """Start the task, unless it has been started or closed."""
        if self._task is None and not self._is_closing:
            self._task = asyncio.get_running_loop().create_task(self._repeat())

    async def close(self) -> None:
        """Cancel the task, and wait up to CLOSE_S for it to end."""
        self._is_closing = True
        if self._task is None:
            return
        self._task.cancel()
        _, left = await asyncio.wait((self._task,), timeout=CLOSE_S)
        if left:
            log.warning("background task ignores cancellation", task=self.name, waited_s=CLOSE_S)

    async def _repeat(self) -> None:
        if self._waits_first:
            await self._survive(self._wait)
        while True:
            self.is_due = True
            if await self._survive(self._run_pass):
                self.is_due = False
                self.passes += 1
            if not await self._survive(self._wait):
                await asyncio.sleep(FAILED_WAIT_S)

    async def _survive(self, step: Callable[[], Awaitable[object]]) -> bool:
        """Run a pass or a wait, log any error, and return whether it succeeded.

        Only `close` or a cancellation of the task itself ends the task. The cancellation of something that a pass
        awaits is an error like any other.
        """
        assert self._task is not None
        if self._is_closing:  # the previous step has lost the cancellation
            raise asyncio.CancelledError
        earlier = self._task.cancelling()  # Before Python 3.13, a failed TaskGroup can leave this count raised.
        try:
            await step()
        except AmberioError as error:
            self.errors += 1
            log.warning("background pass failed", task=self.name, reason=str(error))
        except (Exception, asyncio.CancelledError) as error:
            if isinstance(error, asyncio.CancelledError) and (self._is_closing or self._task.cancelling() > earlier):
                raise
            self.errors += 1
            log.error("unexpected error in a background pass", task=self.name, error=repr(error))
            # Without "task": since Python 3.12, the loop would enter that task's context, which fails from inside it.
            context = {"message": f"unexpected error in the task {self.name}", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)
        else:
            return True
        return False


def task_metrics(tasks: Sequence[BackgroundTask]) -> Iterator[Metric]:
    """Yield the metrics that count the finished passes and the errors of each task."""
    yield metrics.BACKGROUND_PASSES.by({(task.name,): task.passes for task in tasks})
    yield metrics.BACKGROUND_ERRORS.by({(task.name,): task.errors for task in tasks})


class InProgress:
    """A context manager that counts concurrent operations. Its event `idle` is set while none is in progress."""

    def __init__(self) -> None:
        self.idle = asyncio.Event()
        self.idle.set()
        self._count = 0

    def __enter__(self) -> None:
        self._count += 1
        self.idle.clear()

    def __exit__(self, *_: object) -> None:
        self._count -= 1
        if not self._count:
            self.idle.set()
