"""A write-back scheduler for each origin, so that the outage or backlog of one does not stop the others.

A bucket with an origin of its own has a lane, and one more lane has all other paths. Each has its own tasks, permits,
pauses and limits of lag. They share the node's one queue, whose totals are exact; how these divide among the lanes is
measured periodically.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError
from impl.base.model import NOTHING_AFTER, Register, object_of
from impl.node.context import NodeContext
from impl.node.replica.records import OriginRecords
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.refusals import OriginQuarantine
from impl.origin.exclusive.shipping.shipper import Shipper
from impl.origin.exclusive.shipping.write_back import WriteBackScheduler

DEFAULT_LANE: Final = ""
MEASURE_EVERY_S: Final = 1.0
PAGE_PAUSE_S: Final = 0.01


class Lane(Job):
    """The background tasks that ship and finalize the writes for one origin, with their scheduler."""

    def __init__(self, context: NodeContext, scheduler: WriteBackScheduler) -> None:
        self.scheduler = scheduler
        finalize_wait = every(context.clock, scheduler.finalize_every_s)
        self.tasks = (
            BackgroundTask("shipping", scheduler.ship_due, scheduler.until_more, waits_first=False),
            BackgroundTask("finalizing", scheduler.finalize_due, finalize_wait, waits_first=True),
        )

    async def close(self) -> None:
        await super().close()
        await self.scheduler.close()


class Lanes(Job):
    """A node's write-back schedulers: a *lane* for each bucket with its own origin, and one for all other paths."""

    def __init__(self, context: NodeContext, resolver: Resolver, shipper: Shipper, refusals: OriginQuarantine) -> None:
        self._context = context
        self._resolver = resolver
        self._shipper = shipper
        self._refusals = refusals
        self._is_closed = False
        self._records = OriginRecords(context)
        self._backlog = context.store.registers.backlog
        self._lanes = {DEFAULT_LANE: self._lane(DEFAULT_LANE)}
        shipper.barriers.released.subscribe(lambda path: self.scheduler_of(path).resume(path))
        context.store.registers.follow(self._note)
        self._registers: Counter[str] = Counter()
        self._size_bytes: Counter[str] = Counter()
        self.tasks = (BackgroundTask("lanes", self.run_pass, every(context.clock, MEASURE_EVERY_S), waits_first=True),)

    def all_tasks(self) -> Sequence[BackgroundTask]:
        return (*self.tasks, *self._lanes[DEFAULT_LANE].tasks)

    def start(self) -> None:
        super().start()
        self._resolver.follow(self._open)
        for name in (DEFAULT_LANE, *self._resolver.attached):
            self._open(name)

    async def close(self) -> None:
        self._is_closed = True
        await super().close()
        for lane in self._lanes.values():
            await lane.close()

    def schedulers(self) -> list[WriteBackScheduler]:
        """Return the write-back schedulers of all origins."""
        return [lane.scheduler for lane in self._lanes.values()]

    def total(self, of: Callable[[WriteBackScheduler], int]) -> int:
        """Return the sum of `of(scheduler)` over all write-back schedulers."""
        return sum(map(of, self.schedulers()))

    def scheduler_of(self, path: str) -> WriteBackScheduler:
        """Return the write-back scheduler that ships a path."""
        return self._lanes[self._name_of(path)].scheduler

    def pending(self, path: str) -> tuple[int, int]:
        """Return the estimated number and total bytes of this node's unshipped registers for a path's origin.

        The division among origins is measured periodically. Changes since the last measurement count for every origin.
        """
        name = self._name_of(path)
        return (
            max(0, self._backlog.registers - self._registers.total() + self._registers[name]),
            max(0, self._backlog.size_bytes - self._size_bytes.total() + self._size_bytes[name]),
        )

    async def run_pass(self) -> None:
        """Close the schedulers of detached buckets, and measure how the backlog divides among the others.

        Raises InternalError if the node's database cannot be read.
        """
        for name in [name for name in self._lanes if name and name not in self._resolver.attached]:
            lane, default = self._lanes.pop(name), self._lanes[DEFAULT_LANE].scheduler
            default.failures += lane.scheduler.failures  # the totals are counters
            default.finalized += lane.scheduler.finalized
            default.invalidated += lane.scheduler.invalidated
            await lane.close()
        registers, size_bytes, resolved = Counter[str](), Counter[str](), set[str]()
        after, rows = NOTHING_AFTER, self._context.settings.advanced.scan_page_rows
        for _ in range(-(-self._backlog.registers // rows) if self._context.settings.s3.enabled else 0):
            for row in await self._context.store.queries.unshipped(after, rows):
                if (bucket := object_of(row.path).partition("/")[0]) not in resolved and "/" in row.path:
                    resolved.add(bucket)
                    with suppress(AmberioError):  # this opens its lane, even while the default lane is stuck
                        await self._resolver.route(row.path)
                registers[self._name_of(row.path)] += 1
                size_bytes[self._name_of(row.path)] += row.size_bytes
                after = row.stamp, row.path
            await self._context.clock.sleep(PAGE_PAUSE_S)
        self._registers, self._size_bytes = registers, size_bytes

    def _note(self, path: str, before: Register, after: Register) -> None:
        if (head := after.head or before.head) and (head.origin or (before.head and before.head.origin)):
            self.scheduler_of(path).note(path, is_queued=after.waits_for_origin)

    def _name_of(self, path: str) -> str:
        bucket, slash, _ = object_of(path).partition("/")
        return bucket if slash and bucket in self._lanes else DEFAULT_LANE

    def _open(self, name: str) -> None:
        if self._is_closed:
            return
        if name not in self._lanes:
            self._lanes[name] = self._lane(name)
        self._lanes[name].start()

    def _lane(self, name: str) -> Lane:
        scheduler = WriteBackScheduler(
            self._context,
            self._resolver,
            self._shipper,
            self._refusals,
            self._records,
            is_in_lane=lambda path: self._name_of(path) == name,
        )
        return Lane(self._context, scheduler)
