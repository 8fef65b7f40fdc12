"""Writes the events of spec/order/Order.tla. spec/order/manifest.toml maps them to its actions.

What a register holds back is evaluated here once more, so that an event does not merely repeat the decision that it
reports. Polls that decide nothing and reports that say nothing new are left out, because an outage has many of both.
"""

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol
from weakref import WeakKeyDictionary

from impl.base.errors import AmberioError
from impl.base.model import UNPROMISED, Head, Rank, Register, bucket_of, is_version
from impl.node.context import NodeContext
from impl.origin.cache.calls.shipping import Barrier, BarrierState
from impl.protocol import origin_events as events
from impl.protocol.order import highest_stamp, order_of


class Decided(Protocol):
    """The outcome of the polls so far for one waiting change. `Ticket` implements it."""

    stamp: int
    is_passed: bool


class _Held(NamedTuple):
    """The lowest stamps with which a register holds back the changes that await each rank (spec: Holds)."""

    overwrite: int | None = None
    new_key: int | None = None

    def is_below(self, rank: Rank, bound: float) -> bool:
        stamp = self.new_key if rank == Rank.NEW_KEY else self.overwrite
        return stamp is not None and stamp < bound


@dataclass
class _Bucket:
    """What the events so far have said about one bucket. `name` is the key of its behaviour."""

    name: str
    queued: dict[str, _Held] = field(default_factory=dict)
    highest: int = 0
    reported: dict[Rank, float] = field(default_factory=dict)
    begun: set[Rank] = field(default_factory=set)
    received: dict[Rank, Mapping[str, BarrierState]] = field(default_factory=dict)
    replica_sets: tuple[events.Replicas, ...] | None = None


class _Ticket(NamedTuple):
    id: str
    bucket: _Bucket
    rank: Rank
    has_stamp: bool


class OrderTrace:
    """The writer of a node's trace events for Order.tla. Each method returns at once unless all paths are traced."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._tracer = context.tracer
        self._buckets = defaultdict[str, _Bucket](lambda: _Bucket(self._tracer.new_id()))
        self._tickets = WeakKeyDictionary[Decided, _Ticket]()
        if self._tracer.is_complete:
            context.store.registers.follow(lambda path, _, after: self._enqueue(path, after))

    async def report(self, call: Barrier, state: BarrierState) -> None:
        """Emit ReportOldest for the response to a poll. No task may have run since the response was determined.

        A row can vanish with its slot or its disk, without any step. So if the response contradicts earlier events,
        their registers are read again, and the event is emitted only if the contradiction remains.
        """
        if not self._tracer.is_complete or call.bucket is None or call.rank is None or call.needed is not None:
            return
        bucket, rank, bound = self._buckets[call.bucket], call.rank, state.bound
        if bucket.reported.get(rank) == bound:
            return
        missed = [path for path, held in bucket.queued.items() if held.is_below(rank, bound)]
        for path in missed:
            self._enqueue(path, await self._register(path))
        if not missed or any(bucket.queued.get(path, _Held()).is_below(rank, bound) for path in missed):
            bucket.reported[rank] = bound
            self._tracer.emit(events.ReportOldest(queue=bucket.name, rank=rank, stamp=state.stamp, oldest=state.oldest))

    def arrive(self, ticket: Decided, path: str, entry: Head) -> None:
        """Emit AwaitBarrier for the new ticket of an entry of a path's chain."""
        if not self._tracer.is_complete or (rank := (order := order_of(entry)).awaits) is None:
            return
        bucket, ticket_id = self._buckets[bucket_of(path)], self._tracer.new_id()
        self._tickets[ticket] = _Ticket(ticket_id, bucket, rank, order.is_exact)
        bucket.begun.discard(rank)
        stamp = order.stamp if order.is_exact else None
        self._tracer.emit(
            events.AwaitBarrier(
                queue=bucket.name, ticket=ticket_id, subject=path, generation=entry.generation, awaits=rank, stamp=stamp
            )
        )

    def begin_poll(self, name: str, rank: Rank) -> None:
        """Emit BeginPoll for a bucket, unless the last such event still describes the poll."""
        if self._tracer.is_complete and rank not in (bucket := self._buckets[name]).begun:
            bucket.begun.add(rank)
            self._tracer.emit(events.BeginPoll(queue=bucket.name, rank=rank))

    def decide(self, ticket: Decided, states: Mapping[str, BarrierState], has_backlog: bool) -> None:
        """Emit TakeStamp and Pass, as far as the responses to a poll have led to them for a ticket.

        `has_backlog` is false if no prefix of the bucket is in write-back mode. Then no write quorum has to be covered.
        """
        if not self._tracer.is_complete:
            return
        ticket_id, bucket, rank, has_stamp = self._tickets[ticket]
        if bucket.received.get(rank) is not states:
            self._receive(bucket, rank, states, has_backlog)
        if not has_stamp:
            self._tickets[ticket] = _Ticket(ticket_id, bucket, rank, True)
            self._tracer.emit(events.TakeStamp(queue=bucket.name, ticket=ticket_id, stamp=ticket.stamp))
        if ticket.is_passed:
            self._tracer.emit(events.Pass(queue=bucket.name, ticket=ticket_id, stamp=ticket.stamp))

    def ship(self, path: str, entry: Head, is_recorded: bool) -> None:
        """Emit ShipChange if an entry that is about to be sent must have waited.

        A version may go with its object instead. An entry that `is_recorded` as shipped is only being repaired.
        """
        if not self._tracer.is_complete or is_recorded or is_version(path):
            return
        if (rank := order_of(entry).awaits) is not None:
            name = self._buckets[bucket_of(path)].name
            self._tracer.emit(events.ShipChange(queue=name, subject=path, generation=entry.generation, awaits=rank))

    def _enqueue(self, path: str, register: Register) -> None:
        held, stamp = _held_by(register), highest_stamp(register.head)
        if not stamp and bucket_of(path) not in self._buckets:
            return
        bucket = self._buckets[bucket_of(path)]
        before = bucket.queued.pop(path, _Held())
        if held != _Held():
            bucket.queued[path] = held
        if held != before or stamp > bucket.highest:
            bucket.highest, bucket.reported = max(bucket.highest, stamp), {}
            self._tracer.emit(events.Enqueue(queue=bucket.name, subject=path, stamp=stamp, **held._asdict()))

    def _receive(self, bucket: _Bucket, rank: Rank, states: Mapping[str, BarrierState], has_backlog: bool) -> None:
        groups = set(self._context.topology.groups) if has_backlog else ()
        sides = {(tuple(sorted(side.nodes)), side.write_quorum) for each in groups for side in each.sides or (each,)}
        if (sets := tuple(events.Replicas(*side) for side in sorted(sides))) != bucket.replica_sets:
            bucket.replica_sets = sets
            self._tracer.emit(events.LearnReplicas(queue=bucket.name, sets=sets))
        bucket.received[rank] = states
        bucket.begun.discard(rank)
        for peer, state in states.items():
            self._tracer.emit(
                events.ReceiveReport(queue=bucket.name, rank=rank, peer=peer, stamp=state.stamp, oldest=state.oldest)
            )

    async def _register(self, path: str) -> Register:
        with suppress(AmberioError):
            if self._context.is_replica(self._context.topology.locate(path)[0]):
                return await self._context.store.registers.read(path)
        return UNPROMISED


def _held_by(register: Register) -> _Held:
    head, shipped = register.head, register.archived
    if head is None or not register.accepted or not highest_stamp(head) or head.generation <= shipped:
        return _Held()
    if register.quarantined is not None and register.quarantined.is_dropped:
        return _Held()
    chain = [order_of(each) for each in (*head.kept, head) if each.generation > shipped or order_of(each).is_spilled]
    return _Held(
        min((order.since for order in chain if order.rank >= Rank.OVERWRITE), default=None),
        min((order.stamp for order in chain if order.rank == Rank.NEW_KEY), default=None),
    )
