"""A bounded cache of values that never change, so that it needs no invalidation."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Generic, TypeVar

Value = TypeVar("Value")


class Cache(Generic[Value]):
    """Keeps the most recently used values. `weigh` estimates the memory of one, in bytes."""

    def __init__(self, bytes_max: int, weigh: Callable[[Value], int]) -> None:
        self._bytes_max = bytes_max
        self._weigh = weigh
        self._values: OrderedDict[str, Value] = OrderedDict()
        self._loading: dict[str, asyncio.Task[Value]] = {}
        self.size_bytes = self.hits = self.misses = 0

    async def get(self, name: str, load: Callable[[str], Coroutine[Any, Any, Value]]) -> Value:
        """The value of a name. All who miss it at the same time share one call of `load`, and its error."""
        if name in self._values:
            self.hits += 1
            self._values.move_to_end(name)
            return self._values[name]
        self.misses += 1
        if name not in self._loading:
            self._loading[name] = asyncio.create_task(load(name))
            self._loading[name].add_done_callback(partial(self._loaded, name))
        return await asyncio.shield(self._loading[name])

    def add(self, name: str, value: Value) -> None:
        """Keep a value that is not in the cache yet."""
        self._values[name] = value
        self.size_bytes += self._weigh(value)
        while self.size_bytes > self._bytes_max:
            self.size_bytes -= self._weigh(self._values.popitem(last=False)[1])

    def _loaded(self, name: str, task: asyncio.Task[Value]) -> None:
        del self._loading[name]
        if not task.cancelled() and task.exception() is None:
            self.add(name, task.result())
