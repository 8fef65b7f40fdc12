"""The event loop and the garbage collector of a process that serves."""

import asyncio
import gc
from collections.abc import Coroutine
from typing import Any, Final

YOUNG_OBJECTS_MAX: Final = 10_000
"""With Python's 700, each page of a list would start several cycle collections, although it creates no cycles."""


def run(main: Coroutine[Any, Any, int]) -> int:
    """Run on uvloop if it is installed (measured: a third less time in the loop), else on asyncio's own loop."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run(main)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(main)


def tune_garbage_collector() -> None:
    """Call this once the process has started: the objects so far live as long as it does, and can be skipped."""
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS_MAX)
