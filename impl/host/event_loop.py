"""Sets up the event loop and Python's interpreter for a server process."""

import asyncio
import gc
import sys
from collections.abc import Coroutine
from typing import Any, Final

YOUNG_OBJECTS_MAX: Final = 10_000
"""The threshold of the youngest generation of Python's garbage collector.

With the default of 700, each page of a listing would trigger several collections, although it creates no cycles.
"""
SWITCH_INTERVAL_S: Final = 0.001
"""The longest time for which a thread keeps the interpreter lock while another one waits for it.

A request needs the lock several times. With the default of 5 ms, it would wait that long each time for a thread that
parses a list.
"""


def run(main: Coroutine[Any, Any, int]) -> int:
    """Run a coroutine on a new event loop, and return its result.

    uvloop is used if it is installed, because it was measured to spend a third less time in the loop.
    """
    try:
        import uvloop
    except ImportError:
        return asyncio.run(main)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(main)


def tune_interpreter() -> None:
    """Exempt all existing objects from garbage collection, make collections rarer, and switch threads sooner.

    Call this once startup is complete, because the objects created so far live as long as the process.
    """
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    sys.setswitchinterval(SWITCH_INTERVAL_S)
