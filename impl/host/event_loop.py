"""Sets up the event loop and Python's interpreter for a server process."""

import asyncio
import gc
import sys
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

YOUNG_OBJECTS_MAX: Final = 10_000
"""The threshold of the youngest generation of Python's garbage collector.

With the default of 700, each page of a listing would trigger several collections, although it creates no cycles.
"""
SWITCH_INTERVAL_S: Final = 0.001
"""The longest time for which a thread keeps the interpreter lock while another one waits for it.

A request needs the lock several times. With the default of 5 ms, it would wait that long each time for a thread that
parses a list.
"""
LEFTOVERS_S: Final = 5.0
"""The time for which `run` waits for the tasks and threads that its coroutine has left behind."""

T = TypeVar("T")


def run(main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on a new event loop, and return its result.

    uvloop is used if it is installed, because it was measured to spend a third less time in the loop.

    Leftover tasks and threads that have not ended after LEFTOVERS_S are abandoned with the loop, and the process should
    then exit. `asyncio.run` would wait for ever, for example for a thread that a hanging mount has blocked.
    """
    try:
        import uvloop
    except ImportError:
        runner = asyncio.Runner()
    else:
        runner = asyncio.Runner(loop_factory=uvloop.new_event_loop)
    try:
        return runner.run(main)
    finally:
        if runner.run(_end_leftovers()):
            runner.close()


def tune_interpreter() -> None:
    """Exempt all existing objects from garbage collection, make collections rarer, and switch threads sooner.

    Call this once startup is complete, because the objects created so far live as long as the process.
    """
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    sys.setswitchinterval(SWITCH_INTERVAL_S)


async def _end_leftovers() -> bool:
    """Cancel all other tasks, end the loop's threads, and return whether they have all ended within LEFTOVERS_S."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()

    async def end() -> None:
        if tasks:
            await asyncio.wait(tasks)
        await asyncio.get_running_loop().shutdown_asyncgens()
        await asyncio.get_running_loop().shutdown_default_executor()

    done, _ = await asyncio.wait([asyncio.create_task(end())], timeout=LEFTOVERS_S)  # cancelling it would join threads
    return bool(done)
