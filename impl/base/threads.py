"""A lightweight executor that runs an event loop's blocking calls in a few threads.

A small write needs two hand-offs, to the writer thread and back. With `ThreadPoolExecutor`, the locks and the second
future take a tenth of the write's CPU time. Calls still go through `run_in_executor`, which the simulator replaces.
"""

import asyncio
import os
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, NamedTuple, TypeVar

CORES: Final = max(2, min(os.cpu_count() or 1, 28))
"""The number of threads that compute at once. It exceeds one on any machine, so simulated runs do not depend on it."""
ON_LOOP_BYTES_MAX: Final = 64 * 1024
"""The maximum size that is processed on the event loop, because handing it to a thread would cost about as much."""

T = TypeVar("T")


class _Call(NamedTuple):
    function: Callable[[], object]
    future: asyncio.Future[Any]


class Threads(Executor):
    """An executor with up to `count` threads, for use only with `loop.run_in_executor`. Calls begin in order.

    Calls that are cancelled while queued are skipped. Each of the first calls starts a thread. The threads end at
    `shutdown`, or when the executor is garbage-collected.
    """

    def __init__(self, name: str, count: int = 1) -> None:
        self._name = name
        self._max_workers = count  # The simulator reads this name, which `ThreadPoolExecutor` has too.
        self._calls = SimpleQueue[_Call | None]()
        self._threads: list[threading.Thread] = []
        self._stop = weakref.finalize(self, self._calls.put, None)

    def submit(self, function: Callable[..., T], /, *arguments: object) -> asyncio.Future[T]:  # type: ignore[override]
        """Queue a call, and return a future of the running event loop, which `run_in_executor` need not wrap.

        Raises:
            RuntimeError: The executor has been shut down.
        """
        if not self._stop.alive:
            raise RuntimeError(f"the executor {self._name} was shut down")
        if len(self._threads) < self._max_workers:
            (thread := threading.Thread(target=_serve, args=(self._calls,), name=self._name, daemon=True)).start()
            self._threads.append(thread)
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls.put(_Call(partial(function, *arguments), future))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """End the threads after the calls that are queued."""
        assert not cancel_futures, "a queued commit has callers that wait for it"
        self._stop()
        for thread in self._threads if wait else ():
            thread.join()


_computing: Final = Threads("computing", CORES)


def in_thread(work: Callable[..., T], *arguments: object) -> asyncio.Future[T]:
    """Start a computation, such as hashing a block, in a thread. It must not wait for a disk or a socket."""
    return asyncio.get_running_loop().run_in_executor(_computing, work, *arguments)


async def computed(size_bytes: int, work: Callable[..., T], *arguments: object) -> T:
    """Return the result of a computation on `size_bytes`, which runs as with `in_thread` unless the size is small."""
    return work(*arguments) if size_bytes <= ON_LOOP_BYTES_MAX else await in_thread(work, *arguments)


def _serve(calls: SimpleQueue[_Call | None]) -> None:
    while (call := calls.get()) is not None:
        if not call.future.cancelled():
            _hand_over(call.future, *_outcome(call.function))
        del call  # it may refer to the executor, which could then never be collected
    calls.put(None)  # for the next thread


def _outcome(function: Callable[[], object]) -> tuple[object, BaseException | None]:
    """Call a function, and return (result, None), or (None, exception) if it raises.

    This frame appears in the traceback, so it must not refer to the future. The resulting reference cycle would keep
    the failed call's database cursors open.
    """
    try:
        return function(), None
    except BaseException as error:
        return None, error


def _hand_over(future: asyncio.Future[Any], result: object, error: BaseException | None) -> None:
    with suppress(RuntimeError):  # the loop is closed, so nobody waits
        future.get_loop().call_soon_threadsafe(_resolve, future, result, error)


def _resolve(future: asyncio.Future[Any], result: object, error: BaseException | None) -> None:
    if future.cancelled():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
