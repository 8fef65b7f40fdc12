"""Makes all readers of a key share one lookup at the origin, in every mode.

Lookups of a key meet at the node that caches its first block, so that the bytes which come with the response are
fetched once. There, a reader that finds a lookup in progress waits for it, and then reads the cluster's state again.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from impl.base.concurrency import Waiters
from impl.base.errors import Overloaded
from impl.base.request_scope import unless_client_leaves
from impl.base.shares import Holder, Shares
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.transport import CacheCalls
from impl.protocol.cache import partition_of

DETACHED_MAX: Final = 2048
"""The maximum number of lookups that go on if their readers leave, shared fairly among origins."""

T = TypeVar("T")


class Running(NamedTuple):
    """A lookup in progress. After `expires_s`, on the event loop's clock, its result would be too old for others."""

    result: asyncio.Future[Any]
    expires_s: float = math.inf


class Lookups:
    """A node's lookups in progress. Lookups with equal names have the same result."""

    def __init__(self, calls: CacheCalls) -> None:
        self._calls = calls
        self._running: dict[Hashable, Running] = {}
        self._waiters = Waiters()
        self._shares = Shares()

    def nodes_for(self, key: Key) -> Sequence[str]:
        """Return the nodes that should look a key up, in the order of preference."""
        return self._calls.by_preference(partition_of(key.origin_id, key.key))

    def running(self, name: Hashable) -> Running | None:
        """Return the latest lookup of this name that is in progress, or None."""
        return self._running.get(name)

    async def outwait(self, name: Hashable, lookup: Running) -> None:
        """Wait until a lookup has ended, with or without an error, or until its result has expired."""
        if (left_s := lookup.expires_s - asyncio.get_running_loop().time()) > 0:
            with self._waiters.waiting_for(name):
                await asyncio.wait((lookup.result,), timeout=None if math.isinf(left_s) else left_s)

    @contextmanager
    def leading(self, name: Hashable) -> Iterator[None]:
        """Make the block a lookup for which later readers wait, unless they already have another to wait for."""
        lookup = self._running.setdefault(name, Running(asyncio.get_running_loop().create_future()))
        try:
            yield
        finally:
            if not lookup.result.done():
                lookup.result.set_result(None)
            self._forget(name, lookup.result)

    async def while_wanted(self, name: Hashable, asking: Awaitable[T]) -> T:
        """Await a step within `leading`, unless its client leaves while no other reader waits for it."""
        return await unless_client_leaves(asking, is_shared=lambda: name in self._waiters)

    def detach(self, name: Hashable, about: Key, ttl_s: float, ask: Callable[[], Coroutine[Any, Any, T]]) -> Running:
        """Begin a lookup that goes on if its readers leave. Raises Overloaded if its origin has too many."""
        if not self._shares.may_take(holder := Holder(origin=about.origin_id), DETACHED_MAX):
            raise Overloaded("too many lookups wait for this bucket's origin; slow down")
        self._shares.add(holder, 1)
        lookup = self._running[name] = Running(self._calls.spawn(ask()), asyncio.get_running_loop().time() + ttl_s)
        lookup.result.add_done_callback(partial(self._ended, name, holder))
        return lookup

    def _ended(self, name: Hashable, holder: Holder, result: asyncio.Future[Any]) -> None:
        self._shares.add(holder, -1)
        self._forget(name, result)

    def _forget(self, name: Hashable, result: asyncio.Future[Any]) -> None:
        if name in self._running and self._running[name].result is result:
            del self._running[name]
