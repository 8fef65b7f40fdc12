"""A lightweight executor that runs an event loop's blocking calls to one disk in a single thread.

A small write needs two hand-offs, to the writer thread and back. With `ThreadPoolExecutor`, the locks and the second
future take a tenth of the write's CPU time. Calls still go through `run_in_executor`, which the simulator replaces.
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
    """A single-threaded executor that runs calls in order, for use only with `loop.run_in_executor`.

    Calls that are cancelled while queued are skipped. The thread starts with the first call, and ends at `shutdown` or
    when the executor is garbage-collected.
    """

    def __init__(self, name: str) -> None:
        self._calls = SimpleQueue[_Call | None]()
        self._thread = threading.Thread(target=_serve, args=(self._calls,), name=name, daemon=True)
        self._stop = weakref.finalize(self, self._calls.put, None)

    def submit(self, function: Callable[..., T], /, *arguments: object) -> asyncio.Future[T]:  # type: ignore[override]
        """Queue a call, and return a future of the running event loop, which `run_in_executor` need not wrap.

        Raises:
            RuntimeError: The executor has been shut down.
        """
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
