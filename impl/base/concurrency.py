"""Runs a function on many items, with a bound on the calls in progress."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

CONCURRENCY: Final = 8

Item = TypeVar("Item")
Result = TypeVar("Result")


async def each(function: Callable[[Item], Awaitable[Result]], items: Sequence[Item]) -> list[Result]:
    """Call a function with all items, a few at a time. If a call fails, none is left running."""
    if len(items) == 1:
        return [await function(items[0])]
    results = []
    for first in range(0, len(items), CONCURRENCY):
        for result in await asyncio.gather(*map(function, items[first : first + CONCURRENCY]), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            results.append(result)
    return results
