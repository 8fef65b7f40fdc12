"""Turns signals into a cancellation, so that a run stops its nodes and deletes what it wrote."""

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

from checker.terminal import stop_signals
from tracegen.core.errors import HarnessError

T = TypeVar("T")


def run_interruptibly(work: Awaitable[T]) -> T:
    """Like `asyncio.run`, but each signal cancels the work. Then raises HarnessError, with the cancellation's notes."""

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
