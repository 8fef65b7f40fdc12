"""The worker processes of a simulated node.

A job may call its host from code that cannot await, so it needs a thread. That thread and the event loop never run at
the same time, which keeps a run deterministic.
"""

import asyncio
import os
import random
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any
from unittest.mock import patch

from impl.base.errors import AmberioError, InternalError
from impl.job_processes.child import blocking
from impl.job_processes.frames import HostCall, Result


class SimWorkers:
    """A stand-in for a node's worker processes that runs any number of jobs, without limits on memory or time."""

    async def run(self, job: Callable[[Any], Awaitable[Any]], host: object, *, is_long: bool = False) -> Any:
        await asyncio.to_thread(lambda: None)  # a job takes time
        worker = _Worker(job, random.Random(asyncio.get_running_loop().time()))
        message = worker.resume(Result(None))
        try:
            while isinstance(message, HostCall):
                try:
                    result = Result(await getattr(host, message.method)(*message.arguments))
                except AmberioError as error:
                    result = Result(error=error)
                message = worker.resume(result)
            return message.result()
        finally:
            while isinstance(message, HostCall):
                message = worker.resume(Result(error=InternalError("the job has ended")))


class _Worker:
    """The thread of one job. It also stands in for the job's host."""

    def __init__(self, job: Callable[[Any], Awaitable[Any]], rng: random.Random) -> None:
        self._rng = rng
        self._to_job = SimpleQueue[Result]()
        self._to_node = SimpleQueue[HostCall | Future[Any]]()
        threading.Thread(target=self._run, args=(job,), daemon=True).start()

    def resume(self, result: Result) -> HostCall | Future[Any]:
        """Pass the job the result of its last call to the host, and run it until its next call or its end.

        For determinism, the job's libraries meanwhile get seeded random bytes, and their thread pools run
        synchronously.

        Returns:
            The job's next call to the host, or a completed future with its outcome.
        """
        with (
            patch.object(os, "urandom", self._rng.randbytes),
            patch.object(ThreadPoolExecutor, "submit", staticmethod(_completed)),
        ):
            self._to_job.put(result)
            return self._to_node.get()

    def __getattr__(self, method: str) -> Callable[..., Awaitable[object]]:
        async def call(*arguments: object) -> object:
            self._to_node.put(HostCall(method, arguments))
            return self._to_job.get().unwrap()

        return call

    def _run(self, job: Callable[[Any], Awaitable[Any]]) -> None:
        self._to_job.get()
        self._to_node.put(_completed(lambda: blocking(job(self))))


def _completed(function: Callable[..., object], *arguments: object) -> Future[Any]:
    future = Future[Any]()
    try:
        future.set_result(function(*arguments))
    except BaseException as error:
        future.set_exception(error)
    return future
