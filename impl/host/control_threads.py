"""Threads for control work, such as reloading keys. No request can occupy them, so a revocation never waits for one."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

_THREADS: Final = ThreadPoolExecutor(4, "control")
T = TypeVar("T")


async def in_control_thread(work: Callable[[], T]) -> T:
    """Run a blocking function in a thread that client requests cannot occupy, and return its result.

    Use this only for work that the node itself or its operator has requested.
    """
    return await asyncio.get_running_loop().run_in_executor(_THREADS, work)
