"""Runs jobs in worker processes, with a memory limit, a deadline and cancellation.

A job is an async function of a module, or a `functools.partial` of one, that takes a *host*. The host is an object of
the node; the job may only await its methods, with positional arguments. Arguments and results are pickled. A job is
stopped by killing its worker, so that a method of the host, such as a write, is never interrupted.
"""

import asyncio
import os
import pickle
import signal
import socket
import subprocess
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final, Protocol, TypeVar

from prometheus_client import Metric

from impl.base import background, metrics
from impl.base.budget import CappedBudget, Loan
from impl.base.errors import AmberioError, JobLimitExceeded, Overloaded
from impl.base.request_scope import SCOPE, reserve
from impl.base.requester import CLIENT, Client
from impl.host.child_python import module_command, module_path
from impl.job_processes.frames import LENGTH, HostCall, Result, Start, encode

LONG_JOB_FACTOR: Final = 10
"""The timeout multiplier for jobs that rewrite a table."""
PREEMPT_AFTER_S: Final = 5.0
"""The running time after which a job may be killed in favour of an account that has fewer workers."""
CHECK_EVERY_S: Final = 1.0
"""The interval between checks of whether a job's client has disconnected.

A shorter job is never cancelled, because starting a new worker would cost more than finishing it.
"""
IDLE_S: Final = 300.0
"""The time after which an idle worker process is stopped."""
_ENVIRONMENT: Final = {  # pools of memory and the stacks of threads count against the limit
    "ARROW_DEFAULT_MEMORY_POOL": "system",
    **dict.fromkeys(("ARROW_IO_THREADS", "MALLOC_ARENA_MAX", "OMP_NUM_THREADS", "PYICEBERG_MAX_WORKERS"), "1"),
}

Host = TypeVar("Host")
T = TypeVar("T")


class Workers(Protocol):
    """An executor of jobs whose cost a client controls, such as queries, under limits on memory and time."""

    async def run(self, job: Callable[[Host], Awaitable[T]], host: Host, *, is_long: bool = False) -> T:
        """Run `job(host)`, and return its result, whose size counts against the current request's memory.

        An AmberioError from the job is raised again in the caller.

        Args:
            job: A module-level async function, or a `functools.partial` of one. Its arguments and result are pickled.
            host: An object that stays in the node. The job may await only this object's methods, with positional
                arguments.
            is_long: Whether to multiply the time limit by LONG_JOB_FACTOR.

        Raises:
            JobLimitExceeded: The job ran out of memory or time.
            DocumentTooLarge: The result needs more memory than a request may use.
            Overloaded: No worker became free in time, or the job's worker was killed.
        """


class WorkerPool(background.Job):
    """A pool of up to `count` worker processes, which are started on demand and run one job at a time.

    An account may use at most half of the workers, and so may all anonymous clients together. A job may use
    `memory_bytes_max` of memory and run for `timeout_s`. It waits up to half that time for a worker.
    """

    def __init__(self, count: int, memory_bytes_max: int, timeout_s: float) -> None:
        self._slots = CappedBudget(count, max(count // 2, 1), "workers")
        self._memory_bytes_max = memory_bytes_max
        self._timeout_s = timeout_s
        self._idle: dict[_Worker, asyncio.TimerHandle] = {}
        self._is_closed = False
        self._busy: dict[Loan, _Worker] = {}

    def collect(self) -> Iterator[Metric]:
        """Yield the metric of the number of running jobs."""
        yield metrics.WORKERS_BUSY.of(len(self._busy))

    async def run(self, job: Callable[[Host], Awaitable[T]], host: Host, *, is_long: bool = False) -> T:
        """Run `job(host)` in a worker process, and return its result. `Workers.run` lists the rules and errors."""
        client = Client(account=CLIENT.get().account)
        slot: Loan = Loan(self._slots, client, lambda: slot in self._busy and self._busy[slot].preempt())
        try:
            await slot.take(1, self._timeout_s / 2)
            if self._is_closed or _is_cancelled():
                raise Overloaded("the node is stopping, or the client has disconnected; try again")
            worker = self._busy[slot] = self._take_worker()
            result = await worker.run(Start(job, self._timeout_s * (LONG_JOB_FACTOR if is_long else 1)), host)
            if not result.exits:
                self._idle[self._busy.pop(slot)] = asyncio.get_running_loop().call_later(IDLE_S, self._retire, worker)
        finally:
            if slot in self._busy:
                self._busy.pop(slot).close()
            slot.give_back()
        value: T = result.unwrap()
        return value

    async def close(self) -> None:
        self.terminate()

    def terminate(self) -> None:
        """End all workers, and fail their jobs."""
        self._is_closed = True
        for worker in tuple(self._idle):
            self._retire(worker)
        for worker in self._busy.values():
            worker.kill("the node is stopping")

    def _take_worker(self) -> "_Worker":
        while self._idle:
            worker, retirement = self._idle.popitem()
            retirement.cancel()
            if worker.is_alive:
                return worker
            worker.close()
        try:
            return _Worker(self._memory_bytes_max)
        except OSError as error:
            raise Overloaded(f"no worker process can be started: {error.strerror}") from None

    def _retire(self, worker: "_Worker") -> None:
        self._idle.pop(worker).cancel()
        worker.close()


class _Worker:
    """The node's handle on one job worker process.

    The process inherits only the search paths from the node's environment. Its output is discarded, because it might
    quote user data.
    """

    def __init__(self, memory_bytes_max: int) -> None:
        self._memory_bytes_max = memory_bytes_max
        self._began_s = 0.0
        self._killed_because = ""
        self._socket, theirs = socket.socketpair()
        self._socket.setblocking(False)
        paths = module_path() | {"LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", "")}
        with theirs:
            self._process = subprocess.Popen(
                module_command("impl.job_processes.child", str(memory_bytes_max)),
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=_ENVIRONMENT | paths,
                start_new_session=True,  # Ctrl-C is for the node, which lets its requests finish
            )

    @property
    def is_alive(self) -> bool:
        return not self._killed_because and self._process.poll() is None

    async def run(self, start: Start, host: object) -> Result:
        loop = asyncio.get_running_loop()
        self._began_s, watching = loop.time(), asyncio.create_task(self._kill_once_cancelled())
        try:
            await loop.sock_sendall(self._socket, encode(start))
            while isinstance(message := await self._receive(), HostCall):
                await loop.sock_sendall(self._socket, encode(await _call(host, message)))
            return message
        except (EOFError, ConnectionError):
            exit_code = -signal.SIGKILL if self._killed_because else await asyncio.to_thread(self._process.wait)
            raise self._cause(exit_code, start) from None
        finally:
            watching.cancel()

    def preempt(self) -> bool:
        if is_due := asyncio.get_running_loop().time() - self._began_s > PREEMPT_AFTER_S:
            self.kill("another account needed its worker")
        return is_due

    def kill(self, reason: str) -> None:
        self._killed_because = reason
        self._process.kill()

    def close(self) -> None:
        self._process.kill()
        self._socket.close()
        threading.Thread(target=self._process.wait, daemon=True).start()

    def _cause(self, exit_code: int, start: Start) -> AmberioError:
        """Return the error to report for a worker that exited during a job.

        Any exit other than a kill or a timeout is attributed to the memory limit, because native libraries abort or
        crash when an allocation fails.
        """
        if -exit_code in (signal.SIGKILL, signal.SIGTERM):
            return Overloaded(f"the work was stopped, as {self._killed_because or 'its worker was killed'}; try again")
        if -exit_code == signal.SIGALRM:
            return JobLimitExceeded(f"the work took more than {start.timeout_s:g} s (limits.worker_s); ask for less")
        return JobLimitExceeded(
            f"the work needs more than {self._memory_bytes_max} bytes of memory (limits.worker_bytes_max), or its "
            f"input has crashed the worker (exit code {exit_code}); ask for less"
        )

    async def _kill_once_cancelled(self) -> None:
        while not self._killed_because:
            await asyncio.sleep(CHECK_EVERY_S)
            if _is_cancelled():
                self.kill("its client has disconnected")

    async def _receive(self) -> HostCall | Result:
        (size_bytes,) = LENGTH.unpack(await self._read(LENGTH.size))
        await reserve("result", size_bytes)
        message: HostCall | Result = pickle.loads(await self._read(size_bytes))
        return message

    async def _read(self, size_bytes: int) -> bytearray:
        missing = memoryview(frame := bytearray(size_bytes))
        while missing:
            if not (count := await asyncio.get_running_loop().sock_recv_into(self._socket, missing)):
                raise EOFError
            missing = missing[count:]
        return frame


async def _call(host: Any, call: HostCall) -> Result:
    try:
        return Result(await getattr(host, call.method)(*call.arguments))
    except AmberioError as error:
        return Result(error=error)


def _is_cancelled() -> bool:
    return (scope := SCOPE.get()) is not None and scope.is_cancelled
