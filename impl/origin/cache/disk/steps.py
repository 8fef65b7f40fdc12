"""Hands the cache's work to its thread in *steps*, so that concurrent small jobs share a hand-off and a commit.

A step collects jobs until the thread begins it, so no job waits for more to arrive. The step runs its *changes* first,
with one call for each kind, and then its *queries*. A query may therefore see a change that was queued after it, but
never misses one that was queued before it. The kinds run in the order of their last changes, so they must commute.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, TypeVar

from impl.base.threads import Threads

STEP_BYTES_MAX: Final = 1024 * 1024
"""The size up to which jobs share a step. It bounds the time for which a query waits for later jobs."""
JOB_BYTES_MIN: Final = 4096
"""The size that any job is assumed to have, which bounds the number of jobs in a step."""

T = TypeVar("T")
Item = TypeVar("Item")
Kind = Callable[[Sequence[Item]], Sequence[T]]
"""A function that executes some jobs of one kind in order, and returns the result of each."""


@dataclass
class _Step:
    jobs: dict[Kind[Any, Any], tuple[list[Any], list[asyncio.Future[Any]]]] = field(default_factory=dict)
    """The items of each kind, and the futures of their results."""
    free_bytes: int = STEP_BYTES_MAX


class Steps:
    """The queue of the cache's thread. A job runs even if its future is cancelled.

    If a job raises an exception, all jobs of its step get that exception.
    """

    def __init__(self) -> None:
        self._thread = Threads("cache")
        self._lock = threading.Lock()
        self._last = _Step(free_bytes=0)

    def change(self, kind: Kind[Item, T], item: Item, size_bytes: int) -> asyncio.Future[T]:
        """Queue a change, which `kind` executes together with the step's other items of that kind."""
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        size_bytes = max(size_bytes, JOB_BYTES_MIN)
        with self._lock:
            step = self._last = _Step() if (is_new := size_bytes > self._last.free_bytes) else self._last
            step.free_bytes -= size_bytes
            items, results = step.jobs[kind] = step.jobs.pop(kind, ([], []))
            items.append(item)
            results.append(result)
        if is_new:
            ended = asyncio.get_running_loop().run_in_executor(self._thread, self._run, step)
            ended.add_done_callback(partial(_resolve, step))
        return result

    def query(self, job: Callable[[], T], size_bytes: int = 0) -> asyncio.Future[T]:
        """Queue a job that may run after changes which are queued later. `size_bytes` is the amount that it reads."""
        return self.change(_call_each, job, size_bytes)

    def alone(self, job: Callable[[], T]) -> asyncio.Future[T]:
        """Queue a job that runs after all earlier jobs, and before all later ones."""
        return self.query(job, STEP_BYTES_MAX)

    def close(self) -> None:
        """End the thread after the jobs that are queued."""
        self._thread.shutdown(wait=False)

    def _run(self, step: _Step) -> dict[Kind[Any, Any], Sequence[Any]]:
        with self._lock:
            step.free_bytes = 0
        return {kind: kind(step.jobs[kind][0]) for kind in sorted(step.jobs, key=lambda kind: kind is _call_each)}


def _call_each(jobs: Sequence[Callable[[], T]]) -> list[T]:
    return [job() for job in jobs]


def _resolve(step: _Step, ended: asyncio.Future[dict[Kind[Any, Any], Sequence[Any]]]) -> None:
    jobs, step.jobs = step.jobs, {}  # The last step must not keep its bytes in memory.
    for kind, (_, futures) in jobs.items():
        for number, future in enumerate(futures):
            if future.cancelled():
                continue
            if error := ended.exception():
                future.set_exception(error)
            else:
                future.set_result(ended.result()[kind][number])
