"""The simulated world of the log tier: three nodes, a log behind an unreliable network, an origin, and their faults."""

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Collection
from typing import Final

import msgspec

from impl.base.model import Head
from impl.cluster.clocks import Clocks
from impl.components.logtier.applier import LogEntry
from impl.components.logtier.cold import manifest as manifests
from impl.components.logtier.cold.manifest import LogManifest
from impl.components.logtier.log.interface import BLIND, LogWatermarks
from impl.components.logtier.service import LogService
from impl.components.logtier.settings import LogSettings, WalSettings
from impl.components.logtier.tier import LogEnvironment, LogSizes
from impl.origin.remote.bucket.retries import OriginLimits
from impl.tracing.tracer import SharedTrace
from tracegen.amberio.cluster.sim.environment import SimClock, SimRandom
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles
from tracegen.amberio.cluster.sim.origin import BucketFaults, SimBucket
from tracegen.amberio.cluster.sim.shared_log import SharedLog, SimLogClient
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.backends.sim.loop import Owner, SimLoop


class LogModel:
    """A record of the entries that the shared log has accepted, against which clients' results are checked.

    The model also checks the invariants of LogTiering.tla, for the many runs that TLC does not replay.

    Attributes:
        problems: A description of each violation that was found.
        acknowledged: The highest sequence number that a client has seen.
        manifest: The manifest that the origin currently holds.
    """

    def __init__(self) -> None:
        self.problems: list[str] = []
        self.last = self.acknowledged = self.trimmed_by_hand = 0
        self.manifest = LogManifest()
        self._history: dict[str, list[tuple[int, Head]]] = {}

    def require(self, holds: bool, otherwise: str) -> None:
        """Record the problem `otherwise` unless the condition holds. Nothing is raised."""
        if not holds:
            self.problems.append(otherwise)

    def appended(self, seq: int, payload: bytes) -> None:
        """Record an entry of the log, and check it for a lost update or a reused generation. Repeats are ignored."""
        if seq <= self.last:
            return
        self.last, entry = seq, msgspec.msgpack.decode(payload, type=LogEntry)
        if entry.read_at != BLIND:
            head, history = msgspec.msgpack.decode(entry.value, type=Head), self._history.setdefault(entry.key, [])
            before, found = history[-1] if history else (0, None)
            self.require(before <= entry.read_at, f"a lost update: entry {seq} was decided without entry {before}")
            self.require(not found or found.generation < head.generation, f"entry {seq} uses a generation again")
            history.append((seq, head))

    def objects(self, at: int) -> dict[str, Head]:
        """Return the heads of the objects that have any version at a sequence number, by path and sorted by path."""
        newest = {path: [head for seq, head in history if seq <= at][-1:] for path, history in self._history.items()}
        return {path: head for path in sorted(newest) for head in newest[path] if head.version_ids}

    def has(self, write_id: str) -> bool:
        """Return whether the write with this id is in the log."""
        return any(head.last_write_id == write_id for history in self._history.values() for _, head in history)

    def check_marks(self, marks: LogWatermarks) -> None:
        hwm = self.manifest.hwm
        self.require(hwm <= marks.lwm, f"the HWM {hwm} is above the LWM {marks.lwm}")
        self.require(
            marks.trimmed <= max(hwm, self.trimmed_by_hand), f"trimmed to {marks.trimmed}, above the HWM {hwm}"
        )

    def check_origin_contents(self, manifest: LogManifest, stored: Collection[str]) -> None:
        """Record the origin's current manifest, and check it against the previous one and the origin's keys, `stored`.

        Call this method after each change at the origin. Violations are added to `problems`.
        """
        before, self.manifest = self.manifest, manifest
        if manifest != before:
            self.require(manifest.version == before.version + 1, f"version {before.version} was overwritten unseen")
            self.require(manifest.term >= before.term, f"term {manifest.term} ships after term {before.term}")
            self.require(manifest.hwm >= before.hwm, f"the HWM went back from {before.hwm} to {manifest.hwm}")
        firsts = [run.first for run in manifest.runs]
        is_chained = firsts == [1, *(run.last + 1 for run in manifest.runs)][:-1]
        self.require(is_chained, f"the runs have a gap or an overlap: they begin at {firsts}")
        missing = [run.name for run in manifest.runs if run.name not in stored]
        self.require(not missing, f"the manifest names what the origin lacks: {missing}")


NODES: Final = ("n1", "n2", "n3")
RETENTION_S: Final = 14.0
"""The time for which most runs retain history. As the tier requires, it is longer than any write can take here."""
HOLD_S_MAX: Final = 4.0


class LogTierCluster:
    """A simulated cluster of three log tier nodes, with their shared log, their origin, and random settings.

    Each fault is a method that injects the fault, waits for a random time, and heals it. All such methods take a node's
    name, which some ignore.
    """

    def __init__(self, loop: SimLoop, seed: int) -> None:
        self.loop = loop
        self.rng = rng = random.Random(f"{seed}/log-tier")
        self.model = LogModel()
        self.events: list[bytes] = []
        self.counts: Counter[str] = Counter()
        self.nodes: dict[str, tuple[Owner, LogService]] = {}
        self.bucket = SimBucket(loop, rng, NODES)
        self.bucket.on_change = self._check_origin
        self._clock = SimClock(loop)
        self.shared = shared = SharedLog(loop, rng)
        shared.on_append, shared.on_trim = self.model.appended, self.model.check_marks
        self._disks = {name: MemoryFiles() for name in NODES}
        pick = rng.choice
        self.settings = LogSettings(
            timeout_s=1.0,
            bytes_max=pick((15_000, 10**6)),
            followers=pick(((), ("n3",))),
            follower_lag_s=1.0,
            low_water_mark="automatic" if rng.random() < 0.7 else "manual",
            lease_s=pick((0.6, 2.0)),
            ship_every_s=pick((0.25, 1.5)),
            segment_bytes=pick((500, 3000)),
            trim_after_s=pick((0.1, 4.0)),
            fanout=pick((2, 4)),
            retention_s=pick((RETENTION_S, RETENTION_S, 1e6)),
            drill_every_s=7.0,
            hot_bytes=pick((1000, 5000, 20_000)),
            pool_bytes=pick((2048, 10**5)),
            wal=WalSettings(pick(("none", "fsync")), pick((2000, 20_000))),
        )
        self._sizes = LogSizes(1024, 2, pick((300, 4000)), pick((0, 10**5)), pick((1000, 10**5)), part_bytes=400)
        loop.latency = lambda owner: 0.0 if owner is None else 0.02 * rng.random() ** 6

    def start(self, name: str) -> None:
        origin_bucket = open_bucket(
            self.bucket, name, self._clock, random.Random(self._random().token()), OriginLimits(attempt_s=2)
        )
        around = LogEnvironment(
            SimLogClient(self.shared, name),
            origin_bucket,
            "",
            self._disks[name],
            self._clock,
            self._random(),
            SharedTrace(self.events.append, name),
            self._sizes,
        )
        owner, service = self.nodes[name] = (
            self.loop.new_owner(name),
            LogService(name, self.settings, around, 10**6, Clocks(around.clock, ()).quorum_time),
        )

        async def begin() -> None:
            for task in service.tasks:
                task.start()

        self.shared.outside(begin(), owner)

    def stop(self, name: str, *, erase: bool = False) -> None:
        owner, service = self.nodes.pop(name)
        self.loop.kill(owner)
        meter = service.tier.meter
        self.counts.update(segments=meter.shipped_segments, compactions=meter.compactions, rebuilds=meter.rebuilds)
        self.counts["reads of the origin"] += meter.cold_reads
        self.model.require(
            not meter.drill_problems or self.model.trimmed_by_hand > 0, f"a restore drill of {name} has failed"
        )
        if erase:
            self._disks[name] = MemoryFiles()

    async def release(self, seq: int) -> None:
        """Raise the log's low-water mark to `seq`, as an orchestrator would. A node must have applied that entry."""
        SharedTrace(self.events.append, NODES[0]).emit("Release", seq=seq, by_operator=True)
        await self.shared.outside(self.shared.log.release(seq))

    # -- faults of nodes, one at a time

    async def kill(self, name: str) -> None:
        await self._down(name)

    async def power_cut(self, name: str) -> None:
        await self._down(name, lambda disk: disk.after_power_cut(self.rng))

    async def disk_lost(self, name: str) -> None:
        await self._down(name, lambda disk: MemoryFiles())

    async def bit_rot(self, name: str) -> None:
        self._disks[name].flip_bit(self.rng)
        await self._down(name)

    async def disk_full(self, name: str) -> None:
        self._disks[name].is_full = True
        await self._hold()
        self._disks[name].is_full = False

    async def pause(self, name: str) -> None:
        """Pause the node that is shipping the log for a while, or the named node if none is shipping.

        A paused shipper may resume in the middle of its work with an outdated term.
        """
        shippers = [each for each, (_, service) in self.nodes.items() if service.shipper.writer is not None]
        owner = self.nodes[(*shippers, name)[0]][0]
        self.loop.pause(owner)
        await self._hold()
        self.loop.resume(owner)

    async def log_trimmed_early(self, name: str) -> None:
        """Erase the named node, and trim entries from the log before they are shipped.

        The other nodes must ship the entries that only they now have. Until they do, the erased node must refuse to
        skip the gap.
        """
        for each in NODES:  # what a node holds must be durable, and so free of corruption
            self.stop(each, erase=each == name)
            if each != name:
                self.start(each)
        self.bucket.cut_off = set(NODES)
        await self._hold()
        seq = min(service.tier.hot.state.applied for _, service in self.nodes.values())
        self.model.trimmed_by_hand = max(seq, self.model.trimmed_by_hand)
        await self.release(seq)
        await self.shared.outside(self.shared.log.trim(seq))
        self.start(name)
        self.bucket.cut_off = set(NODES) - {name}
        await self._hold()
        self.bucket.cut_off = set()
        while self.model.manifest.hwm < seq:
            await self._hold()

    # -- faults of the log and the origin

    async def log_partitioned(self, name: str) -> None:
        self.shared.cut_off = set(self.rng.choice(((name,), NODES)))
        await self._hold()
        self.shared.cut_off = set()

    async def log_loses_responses(self, name: str) -> None:
        self.shared.loss = 0.3
        await self._hold()
        self.shared.loss = 0.0

    async def log_restarted(self, name: str) -> None:
        self.model.require(self.shared.cut_power() >= self.model.last, "the log has lost entries")

    async def origin_down(self, name: str) -> None:
        await self._origin_bucket(BucketFaults(outage=self.rng.choice(("refuses", "silent"))))

    async def origin_slow(self, name: str) -> None:
        await self._origin_bucket(BucketFaults(slow_s=3.0))

    async def origin_loses_responses(self, name: str) -> None:
        await self._origin_bucket(BucketFaults(lose=0.3, fail=0.4))

    async def _origin_bucket(self, faults: BucketFaults) -> None:
        self.bucket.faults = faults
        await self._hold()
        self.bucket.faults = BucketFaults()

    async def _down(self, name: str, leaves: Callable[[MemoryFiles], MemoryFiles] = lambda disk: disk) -> None:
        self.stop(name)
        self._disks[name] = leaves(self._disks[name])
        await self._hold()
        self.start(name)

    async def _hold(self) -> None:
        await asyncio.sleep(self.rng.uniform(0.1, HOLD_S_MAX))

    def _random(self) -> SimRandom:
        return SimRandom(self.rng)

    def _check_origin(self) -> None:
        stored = self.bucket.objects()
        if manifests.KEY in stored:
            self.model.check_origin_contents(manifests.decode(stored[manifests.KEY][1]), stored)
