"""Each nemesis on real stub processes: its probe notices whether the fault takes effect, and everything heals."""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest

from checker.history import Fault
from impl.tests.waiting import run_in_idle_time
from tracegen.amberio.tests.stub import stub_cluster
from tracegen.backends.process import ProcessCluster
from tracegen.core.history import Recorder, RunClock
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.inject import inject
from tracegen.faults.registry import NEMESES
from tracegen.faults.schedule import PlannedFault, links

pytestmark = pytest.mark.deep

NODES = ("n1", "n2")
QUICK = {"kill": 0.05, "pause": 0.1, "restart": 0.3, "flap": 1.0, "drop": 0.5}


async def nobody() -> str:
    raise AssertionError("this fault has a target")


def planned(nemesis: str, **more: Any) -> PlannedFault:
    spec = FaultSpec(nemesis, at_s=0.0, for_s=QUICK.get(nemesis, 0.4), target="n1", period_s=0.2, **more)
    return PlannedFault(f"{nemesis}-1", spec, ("n1",), links(spec, ("n1",), NODES), 0.0, spec.for_s, "seed")


async def injected(
    cluster: ProcessCluster,
    fault: PlannedFault,
    root: Path,
    meanwhile: Callable[[ProcessCluster], Coroutine[Any, Any, None]] | None = None,
) -> Fault:
    recorder = Recorder(root / "history.ndjson", RunClock(asyncio.get_running_loop().time, 0))
    other = asyncio.create_task(meanwhile(cluster)) if meanwhile else None
    injection, problem = await inject(fault, cluster, recorder, nobody)
    if other is not None:
        await other
    recorder.close()
    assert problem is None
    return injection


async def all_is_well(cluster: ProcessCluster) -> bool:
    crossings = [await cluster.probe_link(*link, 2.0) for link in (("n1", "n2"), ("n2", "n1"))]
    return all(crossing.result == "answered" for crossing in crossings)


async def open_connections(cluster: ProcessCluster) -> None:
    """Real nodes are connected to each other. Stubs are not, so the test connects them."""
    await cluster.is_link_reset("n2", "n1", 1.0)


@pytest.mark.parametrize(
    "fault",
    [
        planned("kill"),
        planned("pause"),
        planned("restart"),
        planned("partition", how="reset"),
        planned("partition", how="stall"),
        planned("one_way", how="reset", direction="in"),
        planned("one_way", how="stall", direction="out"),
        planned("one_way", how="stall", direction="in"),
        planned("flap", how="reset"),
        planned("flap", how="stall"),
        planned("delay", delay_ms=60.0),
    ],
    ids=lambda fault: f"{fault.spec.nemesis}-{fault.spec.how}-{fault.spec.direction}",
)
def test_a_fault_is_seen_to_take_effect_and_heals(fault: PlannedFault, tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            injection = await injected(cluster, fault, tmp_path)
            assert injection.took_effect, injection.detail
            assert (injection.end_us or 0) - injection.start_us >= fault.spec.for_s * 0.9e6
            assert await all_is_well(cluster)

    run_in_idle_time(main())


def test_dropped_connections_are_seen_to_be_reset(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            injection = await injected(cluster, planned("drop"), tmp_path, open_connections)
            assert injection.took_effect, injection.detail
            assert injection.detail.startswith("1 connections of nodes reset")

    run_in_idle_time(main())


def test_dropping_connections_where_there_are_none_does_not_take_effect(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            assert not (await injected(cluster, planned("drop"), tmp_path)).took_effect

    run_in_idle_time(main())


async def resume(cluster: ProcessCluster) -> None:
    await asyncio.sleep(0.05)
    cluster.resume("n1")


async def stall_back(cluster: ProcessCluster) -> None:
    await asyncio.sleep(0)
    cluster.wire("n2", "n1").stall()


async def nothing(cluster: ProcessCluster) -> None:
    """Disable the wires' faults, as if the nodes bypassed their proxies."""
    for link in (("n1", "n2"), ("n2", "n1")):
        wire = cluster.wire(*link)
        for power in ("cut", "stall", "delay"):
            setattr(wire, power, lambda *_: None)


@pytest.mark.parametrize(
    ("fault", "meanwhile"),
    [
        (planned("partition", how="reset"), nothing),
        (planned("partition", how="stall"), nothing),
        (planned("one_way", how="reset"), nothing),
        (planned("one_way", how="stall"), nothing),
        (planned("one_way", how="stall"), stall_back),
        (planned("flap"), nothing),
        (planned("delay", delay_ms=60.0), nothing),
        (planned("pause"), resume),
    ],
    ids=lambda value: value.spec.nemesis if isinstance(value, PlannedFault) else value.__name__,
)
def test_a_disabled_fault_is_reported_as_having_no_effect(
    fault: PlannedFault, meanwhile: Callable[[ProcessCluster], Coroutine[Any, Any, None]], tmp_path: Path
) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            assert not (await injected(cluster, fault, tmp_path, meanwhile)).took_effect

    run_in_idle_time(main())


def test_a_partition_from_a_dead_node_does_not_count_as_effective(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            await cluster.kill("n1")
            injection = await injected(cluster, planned("partition", how="reset"), tmp_path)
            assert not injection.took_effect
            assert "not every node runs" in injection.detail

    run_in_idle_time(main())


def test_a_kill_of_a_node_that_is_gone_does_not_take_effect(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            await cluster.kill("n1")
            injection = await injected(cluster, planned("kill"), tmp_path)
            assert not injection.took_effect
            assert "n1 is gone" in injection.detail

    run_in_idle_time(main())


def test_a_fault_in_mid_write_waits_for_a_write(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            recorder = Recorder(tmp_path / "history.ndjson", RunClock(asyncio.get_running_loop().time, 0))

            async def write_later() -> None:
                await asyncio.sleep(0.15)
                recorder.write_begins("n1")

            writing = asyncio.create_task(write_later())
            injection, _ = await inject(planned("pause", when="mid_write"), cluster, recorder, nobody)
            await writing
            assert injection.took_effect
            assert injection.start_us >= 150_000
            recorder.close()

    run_in_idle_time(main())


def test_every_nemesis_is_declared_in_full_and_every_parameter_is_used() -> None:
    assert all(each.predicate and each.__doc__ for each in NEMESES.values())
    declared = {name for each in NEMESES.values() for name in each.parameters}
    assert declared == {each.name for each in fields(FaultSpec) if each.metadata}
