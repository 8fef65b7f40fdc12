"""Finds out which writes of the whole cluster have not reached their origins. Spec: TakeStamp and Pass of Order.tla.

An acknowledged write is in the queues of a write quorum until it is shipped. So it is enough to ask nodes that overlap
every write quorum. A stamp above all that they have accepted is *exact*: no acknowledged write has a higher one. A
*barrier* is an exact stamp, and is passed once such nodes have no write queued below it.

Stamps follow the wall clocks where they can, so that the queues are in the order of time. No rule depends on that.
"""

import asyncio
import math
from collections.abc import Callable, Collection, Mapping
from contextlib import aclosing
from typing import Final

from impl.base.errors import NoQuorum, NotReady, NotShipped
from impl.base.model import NOTHING_AFTER, Rank, Register, ReplicaSet, bucket_of, object_of
from impl.node.context import NodeContext
from impl.origin.cache.calls.shipping import Barrier, BarrierState, ListBacklog, NodeBacklog
from impl.origin.cache.calls.transport import NodeCalls
from impl.origin.exclusive.shipping.order.oldest import OldestWrite
from impl.origin.exclusive.shipping.order.trace import OrderTrace
from impl.protocol.order import order_of, unshipped

BUCKETS_MAX: Final = 1000
"""The number of buckets for which a node follows the oldest writes. Beyond it, one has to read the queue again."""
LISTED_MAX: Final = 1000
POLL_FIRST_S: Final = 0.05
POLL_MOST_S: Final = 1.0

States = Mapping[str, BarrierState]


class ShipmentTotals:
    """The number and the total size of the heads that a node has shipped to origins since its start."""

    objects = 0
    size_bytes = 0


class Backlogs:
    """The component that asks all nodes about their unshipped writes, and responds to such calls for this node.

    The node's shipper counts its shipments in the attribute `totals`.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._store = context.store
        self._calls = NodeCalls(context, self.respond)
        self.close = self._calls.close
        self.totals = ShipmentTotals()
        self.trace = OrderTrace(context)
        self._heard = 0
        self._oldest: dict[str | None, dict[tuple[Rank, bool], OldestWrite]] = {}
        self._given_up: dict[str, tuple[int, str]] = {}
        """The stamp and the path of each bucket's last deletion of a quarantined object, which is never shipped."""
        self._next_stamp: asyncio.Task[int] | None = None
        self._stamping = asyncio.Lock()
        self._quorums: tuple[int, set[ReplicaSet], int] = (-1, set(), 0)
        self._store.registers.follow(self._note)

    def local_stamp(self) -> int:
        """Return the stamp for a write that asks no other node. Barriers that this node has seen do not wait for it."""
        return max(self._context.clock.now_ms(), self._store.registers.backlog.stamp + 1, self._heard)

    async def exact_stamp(self) -> int:
        """Return a stamp above those of all acknowledged writes. Concurrent callers share one round trip.

        Raises NoQuorum if the nodes that respond may not know all these writes.
        """
        if self._next_stamp is None:
            self._next_stamp = self._calls.spawn(self._ask_for_stamp())
        return await asyncio.shield(self._next_stamp)

    async def announced_stamp(self) -> int:
        """Return an exact stamp that the nodes know, so that no deletion which begins later has a lower one."""
        stamp = await self.exact_stamp()
        self.require_all(await self.survey(Barrier(None, None, stamp), lambda _: True))
        return stamp

    async def drain(
        self, bucket: str | None, needed: tuple[str, ...], rank: Rank = Rank.REMOVAL, *, stamp: int = 0
    ) -> States:
        """Wait until all writes so far have been shipped, and return the final state of each node by its id.

        Args:
            bucket: The only bucket to wait for, or None for all paths.
            needed: The path prefixes below which a quarantined object is an error. Others are not waited for.
            rank: The lowest rank of the writes to wait for.
            stamp: An earlier result of `exact_stamp`, to wait only for the writes before it.

        Raises:
            NoQuorum: Too few nodes report their queues.
            NotShipped: An object below one of the prefixes in `needed` is quarantined, or an object of the bucket has
                been deleted in quarantine since the stamp was taken.
        """
        call, wait_s = Barrier(bucket, rank, stamp or await self.exact_stamp(), needed), POLL_FIRST_S
        while True:
            self.require_all(states := await self.survey(call, lambda _: False))
            if refused := next((state.path for state in states.values() if state.is_quarantined), ""):
                raise NotShipped(f"{refused!r} is quarantined; see `amberio origin status`")
            if self.passed_to(states) >= call.stamp:
                return states
            await self._context.clock.sleep(wait_s)
            wait_s = min(2 * wait_s, POLL_MOST_S)

    async def survey(self, call: Barrier, suffices: Callable[[BarrierState], bool]) -> States:
        """Send a call to all nodes, and return the responses by node id.

        The others are not waited for once the nodes with a response that `suffices` overlap every write quorum.
        """
        states: dict[str, BarrierState] = {}
        calls = dict.fromkeys(self._calls.nodes(), call)
        async with aclosing(self._calls.responses(calls, BarrierState, len(calls) - self._spare())) as responses:
            async for node, state in responses:
                states[node] = state
                if self._cover({node: state for node, state in states.items() if suffices(state)}):
                    break
        return states

    def require_all(self, states: States) -> None:
        """Raise NoQuorum unless the nodes that have responded know every acknowledged write."""
        if not self._cover(states):
            replicas = sorted({node for group in self._quorums[1] for node in group.nodes})
            silent = [node for node in replicas if node not in states or states[node].unknown_slots]
            raise NoQuorum(f"too few nodes report what is not shipped, as {', '.join(silent)} cannot; try again")

    def passed_to(self, states: States) -> float:
        """Return the highest barrier that the responses to a call have passed, or infinity if nothing is queued.

        If they do not cover all writes, the result holds only for those that they cover.
        """
        passed: dict[str, BarrierState] = {}
        bound = math.inf
        for node, state in sorted(states.items(), key=lambda item: -item[1].bound):
            passed[node], bound = state, state.bound
            if self._cover(passed):
                break
        return bound

    async def of_nodes(self) -> tuple[dict[str, NodeBacklog], dict[str, str]]:
        """Return two mappings by node id: the unshipped writes of each node that responds, and the others' errors."""
        return await self._calls.ask_each(dict.fromkeys(self._calls.nodes(), ListBacklog()), NodeBacklog)

    def sees_all(self, nodes: Collection[str]) -> bool:
        """Return whether these nodes overlap every write quorum, and so together know each acknowledged write."""
        is_enough = len(self._calls.nodes()) - len(nodes) <= self._spare()
        return is_enough or all(_overlaps(group, nodes) for group in self._quorums[1])

    async def respond(self, call: Barrier | ListBacklog) -> BarrierState | NodeBacklog:
        """Report this node's highest stamp and its oldest write, or list its unshipped and quarantined paths.

        Raises:
            NotReady: The queue is incomplete, because the node is recovering a disk or queuing earlier versions.
            InternalError: The node's database cannot be read.
        """
        if (isinstance(call, ListBacklog) or call.needed is not None) and not self._store.records.is_backfilled:
            raise NotReady(f"{self._calls.node_id} is queuing the versions from before its upgrade")
        if isinstance(call, ListBacklog):
            return await self._listed()
        self._heard, unknown = max(self._heard, call.stamp), self._unknown_slots()
        oldest = None if call.rank is None else await self._oldest_of(call, call.rank).find()
        stamp, path, is_quarantined = oldest or (None, "", False)
        if call.needed is not None and (refused := await self._refused(call, call.needed)):
            path, is_quarantined = refused, True
        unknown = sorted({*unknown, *self._unknown_slots()})
        state = BarrierState(self.local_stamp(), stamp, object_of(path), is_quarantined, unknown, self.totals.objects)
        await self.trace.report(call, state)
        return state

    async def _ask_for_stamp(self) -> int:
        async with self._stamping:
            self._next_stamp = None  # A later caller needs responses that are given after its call.
            self.require_all(states := await self.survey(Barrier(None, None, self._heard), lambda _: True))
        return exact_stamp_in(states)

    def _spare(self) -> int:
        """Return how many nodes may fail to respond while the others are still sure to know every acknowledged write.

        A replica that is declared dead is never asked, so it already counts as one failure. The result is negative if
        the dead replicas of a slot form a write quorum.
        """
        topology = self._context.topology
        if self._quorums[0] != topology.epoch:
            groups, asked = set(topology.groups), set(self._calls.nodes())
            sides = (side for group in groups for side in group.sides or (group,))
            spare = min(side.write_quorum - len(set(side.nodes) - asked) for side in sides) - 1
            self._quorums = topology.epoch, groups, spare
        return self._quorums[2]

    def _cover(self, states: States) -> bool:
        groups = self._context.topology.groups
        unknown = {node: set(state.unknown_slots) for node, state in states.items()}
        return self.sees_all(states) and all(
            _overlaps(groups[slot], [node for node, slots in unknown.items() if slot not in slots])
            for slot in set().union(*unknown.values())
        )

    def _unknown_slots(self) -> list[int]:
        """Return the slots of this node whose disk has failed, or that it is still recovering."""
        disks = self._store.disks
        if not disks.behind and not any(disk.is_failed for disk in disks.all):
            return []
        return [slot for slot in self._context.topology.slots if slot in disks.behind or not disks.is_serving(slot)]

    def _oldest_of(self, call: Barrier, rank: Rank) -> OldestWrite:
        if call.bucket not in self._oldest and len(self._oldest) >= BUCKETS_MAX:
            idle = (bucket for bucket, kinds in self._oldest.items() if not any(it.is_read for it in kinds.values()))
            self._oldest.pop(next(idle, call.bucket), None)
        of_bucket, kind = self._oldest.setdefault(call.bucket, {}), (rank, call.needed is None)
        if kind not in of_bucket:
            of_bucket[kind] = OldestWrite(self._context, call.bucket, rank, with_quarantined=call.needed is None)
        return of_bucket[kind]

    def _note(self, path: str, before: Register, after: Register) -> None:
        if (head := after.head) is not None and head.kept and order_of(head.kept[0]).is_given_up:
            last = self._given_up.get(bucket_of(path), (0, ""))
            self._given_up[bucket_of(path)] = max(last, (order_of(head).stamp, path))
        for bucket in (None, bucket_of(path)) if self._oldest else ():
            for oldest in self._oldest.get(bucket, {}).values():
                oldest.note(path, after)

    async def _refused(self, call: Barrier, needed: tuple[str, ...]) -> str:
        """Return a quarantined path that a drain needs, or "". A dropped one counts only in a single bucket."""
        stamp, given_up = self._given_up.get(call.bucket, (0, "")) if call.bucket else (0, "")
        if stamp >= call.stamp:
            return given_up
        after, rows = "", self._context.settings.advanced.scan_page_rows
        while page := await self._store.queries.quarantined(after, rows):
            for path, why in page:
                if object_of(path).startswith(needed) and (call.bucket is not None or not why.is_dropped):
                    head = (await self._store.registers.read(path)).head
                    if head and any(order_of(each).rank >= (call.rank or 0) for each in (*head.kept, head)):
                        return path
            after = page[-1][0]
        return ""

    async def _listed(self) -> NodeBacklog:
        if self._context.slots_behind():
            raise NotReady(f"{self._calls.node_id} is recovering its disk")
        queries, backlog = self._store.queries, self._store.registers.backlog
        # A path may move between the two lists while they are read, so the quarantine is read twice.
        paths = [path for path, _ in await queries.quarantined("", LISTED_MAX)]
        paths += [row.path for row in await queries.unshipped(NOTHING_AFTER, LISTED_MAX)]
        paths += [path for path, _ in await queries.quarantined("", LISTED_MAX)]
        registers = {path: await self._store.registers.read(path) for path in dict.fromkeys(paths)}
        return NodeBacklog(
            {path: since_ms(register) for path, register in registers.items() if register.waits_for_origin},
            {path: since_ms(register) for path, register in registers.items() if register.quarantined is not None},
            max(0, backlog.registers - LISTED_MAX),
            max(0, backlog.quarantined - LISTED_MAX),
        )


def exact_stamp_in(states: States) -> int:
    """Return a stamp above those of all writes that the responding nodes have accepted (spec: TakeStamp)."""
    return max(state.stamp for state in states.values())


def since_ms(register: Register) -> int:
    """Return the time of a register's oldest unshipped write, or of its last write if all are shipped."""
    chain = unshipped(register.head, register.archived) or (register.head,)
    return order_of(chain[0]).since_ms if chain[0] else 0


def _overlaps(group: ReplicaSet, nodes: Collection[str]) -> bool:
    return group.is_quorum(nodes, lambda side: side.overlapping(side.write_quorum))
