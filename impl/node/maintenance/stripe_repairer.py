"""Rebuilds lost shards, and moves misplaced shards to their homes. Spec: RebuildShards.

The first live replica of a slot asks all nodes for the names of their shards in that slot, and repairs the stripes with
the fewest spare shards first. Any node also repairs a stripe in which it has found a shard missing. If two nodes repair
the same stripe, that costs only time. No progress is recorded, because the next listing shows what is left.
"""

import asyncio
import heapq
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from typing import Final

import structlog

from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.base.model import PartRef
from impl.bodies import shard
from impl.cluster.liveness import Liveness
from impl.node.context import NodeContext
from impl.node.erasure.calls import ListShards, RepairReport, RetireShard, ShardListing, StripeQuery
from impl.node.erasure.gathering import Gathering, by_index
from impl.node.erasure.holder import StripeTotals, shape, traced
from impl.node.erasure.holders import Holders, copies_in, or_error
from impl.node.erasure.homes import Homes
from impl.node.erasure.names import Named
from impl.node.maintenance.shard_collector import Garbage
from impl.node.topology import Topology
from impl.protocol import stripe_events as events
from impl.protocol.striping import Copy, is_decodable, plan, survives

SPARES_MAX: Final = 3
"""The number of survivable losses above which stripes rank as equally safe. Counting takes exponential time."""

log = structlog.get_logger(__name__)


class RepairPacer:
    """Limits the read rate of repair and conversion."""

    def __init__(self, clock: Clock, bytes_per_s: int) -> None:
        self._clock = clock
        self.bytes_per_s = bytes_per_s
        self._free_s = 0.0

    async def spend(self, size_bytes: int) -> None:
        """Account for bytes that were read, and wait until the rate allows more."""
        now_s = self._clock.monotonic_s()
        self._free_s = max(self._free_s, now_s) + size_bytes / self.bytes_per_s
        await self._clock.sleep(self._free_s - now_s)


class PassSchedule:
    """Decides when the next pass of stripe repair or conversion is due.

    A pass is due `every_s` after the previous one. A pass that leaves work undone is repeated after `again_s`, and this
    delay doubles each time, up to `every_s`. A pass is due at once if the membership epoch, the status of a node, or
    the result of `disks` has changed.
    """

    def __init__(
        self,
        topology: Topology,
        liveness: Liveness,
        clock: Clock,
        *,
        every_s: float,
        again_s: float,
        disks: Callable[[], object] = lambda: None,
    ) -> None:
        self._disks = disks
        self._topology = topology
        self._liveness = liveness
        self._clock = clock
        self._every_s = every_s
        self._again_s = again_s
        self._wait_s = 0.0
        self._ended_s = 0.0
        self._failures = 0
        self._cluster: object = None
        self._passed: object = None

    @property
    def is_behind(self) -> bool:
        """True if no pass has begun and finished since the membership, or the status of a node or disk, changed."""
        return self._passed != self._now()

    async def run_if_due(self, one_pass: Callable[[], Awaitable[bool]]) -> None:
        """Await `one_pass` if a pass is due, and otherwise return at once.

        `one_pass` must return False if it has left work that a second try may get done. Its exceptions propagate, and
        also lead to an early retry.
        """
        cluster = self._now()
        if cluster == self._cluster and self._clock.monotonic_s() - self._ended_s < self._wait_s:
            return
        self._failures = 1 + (self._failures if cluster == self._cluster else 0)
        self._cluster = cluster
        try:
            if await one_pass():
                self._failures = 0
            self._passed = cluster
        finally:
            again_s = self._again_s * 2 ** min(self._failures - 1, 20) if self._failures else self._every_s
            self._wait_s, self._ended_s = min(again_s, self._every_s), self._clock.monotonic_s()

    def note_progress(self) -> None:
        """Reset the backoff, so that the next pass follows after `again_s` if the running pass leaves work."""
        self._failures = 1

    def _now(self) -> object:
        others = [self._liveness.status(node) for node in self._topology.others]
        # the slots of a node that drains, or has a failed disk, go to others
        ranks = [self._liveness.rank(node) for node in self._topology.nodes]
        return self._topology.epoch, ranks, others, self._disks()


class Repairer:
    """Rebuilds the missing shards of stripes, and moves misplaced shards to their assigned nodes.

    `report` describes this node's latest finished pass.
    """

    def __init__(
        self,
        context: NodeContext,
        holders: Holders,
        homes: Homes,
        garbage: Garbage,
        totals: StripeTotals,
        *,
        retire: Callable[[RetireShard], Awaitable[bool]],
        schedule: PassSchedule,
        pace: RepairPacer,
    ) -> None:
        self._advanced = context.settings.advanced
        self._topology = context.topology
        self._holders = holders
        self._homes = homes
        self._garbage = garbage
        self._retire = retire
        self._totals = totals
        self._schedule = schedule
        self._pace = pace
        self._liveness = context.liveness
        self._tracer = context.tracer
        self.report = RepairReport()

    async def run_pass(self) -> None:
        """Scan for damaged stripes and repair them if a scan is due, and then repair the stripes that are queued.

        Raises AmberioError if the scan fails. A failed repair of one stripe is only logged.
        """
        await self._schedule.run_if_due(self._pass)
        hints = tuple(self._holders.own.damaged)
        self._holders.own.damaged.clear()
        await self._repair_all(hints)

    async def _pass(self) -> bool:
        topology = self._topology
        epoch = topology.epoch
        slots = [
            slot
            for slot in topology.slots
            if self._liveness.first_live(topology.groups[slot].nodes) == topology.node_id
        ]
        damaged: list[tuple[int, Named]] = []
        unreadable: list[Named] = []
        silent: dict[str, None] = {}
        found = waiting = 0
        for first in range(0, len(slots), self._advanced.remote_slots_batch):
            call = ListShards(tuple(slots[first : first + self._advanced.remote_slots_batch]))
            listings = await self._holders.ask_all(self._holders.nodes, call, ShardListing)
            silent |= {node: None for node in self._holders.nodes if node not in listings or listings[node].failed}
            for (slot, stripe), copies in _by_stripe(listings).items():
                code = shard.code_of(stripe)
                todo = plan(code, self._homes.of(slot, code).nodes, copies)
                able = [node for node, _ in todo.missing if node in listings and slot not in listings[node].failed]
                if able or (todo.surplus and not todo.missing):
                    damaged.append((survives(code, copies, at_most=SPARES_MAX), (slot, stripe)))
                    found += 1
                elif todo.missing:
                    waiting += 1
                elif len(unreadable) < self._advanced.stripes_batch and not is_decodable(
                    code, (index for _, index in copies)
                ):
                    unreadable.append((slot, stripe))
            if len(damaged) > 2 * self._advanced.stripes_batch:
                damaged = heapq.nsmallest(self._advanced.stripes_batch, damaged, key=lambda each: each[0])
        worst_first = [
            named for _, named in heapq.nsmallest(self._advanced.stripes_batch, damaged, key=lambda each: each[0])
        ]
        denials, _ = await self._garbage.among([StripeQuery(*named) for named in worst_first])
        needed = [named for named, denied in zip(worst_first, denials, strict=True) if denied is None]
        if found > len(worst_first):  # garbage that stayed damaged would fill the batch of each later pass
            needed += [named for named, denied in zip(worst_first, denials, strict=True) if denied is not None]
        lost = await self._count_lost(unreadable)
        self._totals.damaged = lost + waiting + found - len(worst_first) + len(needed)
        failed = await self._repair_all(needed) + found - len(worst_first)
        if found > len(worst_first) and failed < found:
            self._schedule.note_progress()
        self._totals.damaged = lost + waiting + failed
        self.report = RepairReport(epoch, tuple(slots), waiting + failed, tuple(silent))
        return not failed and not lost and not any(map(self._holders.is_up, silent))

    async def _count_lost(self, unreadable: Sequence[Named]) -> int:
        """Return how many of these stripes may be referenced, and still lack too many shards to be decoded.

        The shards are looked up again, because a stripe may have been in the middle of its write when it was listed.
        """
        lost = 0
        for slot, stripe in await self._garbage.named_among(unreadable):
            copies = copies_in(await self._holders.survey(slot, stripe))
            lost += not is_decodable(shard.code_of(stripe), (index for _, index in copies))
        return lost

    async def _repair_all(self, stripes: Iterable[Named]) -> int:
        """Repair stripes in the given order, a few at a time, and return how many still need work."""
        queue = iter(stripes)

        async def work() -> int:
            return sum([not await self.repair(slot, stripe) for slot, stripe in queue])

        async with asyncio.TaskGroup() as tasks:
            workers = [tasks.create_task(work()) for _ in range(self._advanced.part_concurrency)]
        return sum(worker.result() for worker in workers)

    async def repair(self, slot: int, stripe: PartRef) -> bool:
        """Rebuild the missing shards of a stripe on their assigned nodes, and then delete surplus copies.

        Return True if nothing more can be done, which is also the case for a stripe that is lost. Return False if a
        needed node does not respond, or a step fails.
        """
        code = shard.code_of(stripe)
        held = await self._holders.survey(slot, stripe)
        copies = copies_in(held)
        todo = plan(code, self._homes.of(slot, code).nodes, copies)
        missing = [copy for copy in todo.missing if copy[0] in held]
        if len(held) < len(self._holders.nodes) and not is_decodable(code, (index for _, index in copies)):
            return False  # a node that has not answered may have the rest
        try:
            if missing:
                await self._rebuild(slot, stripe, copies, missing)
            if len(missing) < len(todo.missing):
                return False
            calls = [(node, RetireShard(slot, stripe, index, todo.target)) for node, index in todo.surplus]
            return all([await self._holders.ask(node, call, bool, self._retire) for node, call in calls])
        except AmberioError as error:
            log.warning("could not repair a stripe", slot=slot, digest=stripe.digest, reason=str(error))
            return False

    async def _rebuild(self, slot: int, stripe: PartRef, copies: Collection[Copy], missing: Sequence[Copy]) -> None:
        wanted, task = tuple(index for _, index in missing), self._holders.own.new_task()
        sources = await Gathering(self._holders, slot, stripe, copies).run(wanted)
        read_bytes = sum(len(each.content) for each in sources.values())
        self._totals.repair_read_bytes += read_bytes
        shards = await asyncio.to_thread(shard.rebuilt, stripe, by_index(sources), wanted)
        self._tracer.emit(
            events.RebuildShards(
                stripe=traced(slot, stripe), task=task, code=shape(stripe), sources=tuple(sources), indexes=wanted
            )
        )
        del sources
        puts = [
            or_error(self._holders.put(node, slot, one, task)) for (node, _), one in zip(missing, shards, strict=True)
        ]
        outcomes = await asyncio.gather(*puts)
        failures = [each for each in outcomes if isinstance(each, AmberioError)]
        self._totals.repaired_bytes += (len(outcomes) - len(failures)) * len(shards[0].content)
        await self._pace.spend(read_bytes)
        if failures:
            raise failures[0]
        self._totals.stripes["repaired"] += 1


def _by_stripe(listings: dict[str, ShardListing]) -> dict[Named, list[Copy]]:
    copies: dict[Named, list[Copy]] = defaultdict(list)
    for node, listed in listings.items():
        for slot, name in listed.names:
            if found := shard.named(name):
                copies[slot, found[0]].append((node, found[1]))
    return copies
