"""Finds the node that owns a key's entry, and replaces one that does not answer. Spec: Route, Reassign.

The assignments are one control register, which is read from memory under a lease, and linearizable all the same.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from functools import lru_cache
from typing import Final, TypeVar

import msgspec

from impl.base.environment import Clock, Random
from impl.base.errors import NotReady, OutcomeUnknown, PeerError
from impl.base.model import CONTROL_START, Stored
from impl.base.request_scope import unless_client_leaves
from impl.node.interface import ObjectWriter
from impl.origin.pages.calls import CacheCall, CacheCalls, Invalidate, Key, Lookup
from impl.origin.shared.trace import ANY_ETAG, CacheTrace
from impl.protocol.cache import UNASSIGNED, Assignment, partition_of, reassigned
from impl.protocol.operations import Condition

PATH: Final = CONTROL_START + "cache-owners"
ATTEMPTS_MAX: Final = 8
SETTLED_S: Final = 10.0
"""The time for which assignments must be unchanged before partitions move to a new or returned node."""
_UNSETTLED: Final = "the owners of cache entries keep changing; check the links between the nodes"

T = TypeVar("T")


class Owners:
    """The router that finds the node which owns a key's cache entry, and replaces owners that do not respond.

    All methods raise NoQuorum, DiskFull or NotReady if no owner can be reached or appointed.
    """

    def __init__(
        self, registers: ObjectWriter, calls: CacheCalls, clock: Clock, random: Random, trace: CacheTrace
    ) -> None:
        self._trace = trace
        self._registers = registers
        self._calls = calls
        self._clock = clock
        self._random = random
        self._changing = asyncio.Lock()
        self._generation = 0
        self._changed_s = clock.monotonic_s()

    async def ask(self, traced_as: str, key: Key, call_in: Callable[[int], CacheCall], response_type: type[T]) -> T:
        """Send a call to the node that owns a key's cache entry, and return its response or raise its error.

        An owner that does not respond is replaced, and the call is sent to its successor.

        Args:
            traced_as: The id of the calling request in the trace.
            call_in: Builds the call for the owner's term, which is the number of its assignment.
        """
        partition, failed = partition_of(key.origin_id, key.key), set[str]()
        for _ in range(ATTEMPTS_MAX):
            (owner,) = await self._route(traced_as, [key], without=failed)
            self._rebalance_if_due(partition, owner)
            try:
                asking = self._calls.ask(owner.node, call := call_in(owner.term), response_type)
                return await (unless_client_leaves(asking) if isinstance(call, Lookup) else asking)
            except PeerError:
                failed.add(owner.node)
        raise NotReady(f"the caches of {', '.join(sorted(failed))} do not answer; try again")

    async def invalidate(self, etags: Sequence[tuple[Key, str | None]], *, is_durable: bool) -> None:
        """Make the owners of some keys discard their cache entries, and replace any owner that fails to do so.

        An entry is kept if it has the ETag given with its key. An ETag of None discards it in any case. If `is_durable`
        is true, the invalidation survives a power cut.
        """
        request, keys = self._trace.new_id(), [key for key, _ in etags]
        for key, etag in etags:
            self._trace.emit("Observe", key, request=request, etag=etag or ANY_ETAG, is_durable=is_durable)
        calls: dict[str, Invalidate] = {}
        for owner, observed in zip(await self._route(request, keys), etags, strict=True):
            calls.setdefault(owner.node, Invalidate([], is_durable, request)).etags.append(observed)
        _, failed = await self._calls.ask_each(calls, type(None))
        if failed:
            await self._route(request, keys, without=failed)  # a new term invalidates them as well
        for key in keys:
            self._trace.emit("Show", key, request=request)

    async def resign(self, traced_as: str, keys: Sequence[Key]) -> None:
        """End all of this node's terms as an owner of cache entries, which invalidates all its entries.

        Call this if the node cannot durably invalidate the entries of `keys`. It may be appointed again in new terms.
        """
        ending = {owner for owner in await self.current() if owner.node == self._calls.node_id}
        for _ in range(ATTEMPTS_MAX):
            generation, owners = await self._read()
            if ending.isdisjoint(owners):
                await self._route(traced_as, keys)
                return
            await self._reassign(generation, (), ending)
        raise NotReady(_UNSETTLED)

    async def current(self, without: Collection[str] = ()) -> Sequence[Assignment]:
        """Return the owner and term of each partition of the cache entries, after replacing the nodes in `without`.

        Owners are appointed first if there are none yet.
        """
        for _ in range(ATTEMPTS_MAX):
            generation, owners = await self._read()
            if generation and not (without and any(owner.node in without for owner in owners)):
                return owners
            await self._reassign(generation, without)
        raise NotReady(_UNSETTLED)

    async def _route(self, traced_as: str, keys: Sequence[Key], without: Collection[str] = ()) -> list[Assignment]:
        owners = await self.current(without)
        found = [owners[partition_of(key.origin_id, key.key)] for key in keys]
        for key, owner in zip(keys, found, strict=True):
            self._trace.emit("Route", key, caller=traced_as, term=owner.term, owner=owner.node)
        return found

    async def _read(self) -> tuple[int, Sequence[Assignment]]:
        head = await self._registers.head(PATH)
        if head is None or head.body is None:
            return 0, UNASSIGNED
        if head.generation > self._generation:
            self._generation, self._changed_s = head.generation, self._clock.monotonic_s()
        return head.generation, _decode(head.body)

    def _rebalance_if_due(self, partition: int, owner: Assignment) -> None:
        now_s = self._clock.monotonic_s()
        if now_s - self._changed_s > SETTLED_S and self._calls.by_preference(partition)[0] != owner.node:
            self._changed_s = now_s
            self._calls.spawn(self._reassign(self._generation, ()))

    async def _reassign(self, generation: int, without: Collection[str], ending: Collection[Assignment] = ()) -> None:
        """Spread the partitions over the nodes that are up, unless the register has changed since this generation."""
        async with self._changing:
            found, owners = await self._read()
            if found != generation:
                return
            up = (node for node in self._calls.by_preference(0) if node == self._calls.node_id or node not in without)
            lasting = [UNASSIGNED[0] if owner in ending else owner for owner in owners]
            body = msgspec.msgpack.encode(reassigned(lasting, tuple(up), generation + 1))
            try:
                await self._registers.write(
                    PATH,
                    Stored(body, (), len(body), self._random.token()),
                    condition=Condition("generation_is", generation=generation),
                    write_id=None,
                    content_type="",
                )
            except OutcomeUnknown as error:  # not the outcome of the client's request
                raise NotReady(f"no owner of cache entries can be appointed: {error}") from error


@lru_cache(maxsize=4)
def _decode(body: bytes) -> Sequence[Assignment]:
    return msgspec.msgpack.decode(body, type=tuple[Assignment, ...])
