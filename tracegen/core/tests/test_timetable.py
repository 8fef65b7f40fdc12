"""On a slow machine, faults keep their order, their overlaps and their durations. In virtual time."""

import asyncio
import math
from contextlib import closing
from pathlib import Path
from typing import cast

import pytest

from checker.history import Fault
from tracegen.backends.proxy import LoopbackWire
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.cluster import Cluster, NodeState, ProbeResult
from tracegen.core.history import Recorder, RunClock
from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.faults.inject import inject
from tracegen.faults.schedule import plan
from tracegen.faults.timetable import WAIT_S_MAX, ElasticTimetable

RESTART_S, CONNECT_S = 10.0, 2.0
KILL = FaultSpec("kill", at_s=1.0, for_s=1.0, target="n1")
PARTITION = FaultSpec("partition", at_s=3.0, for_s=2.0, target="n3", how="reset")


class SlowCluster:
    """Its nodes are slow to restart, and its links still work until `breaks_at_s`."""

    def __init__(self, breaks_at_s: float) -> None:
        self._breaks_at_s = breaks_at_s
        self._gone: set[str] = set()
        self.nodes = ("n1", "n2", "n3")
        self.wire = LoopbackWire

    async def kill(self, node: str) -> int:
        self._gone.add(node)
        return -9

    async def start_node(self, node: str) -> None:
        await asyncio.sleep(RESTART_S)
        self._gone.remove(node)

    def state(self, node: str) -> NodeState:
        return "gone" if node in self._gone else "running"

    async def probe_link(self, source: str, target: str, timeout_s: float) -> ProbeResult:
        return ProbeResult("broken" if asyncio.get_running_loop().time() >= self._breaks_at_s else "answered", 1.0)


def injected(root: Path, *specs: FaultSpec, rate_per_s: float = 1000.0, breaks_at_s: float = 0.0) -> list[Fault]:
    faults = plan(
        Scenario("slow", "description", "tests", 9.0, 1, nodes=("n1", "n2", "n3"), faults=specs, path=root),
        1,
    )
    cluster = cast(Cluster, SlowCluster(breaks_at_s))

    async def main() -> list[Fault]:
        timetable = ElasticTimetable(
            faults,
            operations=lambda: int(rate_per_s * loop.time()),
            overlapping_min=50,
            until_connected=lambda: asyncio.sleep(CONNECT_S),
            has_enough_load=lambda: True,
        )
        runs = (inject(each, cluster, recorder, lambda: asyncio.sleep(0, "n1"), timetable=timetable) for each in faults)
        return [injection for injection, _ in await asyncio.gather(*runs)]

    with closing(SimLoop(1000.0)) as loop, closing(Recorder(root / "history", RunClock(loop.time))) as recorder:
        return loop.run_until_complete(main())


def test_a_fault_waits_until_a_restarted_node_is_connected_and_then_lasts_its_time(tmp_path: Path) -> None:
    kill, partition = injected(tmp_path, KILL, PARTITION)
    assert (partition.start_us - (kill.end_us or math.inf)) / 1e6 == pytest.approx(CONNECT_S, abs=0.1)
    assert partition.took_effect and partition.held_s == pytest.approx(PARTITION.for_s, abs=0.1)


def test_a_planned_overlap_survives_a_delay(tmp_path: Path) -> None:
    outer = FaultSpec("kill", at_s=0.5, for_s=3.5, target="n2")
    first, kill, last = injected(tmp_path, outer, KILL, FaultSpec("kill", at_s=3.0, for_s=2.0, target="n3"))
    assert last.start_us >= (kill.end_us or math.inf)
    assert first.start_us / 1e6 + first.held_s - last.start_us / 1e6 == pytest.approx(1.0, abs=0.1)


@pytest.mark.parametrize(("rate_per_s", "held_s"), [(10.0, 5.0), (0.0, KILL.for_s + WAIT_S_MAX)])
def test_a_fault_waits_for_operations_but_not_for_ever(rate_per_s: float, held_s: float, tmp_path: Path) -> None:
    (kill,) = injected(tmp_path, KILL, rate_per_s=rate_per_s)
    assert kill.held_s == pytest.approx(held_s, abs=0.2)


@pytest.mark.parametrize(("breaks_at_s", "has_effect"), [(8.0, True), (2 * WAIT_S_MAX, False)])
def test_a_fault_waits_for_its_effect_but_not_for_ever(breaks_at_s: float, has_effect: bool, tmp_path: Path) -> None:
    (partition,) = injected(tmp_path, PARTITION, breaks_at_s=breaks_at_s)
    assert partition.took_effect == has_effect
