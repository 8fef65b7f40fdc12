"""The registers that volumes are kept in: whole bodies, read and written linearizably, with compare-and-set by tag."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final, NamedTuple, Protocol, TypeVar

AT_ONCE: Final = 8

Item = TypeVar("Item")
Result = TypeVar("Result")


class Found(NamedTuple):
    """A register's value. The tag is a positive number that its writer chose."""

    tag: int
    body: bytes


class Store(Protocol):
    """All methods raise AmberioError if the cluster stays unavailable; a write may then still take effect."""

    async def get(self, path: str, known: Found | None = None) -> Found | None:
        """The value, or None if there is none; `known` itself if the tag is still the same."""

    async def put(self, path: str, value: Found, expected: int | None = None) -> bool:
        """Write durably. Returns False instead, unless the tag is `expected`: 0 for no value, None for any."""

    async def delete(self, path: str) -> None:
        """Remove the value, if there is one."""

    def tags(self, prefix: str) -> AsyncIterator[tuple[str, int]]:
        """The paths with this prefix and their tags, in order; at least as of every write that has taken effect."""


async def each(function: Callable[[Item], Awaitable[Result]], items: Sequence[Item]) -> list[Result]:
    """Call a function with all items, a few at a time. If a call fails, none is left running."""
    if len(items) == 1:
        return [await function(items[0])]
    results = []
    for first in range(0, len(items), AT_ONCE):
        for result in await asyncio.gather(*map(function, items[first : first + AT_ONCE]), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            results.append(result)
    return results
