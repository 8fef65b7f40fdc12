"""Runs work that may block, hang, fail or be interrupted, such as a plug-in's code, without harm to the harness."""

import asyncio
import sysconfig
import threading
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from concurrent.futures import Future
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final, TypeVar

from checker.support.signals import stop_signals
from tracegen.core.errors import HarnessError, NotRecovered

T = TypeVar("T")
CALL_S: Final = 300.0
_HARNESS: Final = (str(Path(__file__).parents[1] / part) for part in ("core", "clients", "runner", "systems"))
_NOT_PLUGINS: Final = (sysconfig.get_path("stdlib"), *_HARNESS, "<")


async def call(function: Callable[..., T], *arguments: object, timeout_s: float | None = CALL_S) -> T:
    """Run a blocking function with these arguments in a new thread, and return its result.

    On a timeout or a cancellation the thread is abandoned, and may continue to run. If `timeout_s` is None, there is no
    time limit.

    Raises:
        HarnessError: The function raised any exception, or did not return in time. Only `NotRecovered` keeps its type.
    """
    name = getattr(function, "__name__", "the plug-in")
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def work() -> None:
        try:
            result.set_result(function(*arguments))
        except NotRecovered as error:
            result.set_exception(error)
        except HarnessError as error:
            result.set_exception(HarnessError(str(error)))
        except BaseException as error:
            result.set_exception(HarnessError(f"{name} raised {describe(error)}"))

    threading.Thread(target=work, daemon=True).start()
    try:
        async with asyncio.timeout(timeout_s):  # in Python 3.11, wait_for can swallow a cancellation
            return await asyncio.wrap_future(result)
    except TimeoutError:
        raise HarnessError(f"{name} has not returned after {timeout_s} s; give its requests a time-out") from None


def describe(error: BaseException) -> str:
    """Return an exception's type and message, with the line of the plug-in that it came from, if any.

    For example: "ConnectionError: refused (system.py:42)".
    """
    frames = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    plugin = next((file for file, _ in frames if not file.startswith(_NOT_PLUGINS)), None)
    places = [f" ({Path(file).name}:{line})" for file, line in frames if file == plugin]
    return f"{type(error).__name__}: {error}{places[-1] if places else ''}"


def run_interruptibly(work: Awaitable[T]) -> T:
    """Run an awaitable in a new event loop and return its result, cancelling it on a signal such as Ctrl-C.

    Each further signal cancels the work again, which can cut its cleanup short.

    Raises:
        HarnessError: The work was interrupted. The message includes any notes on the `CancelledError`.
    """

    async def main() -> T:
        task = asyncio.ensure_future(work)
        for number in stop_signals():
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        try:
            return await task
        except asyncio.CancelledError as error:
            notes = getattr(error, "__notes__", ())
            raise HarnessError("\n".join(["interrupted, so there is no verdict", *notes])) from None

    return asyncio.run(main())


async def together(work: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run coroutines concurrently, and return their results in order. If one fails, cancel the others.

    Raises:
        HarnessError: The first failure, if all failures are of this type.
        ExceptionGroup: Some coroutine raised another exception.
    """
    async with task_group() as group:
        tasks = [group.create_task(each) for each in work]
    return [task.result() for task in tasks]


@asynccontextmanager
async def task_group() -> AsyncIterator[asyncio.TaskGroup]:
    """Provide an `asyncio.TaskGroup` that raises its failures as `together` does."""
    try:
        async with asyncio.TaskGroup() as group:
            yield group
    except ExceptionGroup as errors:  # not except*, whose raise is wrapped in a group before Python 3.11.4
        if not all(isinstance(error, HarnessError) for error in errors.exceptions):
            raise
        raise errors.exceptions[0] from None
