"""Holds a change back until the earlier writes that it waits for are shipped. Spec: TakeStamp and Pass of Order.tla.

A node polls the cluster once for all its changes that wait for the same rank in the same bucket. Only a poll that began
after a change did can let it pass, because an earlier write may be acknowledged with any stamp until then.
"""

import asyncio
import math
from collections import OrderedDict
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import Final

from sortedcontainers import SortedList

from impl.base.errors import AmberioError, NotShipped, OriginUnavailable, Overloaded
from impl.base.model import Head, Rank, Register, bucket_of
from impl.base.signals import Signal
from impl.node.context import NodeContext
from impl.origin.cache.calls.shipping import Barrier, BarrierState
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.order.backlog import Backlogs, exact_stamp_in
from impl.protocol.order import order_of, unshipped

POLL_FIRST_S: Final = 0.005
POLL_MOST_S: Final = 0.5
POLL_SHARE: Final = 0.25
"""The pause between two polls, as a share of the time since the last change passed. It bounds the delay they add."""
WAIT_S: Final = 5.0
"""The time after which a waiting request tests the origin, so that it does not wait through an outage."""


@dataclass(eq=False)
class Ticket:
    """One generation of a path that waits at a barrier. `stamp` is 0 until the first poll has given it one."""

    path: str
    generation: int
    stamp: int
    queue: "_Queue"
    is_passed: bool = False
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class HeldBack(Overloaded):
    """A change must not be shipped yet. `ticket` is its place at the barrier."""

    def __init__(self, ticket: Ticket) -> None:
        first = f", such as {ticket.queue.first.path!r}" if ticket.queue.first.path else ""
        super().__init__(f"{ticket.path!r} waits until earlier writes to its bucket are shipped{first}")
        self.ticket = ticket


class BehindQuarantine(NotShipped):
    """A change cannot be shipped until an operator or a client has dealt with the quarantined object `quarantined`."""

    def __init__(self, path: str, quarantined: str) -> None:
        super().__init__(
            f"{path!r} has changed in the cluster, but waits for {quarantined!r}, which cannot be shipped; "
            "`amberio origin status` says how to release it"
        )
        self.quarantined = quarantined


class _Queue:
    """The changes of one bucket that wait for the writes of one rank."""

    def __init__(self, bucket: str, rank: Rank) -> None:
        self.bucket, self.rank = bucket, rank
        self.arrivals: list[tuple[Ticket, asyncio.Future[AmberioError | None]]] = []
        self.arrived = asyncio.Event()
        self.waiting = SortedList()
        """The stamp and the path of each ticket that has not passed."""
        self.first = BarrierState(0)
        """The last response that named the oldest write."""
        self.error: AmberioError | None = None


class Barriers:
    """The changes on a node that wait for earlier writes. `released` gets a path that should be tried again."""

    def __init__(self, context: NodeContext, resolver: Resolver, backlogs: Backlogs) -> None:
        self._clock = context.clock
        self._registers = context.store.registers
        self._resolver = resolver
        self._backlogs = backlogs
        self.trace = backlogs.trace
        self._tickets_max = context.settings.advanced.grace_timers_max
        self._queues: dict[tuple[str, Rank], tuple[_Queue, asyncio.Task[None]]] = {}
        self._waiting: dict[str, Ticket] = {}
        self._passed: OrderedDict[str, Ticket] = OrderedDict()
        self._no_request = copy_context()
        self.released: Signal[[str]] = Signal()
        self.is_waiting = self._waiting.__contains__
        context.store.registers.follow(self._note)

    async def close(self) -> None:
        """Stop polling."""
        tasks = [task for _, task in self._queues.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def check(self, path: str, entry: Head) -> HeldBack | None:
        """Return None if an entry of a path's chain may be shipped now, and otherwise the error to raise.

        Raises NoQuorum if too few nodes report their queues.
        """
        order = order_of(entry)
        if order.awaits is None:
            return None
        known = self._waiting.get(path) or self._passed.get(path)
        if known is not None and (known.generation, known.queue.rank) == (entry.generation, order.awaits):
            return None if known.is_passed else HeldBack(known)
        queue, polled = self._queue(bucket_of(path), order.awaits), asyncio.get_running_loop().create_future()
        ticket = Ticket(path, entry.generation, order.stamp if order.is_exact else 0, queue)
        self.trace.arrive(ticket, path, entry)
        queue.arrivals.append((ticket, polled))
        queue.arrived.set()
        if error := await asyncio.shield(polled):
            raise error
        if not ticket.is_passed:  # The path may have changed during the poll.
            register = await self._registers.read_or_bypass(path)
            self._note(path, register, register)
        return None if ticket.is_passed else HeldBack(ticket)

    async def wait(self, held: HeldBack) -> None:
        """Wait for up to WAIT_S until a change that was held back should be tried again.

        Raises:
            BehindQuarantine: The change waits for a quarantined object.
            OriginUnavailable: Nothing has advanced, and the origin takes no writes.
            NoQuorum: Too few nodes report their queues.
        """
        ticket, queue, first = held.ticket, held.ticket.queue, held.ticket.queue.first.path
        with suppress(TimeoutError):
            async with asyncio.timeout(2 * POLL_MOST_S if queue.first.is_quarantined else WAIT_S):
                await ticket.ended.wait()
        if ticket.ended.is_set():
            return
        if queue.error is not None:
            raise queue.error
        if queue.first.is_quarantined:
            raise BehindQuarantine(ticket.path, queue.first.path)
        tier = self._resolver.latest(ticket.path)
        if tier is None or queue.first.path != first or tier.monitor.link.uploads.is_moving:
            return
        if not await tier.monitor.takes_writes():
            raise OriginUnavailable(f"{held}, and the origin takes no writes now")

    def has_no_place(self, path: str, register: Register) -> bool:
        """Return whether a queued change would have to join too many others. One that they wait for is let through."""
        chain = unshipped(register.head, register.archived) if len(self._waiting) >= self._tickets_max else ()
        if not chain or (awaits := order_of(chain[0]).awaits) is None:
            return False
        queue, _ = self._queues.get((bucket_of(path), awaits), (None, None))
        return queue is not None and len(queue.waiting) >= self._tickets_max and queue.first.path != path

    def held_back(self, bucket: str | None) -> dict[str, int]:
        """Return the number of changes that wait on this node for each quarantined path of a bucket, or of all."""
        counts: dict[str, int] = {}
        for queue, _ in self._queues.values():
            if bucket in (None, queue.bucket) and queue.waiting and queue.first.is_quarantined:
                counts[queue.first.path] = counts.get(queue.first.path, 0) + len(queue.waiting)
        return counts

    def _queue(self, bucket: str, rank: Rank) -> _Queue:
        if (bucket, rank) not in self._queues:
            queue, loop = _Queue(bucket, rank), asyncio.get_running_loop()
            self._queues[bucket, rank] = queue, loop.create_task(self._serve(queue), context=self._no_request.copy())
        return self._queues[bucket, rank][0]

    async def _serve(self, queue: _Queue) -> None:
        """Poll for a queue until it is empty."""
        moved_s = self._clock.monotonic_s()
        arrivals: list[tuple[Ticket, asyncio.Future[AmberioError | None]]] = []
        try:
            while queue.arrivals or queue.waiting:
                arrivals, queue.arrivals, first = queue.arrivals, [], queue.first.path
                queue.arrived.clear()
                try:
                    await self._poll(queue, [ticket for ticket, _ in arrivals])
                    queue.error = None
                except AmberioError as error:
                    queue.error = error
                for _, polled in arrivals:
                    polled.set_result(queue.error)
                moved_s = moved_s if first == queue.first.path else self._clock.monotonic_s()
                pause_s = min(max(POLL_SHARE * (self._clock.monotonic_s() - moved_s), POLL_FIRST_S), POLL_MOST_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s if queue.waiting else 0):
                        await queue.arrived.wait()
        finally:
            del self._queues[queue.bucket, queue.rank]
            for _, polled in (*arrivals, *queue.arrivals):
                polled.cancel()

    async def _poll(self, queue: _Queue, arrivals: list[Ticket]) -> None:
        """Ask the nodes for their oldest writes, let the tickets pass that may, and make the other arrivals wait."""
        route = await self._resolver.route(queue.bucket and f"{queue.bucket}/")
        has_backlog = any("write_back" in tier.origin.modes for tier in route.tiers)
        highest = max([queue.waiting[-1][0] if queue.waiting else 0, *(ticket.stamp for ticket in arrivals)])
        wanted = highest if all(ticket.stamp for ticket in arrivals) else math.inf
        call = Barrier(queue.bucket, queue.rank, highest)
        self.trace.begin_poll(queue.bucket, queue.rank)
        states = await self._backlogs.survey(call, lambda state: state.bound >= wanted)
        if has_backlog or not states:  # Otherwise only a change of the mode can have left writes to wait for.
            self._backlogs.require_all(states)
        bound = self._backlogs.passed_to(states)
        queue.first = next((state for state in states.values() if state.bound == bound), queue.first)
        if has_backlog and route.transfer == "attach" and queue.rank < Rank.NEW_KEY:
            bound = 0  # The objects from before the attachment are earlier new keys, and may not be queued yet.
        while queue.waiting and queue.waiting[0][0] <= bound:
            self._let_pass(ticket := self._waiting[queue.waiting[0][1]])
            self.trace.decide(ticket, states, has_backlog)
        for ticket in arrivals:
            ticket.stamp = ticket.stamp or exact_stamp_in(states)
            ticket.is_passed = ticket.stamp <= bound
            self.trace.decide(ticket, states, has_backlog)
            if not ticket.is_passed:
                self._forget(ticket.path)
                self._waiting[ticket.path] = ticket
                queue.waiting.add((ticket.stamp, ticket.path))

    def _let_pass(self, ticket: Ticket) -> None:
        self._forget(ticket.path)
        ticket.is_passed = True
        self._passed[ticket.path] = ticket
        if len(self._passed) > self._tickets_max:
            self._passed.popitem(last=False)
        self.released.emit(ticket.path)

    def _forget(self, path: str) -> None:
        self._passed.pop(path, None)
        if (ticket := self._waiting.pop(path, None)) is not None:
            ticket.queue.waiting.remove((ticket.stamp, path))
            ticket.ended.set()

    def _note(self, path: str, before: Register, after: Register) -> None:
        """Forget the ticket of a generation that is shipped, or has been replaced without being kept."""
        if (ticket := self._waiting.get(path) or self._passed.get(path)) is None:
            return
        chain = unshipped(after.head, after.archived)
        is_behind = max(before.generation, after.generation) < ticket.generation
        if not is_behind and all(entry.generation != ticket.generation for entry in chain):
            self._forget(path)
