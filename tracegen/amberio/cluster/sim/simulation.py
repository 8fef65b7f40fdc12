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
    """A deterministic simulation, with its seed and its event loop in virtual time. `simulation` creates one.

    Attributes:
        at_exit: Registers a function to call at teardown, after the loop has stopped, such as one that closes disks.
    """

    seed: int
    loop: SimLoop
    at_exit: Callable[[Callable[[], None]], object]

    def rng(self, purpose: str) -> random.Random:
        """Return a new random generator whose sequence depends only on the simulation's seed and on `purpose`."""
        return random.Random(f"{self.seed}/{purpose}")

    def run(self, main: Coroutine[Any, Any, Result]) -> Result:
        """Run the event loop until `main` completes, and return its result.

        Raises:
            HarnessError: The simulation is deadlocked, or has exceeded its limit of time or steps.
        """
        try:
            return self.loop.run_until_complete(main)
        except Stuck as error:
            raise HarnessError("\n".join([f"seed {self.seed}: {error}", *self.loop.errors])) from error

    def errors_of(self, main: Coroutine[Any, Any, None]) -> list[str]:
        """Run the event loop until `main` ends, and return all errors as messages instead of raising them.

        The messages cover an exception of `main`, a stuck simulation, and the uncaught exceptions of other tasks. Use
        this method for code that calls into the server, where any such error is a finding.
        """
        try:
            self.loop.run_until_complete(main)
        except (HarnessError, Stuck) as error:
            return [str(error), *self.loop.errors]
        except Exception:
            return [traceback.format_exc(), *self.loop.errors]
        return list(self.loop.errors)


@contextmanager
def simulation(seed: int, end_s: float = float("inf"), steps_max: int = STEPS_MAX) -> Iterator[Simulation]:
    """Yield a new `Simulation`, and tear it down when the context ends.

    Collect the results within the context, because the teardown runs code that may change them.

    Args:
        end_s: The limit on virtual time, beyond which the simulation counts as stuck.
        steps_max: The corresponding limit on the event loop's steps.
    """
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
