"""Carries out one planned fault: waits for its time, finds its target, injects, probes and repairs it, and reports."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final, cast

import msgspec

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.core.history import Recorder
from tracegen.core.nemesis import FaultContext, Nemesis, Seen
from tracegen.core.schedule import Link, PlannedFault, links
from tracegen.core.timetable import FIXED, Timetable
from tracegen.faults.archive_cut import ArchiveCut
from tracegen.faults.archive_down import ArchiveDown
from tracegen.faults.archive_late import ArchiveLate
from tracegen.faults.archive_lost_response import ArchiveLostResponse
from tracegen.faults.archive_refuse import ArchiveRefuse
from tracegen.faults.archive_slow import ArchiveSlow
from tracegen.faults.archive_throttle import ArchiveThrottle
from tracegen.faults.bad_sectors import BadSectors
from tracegen.faults.bit_rot import BitRot
from tracegen.faults.clock_jump import ClockJump
from tracegen.faults.clock_skew import ClockSkew
from tracegen.faults.corrupt_rows import CorruptRows
from tracegen.faults.delay import Delay
from tracegen.faults.disk_error import DiskError
from tracegen.faults.disk_full import DiskFull
from tracegen.faults.disk_lost import DiskLost
from tracegen.faults.disk_restored import DiskRestored
from tracegen.faults.drop import Drop
from tracegen.faults.flap import Flap
from tracegen.faults.glitches import Glitches
from tracegen.faults.half_open import HalfOpen
from tracegen.faults.kill import Kill
from tracegen.faults.loss import Loss
from tracegen.faults.mangle import Mangle
from tracegen.faults.memory_limit import MemoryLimit
from tracegen.faults.one_way import OneWay
from tracegen.faults.partition import Partition
from tracegen.faults.pause import Pause
from tracegen.faults.power_cut import PowerCut
from tracegen.faults.powers import SimulatedCluster
from tracegen.faults.restart import Restart
from tracegen.faults.slow_disk import SlowDisk

NEMESES: Final[dict[str, Callable[[], Nemesis]]] = {
    "kill": Kill,
    "pause": Pause,
    "restart": Restart,
    "partition": Partition,
    "one_way": OneWay,
    "flap": Flap,
    "delay": Delay,
    "drop": Drop,
    "power_cut": PowerCut,
    "disk_lost": DiskLost,
    "disk_restored": DiskRestored,
    "corrupt_rows": CorruptRows,
    "disk_full": DiskFull,
    "disk_error": DiskError,
    "slow_disk": SlowDisk,
    "bit_rot": BitRot,
    "bad_sectors": BadSectors,
    "clock_jump": ClockJump,
    "clock_skew": ClockSkew,
    "loss": Loss,
    "memory_limit": MemoryLimit,
    "mangle": Mangle,
    "half_open": HalfOpen,
    "glitches": Glitches,
    "archive_down": ArchiveDown,
    "archive_slow": ArchiveSlow,
    "archive_throttle": ArchiveThrottle,
    "archive_lost_response": ArchiveLostResponse,
    "archive_cut": ArchiveCut,
    "archive_late": ArchiveLate,
    "archive_refuse": ArchiveRefuse,
}
ONE_SHOT: Final = frozenset(("kill", "restart", "power_cut", "disk_lost", "disk_restored", "corrupt_rows"))
"""The nemeses that act once: if that had no effect, it does not help to wait."""
MID_WRITE_TIMEOUT_S: Final = 2.0
MID_WRITE_S: Final = (0.001, 0.012)  # from the client's first byte to the middle of the write
MID_STEP_TIMEOUT_S: Final = 1.0
MID_STEP_PERIOD_S: Final = 10.0  # with dozens of wait points in use, one is drawn well within that patience


class Injection(msgspec.Struct, frozen=True, kw_only=True):
    """One line of faults.ndjson. `overlapping` is the number of client operations during the fault.

    `held_s` is how long it lasted until its repair began, if the timetable could move it; otherwise 0.
    """

    name: str
    nemesis: str
    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    start_us: int
    end_us: int
    probe: str
    bit: bool
    overlapping: int = 0
    held_s: float = 0.0


async def inject(
    fault: PlannedFault,
    cluster: Cluster,
    recorder: Recorder,
    find_coordinator: Callable[[], Awaitable[str]],
    notify: Callable[[str], None] = lambda _: None,
    timetable: Timetable = FIXED,
) -> tuple[Injection, str | None]:
    """Carry out a planned fault when `timetable` says. Returns the report, and the problem if healing failed.

    `notify` is called with the nemesis and its targets when it strikes. The `end_us` of the report is when the fault
    was fully repaired: for a killed node, when it is ready again.
    """
    loop = asyncio.get_running_loop()
    await timetable.until_due(fault)
    hit, broken_links, note = fault.nodes, fault.links, ""
    try:
        if not hit:
            hit = (await find_coordinator(),)
            broken_links = links(fault.spec, hit, cluster.nodes)
        if fault.spec.when == "mid_write":
            note = await _await_write(hit[0], recorder, fault.seed, timetable.timeout_s(MID_WRITE_TIMEOUT_S))
        elif fault.spec.when == "mid_step":
            await _await_step(cast(SimulatedCluster, cluster), fault.seed)
    except HarnessError as error:
        timetable.ended(fault)
        timetable.repaired(fault)
        now_us = recorder.clock.now_us()
        return _injection(fault, hit, broken_links, now_us, now_us, Seen(False, str(error))), None
    context = FaultContext(cluster, fault.spec, hit, broken_links, loop.time() + fault.spec.for_s, fault.seed)
    nemesis = _Timed(fault, timetable)
    notify(f"{fault.spec.nemesis} {', '.join(hit)}")
    start_us = recorder.clock.now_us()
    seen, error_text = await execute(nemesis, context)
    problem = None if error_text is None else f"{fault.name} could not be healed: {error_text}"
    seen = Seen(seen.bit, seen.text + note)
    injection = _injection(fault, hit, broken_links, start_us, recorder.clock.now_us(), seen)
    return injection if timetable is FIXED else msgspec.structs.replace(injection, held_s=nemesis.held_s), problem


async def execute(nemesis: Nemesis, context: FaultContext) -> tuple[Seen, str | None]:
    """Strike, hold and heal. Returns what the probe saw, and the error if healing failed."""
    problem: str | None = None
    try:
        await nemesis.strike(context)
        seen = await nemesis.hold(context)
    except HarnessError as error:
        seen = Seen(False, str(error))
    finally:
        try:
            await nemesis.heal(context)
        except HarnessError as error:
            problem = str(error)
    return seen, problem


class _Timed:
    """A fault's nemesis, which reports its steps to the timetable and holds for as long as that demands."""

    def __init__(self, fault: PlannedFault, timetable: Timetable) -> None:
        self._nemesis = NEMESES[fault.spec.nemesis]()
        self._fault = fault
        self._timetable = timetable
        self._clock = asyncio.get_running_loop().time
        self._start_s = self._clock()
        self.held_s = 0.0

    async def strike(self, context: FaultContext) -> None:
        await self._nemesis.strike(context)
        self._timetable.begun(self._fault)

    async def hold(self, context: FaultContext) -> Seen:
        fault, timetable = self._fault, self._timetable
        context = replace(context, is_extended=lambda: timetable.is_extended(fault))
        seen = await self._nemesis.hold(context)
        while fault.spec.nemesis not in ONE_SHOT and timetable.is_extended(fault, has_effect=seen.bit):
            more_s = min(fault.spec.for_s, fault.spec.period_s) if seen.bit else fault.spec.for_s
            again = await self._nemesis.hold(replace(context, end_s=self._clock() + more_s))
            seen = seen if seen.bit else again
        return seen

    async def heal(self, context: FaultContext) -> None:
        self.held_s = round(self._clock() - self._start_s, 3)
        self._timetable.ended(self._fault)
        try:
            await self._nemesis.heal(context)
        finally:
            self._timetable.repaired(self._fault)


async def _await_write(node: str, recorder: Recorder, seed: str, timeout_s: float) -> str:
    """Wait until a client's write to this node is in progress. Returns a note of when the fault strikes."""
    begun = recorder.next_write(node)
    try:
        async with asyncio.timeout(timeout_s):
            await begun
    except TimeoutError:
        raise HarnessError(f"no client wrote to {node} within {timeout_s:g} s: nothing to strike") from None
    after_s = random.Random(f"{seed}/mid_write").uniform(*MID_WRITE_S)
    await asyncio.sleep(after_s)
    return f"; struck {after_s * 1000:.0f} ms after a write to {node} began"


async def _await_step(cluster: SimulatedCluster, seed: str) -> None:
    """Wait until some node is at a drawn place in its code: the target is then that node, or one that it may call."""
    with suppress(TimeoutError):
        async with asyncio.timeout(MID_STEP_TIMEOUT_S):
            await cluster.glitching.wait_point(cluster.nodes, MID_STEP_PERIOD_S, f"{seed}/mid_step")


def _injection(
    fault: PlannedFault, hit: tuple[str, ...], broken: tuple[Link, ...], start_us: int, end_us: int, seen: Seen
) -> Injection:
    return Injection(
        name=fault.name,
        nemesis=fault.spec.nemesis,
        nodes=hit,
        links=broken,
        start_us=start_us,
        end_us=end_us,
        probe=seen.text,
        bit=seen.bit,
    )
