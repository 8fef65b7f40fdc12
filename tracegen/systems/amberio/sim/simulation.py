"""The log of simulated nodes. Thousands would write one, and their traces are more useful, so it is dropped.

But a node that catches an exception of a bug, logs it and goes on would then never be found out.
"""

import asyncio
import functools
import logging
import sys
from contextlib import suppress
from typing import Final, NoReturn

import apsw
import structlog

from impl.errors import AmberioError
from impl.storage.engine import CorruptRows

_OF_FAULTS: Final = (AmberioError, OSError, apsw.Error, CorruptRows)


@functools.cache
def quiet_logs() -> None:
    """Drop all lines. An exception that is logged, and that no fault explains, is reported to the running loop."""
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
