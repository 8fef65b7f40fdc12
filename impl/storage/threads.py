"""The thread in which an event loop runs its calls to one disk.

A small write waits for two hand-offs, to the writer thread and back. With `ThreadPoolExecutor`, their locks and the
second future take a tenth of its CPU time. Calls still go through `run_in_executor`, which the simulator replaces.
"""

import asyncio
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")


class _Call(NamedTuple):
    function: Callable[[], object]
    future: asyncio.Future[Any]


class DiskThread(Executor):
    """An executor for `run_in_executor` only. It runs calls in order, except those that were cancelled in its queue.

    The thread starts with the first call, and ends at `shutdown`, or once nothing refers to this object.
    """

    def __init__(self, name: str) -> None:
        self._calls = SimpleQueue[_Call | None]()
        self._thread = threading.Thread(target=_serve, args=(self._calls,), name=name, daemon=True)
        self._stop = weakref.finalize(self, self._calls.put, None)

    def submit(self, function: Callable[..., T], /, *arguments: object) -> asyncio.Future[T]:  # type: ignore[override]
        """Queue a call. Its future is the running loop's own, which `run_in_executor` returns as it is."""
        if not self._stop.alive:
            raise RuntimeError(f"the thread {self._thread.name} was shut down")
        if self._thread.ident is None:
            self._thread.start()
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls.put(_Call(partial(function, *arguments), future))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """End the thread after the calls that are queued."""
        assert not cancel_futures, "a queued commit has callers that wait for it"
        self._stop()
        if wait and self._thread.ident is not None:
            self._thread.join()


def _serve(calls: SimpleQueue[_Call | None]) -> None:
    while (call := calls.get()) is not None:
        if not call.future.cancelled():
            _hand_over(call.future, *_outcome(call.function))
        del call  # it may refer to the executor, which could then never be collected


def _outcome(function: Callable[[], object]) -> tuple[object, BaseException | None]:
    """A traceback has this frame. If that had the future, the cycle would keep the failed call's cursors open."""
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
