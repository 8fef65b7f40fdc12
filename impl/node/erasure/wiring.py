"""Builds the parts of a node that work with stripes, and answers other nodes' calls about them.

The background tasks run only on a node that has a rule in `bodies`, or has ever had one, or a shard: so a cluster that
drops its rules still gets its bodies back.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from impl.background import BackgroundTask, Wait, every
from impl.bodies import shard
from impl.cluster import wire
from impl.errors import DigestMismatch, NotReady
from impl.node.erasure import calls
from impl.node.erasure.calls import Report
from impl.node.erasure.collector import Collector, Garbage
from impl.node.erasure.converter import Converter
from impl.node.erasure.holder import Holder
from impl.node.erasure.holders import Holders
from impl.node.erasure.homes import Homes
from impl.node.erasure.names import Names
from impl.node.erasure.repairer import Pace, Repairer
from impl.node.erasure.schedule import Schedule
from impl.node.erasure.stripes import Stripes
from impl.node.erasure.totals import Totals
from impl.node.maintenance.scrubber import Scrubber
from impl.node.startup.wiring import Common, Serving

LOOK_S: Final = 1.0
"""How often to see whether a pass is due, at the least."""


class ShardScrubber(Scrubber):
    """Checks the shards on one node's disks, in endless passes."""

    place_key = "scrubbed_shard_slots"

    def __init__(self, common: Common, serving: Serving, holder: Holder, totals: Totals) -> None:
        rate = common.settings.healing.scrub_bytes_per_s
        super().__init__(
            common.topology, common.store, common.shards, serving.uploads, clock=common.clock, bytes_per_s=rate
        )
        self._slots = list(range(len(common.topology.groups)))
        self._holder = holder
        self._totals = totals

    async def _mend_part(self, slot: int, digest: str) -> None:
        self._holder.has_rotted(slot, digest)

    async def _pay(self, size_bytes: int) -> None:
        self._totals.shards["scrubbed"] += 1
        await super()._pay(size_bytes)


class Striping:
    """All of one node's work with stripes."""

    def __init__(self, common: Common, serving: Serving, grace_s: Callable[[], float], rest: Wait) -> None:
        """Shards are collected as parts are: after the grace period `grace_s`, with `rest` between passes."""
        topology, store, tracer, clock = common.topology, common.store, common.tracer, common.clock
        epochs, liveness, healing = common.record.epochs, common.liveness, common.settings.healing
        self._common = common
        self.totals = totals = Totals()
        self._holder = Holder(topology, common.shards, store.disks, totals, tracer=tracer, clock=clock)
        self.holders = holders = Holders(topology, self._holder, common.peers, liveness, common.timing)
        holders.answer = self._answer
        homes = Homes(epochs, common.settings.bodies)
        self._stripes = Stripes(holders, homes, epochs, totals, tracer=tracer, wait_s=common.timing.part_s)
        self._names = Names(
            topology, store, holders, homes, self._stripes, marks=common.marks, tracer=tracer, clock=clock
        )
        serving.uploads.stripes, serving.pinning.stripes = self._stripes, self._names

        def schedule() -> Schedule:
            return Schedule(topology, liveness, clock, every_s=healing.parts_every_s, again_s=LOOK_S)

        repairs = schedule()
        totals.is_unchecked = lambda: self._is_started and self._may_repair() and repairs.is_behind
        garbage, pace = (
            Garbage(holders, serving.lister, epochs, clock),
            Pace(clock, common.settings.bodies.repair_bytes_per_s),
        )
        self._collector = Collector(holders, garbage, homes, epochs, totals, clock=clock, grace_s=grace_s)
        self._repairer = Repairer(
            topology, holders, homes, garbage, totals, schedule=repairs, pace=pace, liveness=liveness, tracer=tracer
        )
        self._holder.on_damage = self._repairer.hint
        self.repair = self._repairer.repair
        converter = Converter(
            topology,
            store,
            serving,
            holders,
            homes,
            totals,
            epochs=epochs,
            pace=pace,
            liveness=liveness,
            grace_s=grace_s,
        )
        converting, scrubber = schedule(), ShardScrubber(common, serving, self._holder, totals)
        serving.pinning.on_accepted = lambda path, head: converter.hint(path, head) if self._is_started else None

        async def convert() -> None:
            await converting.run_if_due(converter.convert)
            await converter.follow_hints()

        soon = every(clock, min(LOOK_S, healing.parts_every_s))
        self.tasks = (
            BackgroundTask("repairing stripes", self._repair, soon, waits_first=True),
            BackgroundTask("converting", convert, soon, waits_first=True),
            BackgroundTask("shards", self._collector.look, rest, waits_first=True),
            BackgroundTask("scrubbing shards", scrubber.scrub, every(clock, healing.parts_every_s), waits_first=False),
        )
        self._is_started = False

    def start(self) -> None:
        """Start the background tasks, if this node has anything to do with stripes."""
        if self._common.settings.bodies.codes or self._common.shards.is_used:
            self._start()

    async def close(self) -> None:
        """Stop them; that is as harmless as a kill."""
        self._is_started = True
        for task in self.tasks:
            await task.close()

    def in_use(self) -> Mapping[str, Callable[[], int]]:
        """The resources that requests hold (in_use.py)."""
        return {
            "bytes_to_holders": lambda: self._stripes.lanes.in_flight_bytes,
            "held_shards": lambda: self._holder.in_use + len(self._names.pins),
        }

    async def check_settled(self) -> None:
        """Raises NotReady unless every stripe was found whole at its homes in this epoch, and nowhere else."""
        if not self._is_started:
            return
        now = self._common.record.epochs.current
        responses = await self.holders.ask_all(now.serving, calls.GetReport(), Report)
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
        """Store a shard; returns the trace event. Raises DigestMismatch, DiskFull."""
        if header.task is None or shard.seal_of(header.shard, chunks) != header.digest:
            raise DigestMismatch(f"the shard {header.shard[:200]} does not have the digest that came with it")
        self._start()
        return await self._holder.put(header.slot, header.shard, chunks, header.task, verified=False)

    async def get(self, slot: int, name: str) -> tuple[str, bytes]:
        """The seal of a shard, and its file. Raises NeverWritten."""
        file = await self._holder.get(slot, name)
        return shard.seal_of(name, [file]), file

    async def serve(self, payload: bytes) -> bytes:
        """Answer a call. Raises AmberioError."""
        return wire.encode(await self._answer(msgspec.msgpack.decode(payload, type=calls.Call)))

    async def _answer(self, call: calls.Call) -> object:
        match call:
            case calls.FindShards(asks, verifies):
                return await self._holder.find(asks, verifies=verifies)
            case calls.ListShards(slots):
                return await self._holder.readable(slots)
            case calls.DenyStripes(asks, epoch):
                return await self._names.deny(asks, epoch)
            case calls.RetireShard():
                return await self._collector.retire(call)
            case calls.GetReport():
                self._start()
                return self._repairer.report

    def _start(self) -> None:
        """Without healing, shards are moved for a change of membership, and nothing else is done."""
        if not self._is_started:
            self._is_started = True
            for task in self.tasks if self._common.settings.healing.enabled else self.tasks[:1]:
                task.start()

    def _may_repair(self) -> bool:
        is_wanted = self._common.settings.healing.enabled or not self._common.record.epochs.current.is_finalized
        return is_wanted and self._common.topology.is_serving

    async def _repair(self) -> None:
        await self._common.shards.record_use()
        if self._may_repair():
            await self._repairer.look()
