"""The set-up that every simulation shares: its event loop in virtual time, randomness, logging and teardown.

The same seed gives the same run, byte for byte. A simulation blocks, and needs a thread without a running event loop.
"""

import asyncio
import functools
import logging
import random
import sys
import traceback
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final, NoReturn, TypeVar

import apsw
import structlog

from impl.base.errors import AmberioError
from impl.storage.engine import CorruptRows
from tracegen.backends.sim.loop import STEPS_MAX, SimLoop, Stuck, no_collection
from tracegen.core.errors import HarnessError

_OF_FAULTS: Final = (AmberioError, OSError, apsw.Error, CorruptRows)


Result = TypeVar("Result")


@dataclass(frozen=True)
class Simulation:
    """One run. `at_exit` registers what releases its nodes and disks once the loop has stopped."""

    seed: int
    loop: SimLoop
    at_exit: Callable[[Callable[[], None]], object]

    def rng(self, purpose: str) -> random.Random:
        """A random generator that depends only on the seed and its purpose."""
        return random.Random(f"{self.seed}/{purpose}")

    def run(self, main: Coroutine[Any, Any, Result]) -> Result:
        """Run the loop until `main` returns. Raises HarnessError if it never would."""
        try:
            return self.loop.run_until_complete(main)
        except Stuck as error:
            raise HarnessError("\n".join([f"seed {self.seed}: {error}", *self.loop.errors])) from error

    def errors_of(self, main: Coroutine[Any, Any, None]) -> list[str]:
        """Like `run`, for code that calls into the server: its exception, and any other uncaught one, is a finding."""
        try:
            self.loop.run_until_complete(main)
        except (HarnessError, Stuck) as error:
            return [str(error), *self.loop.errors]
        except Exception:
            return [traceback.format_exc(), *self.loop.errors]
        return list(self.loop.errors)


@contextmanager
def simulation(seed: int, end_s: float = float("inf"), steps_max: int = STEPS_MAX) -> Iterator[Simulation]:
    """A simulation that may take `end_s` virtual seconds. Take its results within the context: teardown runs code."""
    quiet_logs()
    loop = SimLoop(end_s, steps_max)
    with no_collection(), ExitStack() as teardown:
        teardown.callback(loop.let_go)
        yield Simulation(seed, loop, teardown.callback)


@functools.cache
def quiet_logs() -> None:
    """Drop all log lines: thousands of nodes would write them, and their traces are more useful.

    An exception that a node only logs, and that no fault explains, is reported to the running loop.
    """
    quiet = structlog.make_filtering_bound_logger(logging.CRITICAL)
    methods = {"warning": _report, "error": _report, "exception": functools.partialmethod(_report, exc_info=True)}
    reporting = type("Reporting", (quiet,), methods)
    structlog.configure(wrapper_class=reporting, cache_logger_on_first_use=True, processors=[_drop])


def _report(logger: object, event: str, exc_info: BaseException | bool = False, **fields: object) -> None:
    error = sys.exception() if exc_info is True else exc_info
    if isinstance(error, BaseException) and not isinstance(error, _OF_FAULTS):
        with suppress(RuntimeError):  # in a thread
            asyncio.get_running_loop().call_exception_handler({"message": event, "exception": error})


def _drop(*line: object) -> NoReturn:
    raise structlog.DropEvent
