"""Calls a plug-in's code, which may block, hang or raise anything, without harm to the harness."""

import asyncio
import sysconfig
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Final, TypeVar

from tracegen.core.errors import HarnessError
from tracegen.core.system import NoEffect

CALL_S: Final = 300.0
_NOT_PLUGINS: Final = (sysconfig.get_path("stdlib"), str(Path(__file__).parent), "<")
T = TypeVar("T")


async def call(function: Callable[..., T], *arguments: object, timeout_s: float | None = CALL_S) -> T:
    """Run a function in a thread that is abandoned if it hangs. Raises HarnessError for whatever goes wrong."""
    name = getattr(function, "__name__", "the plug-in")
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def work() -> None:
        try:
            result.set_result(function(*arguments))
        except (HarnessError, NoEffect) as error:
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
    """An exception in one line, with the place in the plug-in that it came from."""
    frames = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    plugin = next((file for file, _ in frames if not file.startswith(_NOT_PLUGINS)), None)
    places = [f" ({Path(file).name}:{line})" for file, line in frames if file == plugin]
    return f"{type(error).__name__}: {error}{places[-1] if places else ''}"
