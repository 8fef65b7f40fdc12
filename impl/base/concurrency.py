"""Runs a function on many items with a bound on the calls in progress, and counts the waiters of shared work."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, TypeVar

CONCURRENCY: Final = 8

Item = TypeVar("Item")
Result = TypeVar("Result")


async def each(function: Callable[[Item], Awaitable[Result]], items: Sequence[Item]) -> list[Result]:
    """Apply an async function to all items, CONCURRENCY at a time, and return the results in order.

    If a call fails, its error is raised once the rest of its batch has finished, so no call is left running.
    """
    if len(items) == 1:
        return [await function(items[0])]
    results = []
    for first in range(0, len(items), CONCURRENCY):
        for result in await asyncio.gather(*map(function, items[first : first + CONCURRENCY]), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            results.append(result)
    return results


class Waiters:
    """The counts of requests that wait for shared operations. `key in waiters` is true while any waits for `key`."""

    def __init__(self) -> None:
        self._counts = Counter[object]()

    def __contains__(self, key: object) -> bool:
        return key in self._counts

    @contextmanager
    def waiting_for(self, key: object) -> Iterator[None]:
        """Count the caller as waiting for the operation `key`, for the duration of the `with` block."""
        self._counts[key] += 1
        try:
            yield
        finally:
            self._counts[key] -= 1
            if not self._counts[key]:
                del self._counts[key]
