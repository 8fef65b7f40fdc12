"""Runs a node's background work on stripes, and responds to other nodes' calls about them.

The background tasks run only on a node that has or once had a rule in the `bodies` settings, or a shard. A cluster that
drops its rules therefore still converts its bodies back to replication.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

import msgspec
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import DigestMismatch, NotReady
from impl.bodies import shard
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.erasure import calls
from impl.node.erasure.calls import RepairReport
from impl.node.erasure.holder import ShardHolder, StripeTotals
from impl.node.erasure.holders import Holders
from impl.node.erasure.homes import Homes
from impl.node.erasure.names import StripePinning
from impl.node.erasure.stripes import Stripes
from impl.node.maintenance.garbage_collector import CollectionSchedule
from impl.node.maintenance.scrubber import Scrubber
from impl.node.maintenance.shard_collector import Garbage, ShardCollector
from impl.node.maintenance.stripe_converter import ConversionHints, Converter
from impl.node.maintenance.stripe_repairer import PassSchedule, Repairer, RepairPacer
from impl.node.parts.uploads import Uploads

POLL_S: Final = 1.0
"""The longest interval between checks for a due pass."""


class ShardScrubber(Scrubber):
    """The background job that verifies this node's shards in endless passes, and queues corrupt ones for repair."""

    position_key = "scrubbed_shard_slots"

    def __init__(self, context: NodeContext, uploads: Uploads, holder: ShardHolder, totals: StripeTotals) -> None:
        healing = context.settings.healing
        super().__init__(context, uploads, bytes_per_s=healing.scrub_bytes_per_s)
        wait = every(context.clock, healing.parts_every_s)
        self.tasks = (BackgroundTask("scrubbing shards", self.scrub, wait, waits_first=False),)
        self._parts = context.shards
        self._slots = list(range(len(context.topology.groups)))
        self._holder = holder
        self._totals = totals

    async def _repair_part(self, slot: int, digest: str) -> None:
        self._holder.is_corrupt(slot, digest)

    async def _pay(self, size_bytes: int) -> None:
        self._totals.shards["scrubbed"] += 1
        await super()._pay(size_bytes)


class StripeStore:
    """The components with which requests write, read and pin erasure-coded stripes."""

    def __init__(self, context: NodeContext) -> None:
        self.totals = StripeTotals()
        self.holders = Holders(context, ShardHolder(context, self.totals))
        self.homes = Homes(context.epochs, context.settings.bodies, partial(_disks_if_alone, context))
        self.stripes = Stripes(context, self.holders, self.homes, self.totals)
        self.names = StripePinning(context, self.holders, self.homes, self.stripes)
        self.hints = ConversionHints(context, self.homes)


def _disks_if_alone(context: NodeContext) -> int:
    is_alone = context.shard_files.is_spread and context.epochs.current.nodes("active") == (context.topology.node_id,)
    return len(context.directories.table.weights) if is_alone else 1


class Striping(Job):
    """The job that repairs, converts, scrubs and collects stripes, and serves other nodes' requests for shards.

    Unused shards are collected on the schedule `gc`, as parts are.
    """

    def __init__(
        self,
        context: NodeContext,
        store: StripeStore,
        coordinator: Coordinator,
        lister: Lister,
        uploads: Uploads,
        gc: CollectionSchedule,
    ) -> None:
        clock, every_s = context.clock, context.settings.healing.parts_every_s
        holders, homes, totals = store.holders, store.homes, store.totals
        self._context = context
        self.holders = holders
        self._holder = holders.own
        self._stripes = store.stripes
        self._names = store.names
        self._totals = totals

        def disks() -> object:
            return context.shard_files.is_spread, list(context.directories.serving.values()), context.disk_health()

        schedule = partial(
            PassSchedule, context.topology, context.liveness, clock, every_s=every_s, again_s=POLL_S, disks=disks
        )
        self._repairs, self._conversions = schedule(), schedule()
        garbage, pace = (
            Garbage(context, holders, store.names, lister),
            RepairPacer(clock, context.settings.bodies.repair_bytes_per_s),
        )
        self._collector = ShardCollector(context, holders, garbage, homes, totals, grace_s=lambda: gc.grace_s)
        self._repairer = Repairer(
            context, holders, homes, garbage, totals, retire=self._collector.retire, schedule=self._repairs, pace=pace
        )
        self._converter = Converter(
            context,
            coordinator,
            uploads,
            holders,
            homes,
            totals,
            hints=store.hints,
            pace=pace,
            grace_s=lambda: gc.grace_s,
        )
        self.repair = self._repairer.repair
        soon = every(clock, min(POLL_S, every_s))
        self.tasks = (
            BackgroundTask("repairing stripes", self._repair, soon, waits_first=True),
            BackgroundTask("converting", self._convert, soon, waits_first=True),
            BackgroundTask("shards", self._collector.run_pass, gc.until_due, waits_first=True),
            *ShardScrubber(context, uploads, self._holder, totals).tasks,
        )
        self._is_started = False

    def start(self) -> None:
        """Start the background tasks, if this node uses stripes."""
        if self._context.settings.bodies.codes or self._context.shards.is_used:
            self._start()

    def collect(self) -> Iterator[Metric]:
        yield from self._totals.collect()
        yield metrics.STRIPES_UNCHECKED.of(self._is_started and self._may_repair() and self._repairs.is_behind)

    def in_use(self) -> dict[str, int]:
        """Return, by name, the bytes of shards being sent, and the number of shards and stripes now in use."""
        return {
            "bytes_to_holders": self._stripes.lanes.in_flight_bytes,
            "held_shards": self._holder.in_use + len(self._names.pins),
        }

    async def check_placed(self) -> None:
        """Raise NotReady unless repair has found every shard on its assigned node, and only there, in this epoch.

        A membership change ends only after this check. The check passes if this node does not use stripes.
        """
        if not self._is_started:
            return
        now = self._context.epochs.current
        responses = await self.holders.ask_all(now.serving, calls.GetReport(), RepairReport, self.respond)
        reports = [report for report in responses.values() if report.epoch == now.epoch]
        if len({slot for report in reports for slot in report.slots}) < len(now.groups):
            raise NotReady("moving and rebuilding shards")
        silent = [node for node in now.serving if any(node in report.silent for report in reports)]
        left = sum(report.left for report in reports)
        if silent and (left or set(silent) & set(now.nodes("leaving"))):
            raise NotReady(
                f"shards cannot be moved while {', '.join(silent)} is down or has a failed disk; start it, replace the "
                "disk, or declare it dead"
            )
        if left:
            raise NotReady(f"{left} stripes lack shards at their new homes; the nodes' logs say why")

    # -- for other nodes (impl/cluster/serving.py)

    async def put(self, header: wire.PartHeader, chunks: Sequence[bytes]) -> str:
        """Verify and store a shard that another node has sent, and return the id of the trace event.

        Raises DigestMismatch if the shard does not match its digest, and DiskFull if there is no space.
        """
        if header.task is None or shard.seal_of(header.shard, chunks) != header.digest:
            raise DigestMismatch(f"the shard {header.shard[:200]} does not have the digest that came with it")
        self._start()
        return await self._holder.put(header.slot, header.shard, chunks, header.task, verified=False)

    async def get(self, slot: int, name: str, span: range) -> shard.Piece:
        """Return a verified byte range of a local shard. Raises NeverWritten if this node has no intact copy."""
        return await self._holder.get(slot, name, span)

    async def serve(self, payload: bytes) -> bytes:
        """Execute another node's encoded `ShardCall`, and return the encoded response, or raise AmberioError."""
        return wire.encode(await self.respond(msgspec.msgpack.decode(payload, type=calls.ShardCall)))

    async def respond(self, call: calls.ShardCall) -> object:
        """Execute a request about shards, and return the response that its class describes, or raise AmberioError."""
        match call:
            case calls.DenyStripes(asks, epoch):
                return await self._names.deny(asks, epoch)
            case calls.RetireShard():
                return await self._collector.retire(call)
            case calls.GetReport():
                self._start()
                return self._repairer.report
        return await self.holders.respond(call)

    def _start(self) -> None:
        """Start the background tasks once. If healing is off, start only the one that moves shards to new nodes."""
        if not self._is_started:
            self._is_started = True
            for task in self.tasks if self._context.settings.healing.enabled else self.tasks[:1]:
                task.start()

    def _may_repair(self) -> bool:
        is_wanted = self._context.settings.healing.enabled or not self._context.epochs.current.is_stable
        return is_wanted and self._context.topology.is_serving

    async def _convert(self) -> None:
        await self._conversions.run_if_due(self._converter.convert)
        await self._converter.follow_hints()

    async def _repair(self) -> None:
        await self._context.shards.record_use()
        if self._may_repair():
            await self._repairer.run_pass()
