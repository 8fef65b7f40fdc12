"""Each nemesis on real nodes in containers: its probe notices whether the fault takes effect, and everything heals."""

import asyncio
import random
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from checker.history import Fault
from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape
from tracegen.amberio.system import Amberio
from tracegen.amberio.tests.images import need_engine
from tracegen.backends.docker.cluster import MachineCluster
from tracegen.backends.docker.machine import FilteredWire, VolumeDisk
from tracegen.core.errors import Lost, NotSent
from tracegen.core.history import Recorder, RunClock
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.faults.inject import inject
from tracegen.faults.schedule import PlannedFault, links
from tracegen.runner.backends import cluster_on

pytestmark = pytest.mark.containers

SHAPE = ClusterShape(3, 3, 2)
CALM_S = 5.0
"""After a stall, TCP uses a link again only when its next retransmission is due."""


def planned(nemesis: str, for_s: float = 0.6, **more: Any) -> PlannedFault:
    spec = FaultSpec(nemesis, at_s=0.0, for_s=for_s, target="n1", period_s=0.3, **more)
    return PlannedFault(f"{nemesis}-1", spec, ("n1",), links(spec, ("n1",), SHAPE.node_ids), 0.0, spec.for_s, "seed")


class World:
    """A cluster and its event loop."""

    def __init__(self, cluster: MachineCluster, runner: asyncio.Runner, root: Path) -> None:
        self.cluster = cluster
        self._runner = runner
        self._root = root

    def injected(self, fault: PlannedFault) -> Fault:
        return self._runner.run(self._injected(fault))

    async def _injected(self, fault: PlannedFault) -> Fault:
        recorder = Recorder(self._root / "history.ndjson", RunClock())
        writes = self._write_to(*fault.nodes) if fault.spec.nemesis == "memory_limit" else asyncio.sleep(0)
        (injection, problem), _ = await asyncio.gather(inject(fault, self.cluster, recorder, _nobody), writes)
        recorder.close()
        assert problem is None
        return injection

    async def _write_to(self, node: str) -> None:
        """Send large writes to a node, because an idle node might never reach its memory limit."""

        async def write(number: int) -> None:
            with closing(self.cluster.connection(node)) as connection, suppress(NotSent, Lost):
                await connection.request("PUT", f"/_/api/v1/blobs/{number}", (), random.randbytes(8 * 2**20), CALM_S)

        await asyncio.sleep(1)
        await asyncio.gather(*map(write, range(8)))

    def is_well(self) -> bool:
        return self._runner.run(self._is_well())

    async def _is_well(self) -> bool:
        nodes = self.cluster.nodes
        pairs = [(a, b) for a in nodes for b in nodes if a != b]
        crossings = [await self.cluster.probe_link(*pair, CALM_S) for pair in pairs]
        return all(crossing.result == "answered" for crossing in crossings) and not self.cluster.unexpected_deaths()


async def _nobody() -> str:
    raise AssertionError("this fault has a target")


def started(root: Path, nemeses: Sequence[str]) -> Iterator[World]:
    need_engine()
    scenario = AmberioScenario("x", "description", cluster=SHAPE, faults=tuple(planned(each).spec for each in nemeses))
    cluster = asyncio.run(cluster_on("docker", Amberio.with_mutants(), scenario, RunPaths(root)))
    assert isinstance(cluster, MachineCluster)
    with asyncio.Runner() as runner:
        try:
            runner.run(cluster.start())
            yield World(cluster, runner, root)
        finally:
            assert runner.run(cluster.stop()) == []


@pytest.fixture(scope="module")
def filtered(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    """A cluster with packet filters, small disks, and adjustable clocks."""
    yield from started(tmp_path_factory.mktemp("filtered"), ("disk_full", "clock_jump"))


@pytest.fixture(scope="module")
def proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    """A cluster with the harness's proxies between its nodes."""
    yield from started(tmp_path_factory.mktemp("proxied"), ("delay", "drop"))


FAULTS = [
    planned("kill"),
    planned("restart"),
    planned("pause"),
    planned("partition", how="reset"),
    planned("partition", how="stall"),
    planned("partition", how="reset", shape="bridge"),
    planned("one_way", how="reset", direction="in"),
    planned("one_way", how="stall", direction="out"),
    planned("one_way", how="stall", direction="in"),
    planned("flap", for_s=2.0, how="reset"),
    planned("packet_loss", for_s=2.0, drop_share=0.3),
    planned("disk_full"),
    planned("clock_jump", for_s=2.0, skew_ms=3_600_000.0),
    planned("clock_skew", for_s=2.0, skew_ms=-60_000.0),
    planned("memory_limit", for_s=4.0, free_bytes=0),
]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: f"{fault.spec.nemesis}-{fault.spec.how}-{fault.spec.shape}")
def test_a_fault_is_seen_to_take_effect_and_heals(fault: PlannedFault, filtered: World) -> None:
    injection = filtered.injected(fault)
    assert injection.took_effect, injection.detail
    assert filtered.is_well()


@pytest.mark.parametrize("fault", [planned("delay", delay_ms=60.0), planned("drop")], ids=["delay", "drop"])
def test_proxies_inject_delays_and_dropped_connections(fault: PlannedFault, proxied: World) -> None:
    injection = proxied.injected(fault)
    assert injection.took_effect, injection.detail
    assert proxied.is_well()
    assert proxied.cluster.versions()["links"] == "the harness's proxies"


@pytest.fixture(scope="module")
def powered(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    """A cluster whose disks lose unsynced data."""
    yield from started(tmp_path_factory.mktemp("powered"), ("power_cut",))


def test_a_machine_that_loses_its_power_comes_back_with_what_was_synced(powered: World) -> None:
    injection = powered.injected(planned("power_cut"))
    assert injection.took_effect, injection.detail
    assert powered.is_well()
    assert Path(powered._root / "backing_stores" / "n1").is_dir()


def nothing(*_: object) -> None:
    """Do nothing. Tests substitute this function for a fault's injection, so that the fault has no effect."""


@pytest.mark.parametrize(
    ("fault", "power"),
    [
        (planned("partition", how="reset"), (FilteredWire, "cut")),
        (planned("partition", how="stall"), (FilteredWire, "stall")),
        (planned("one_way", how="stall"), (FilteredWire, "stall")),
        (planned("packet_loss", drop_share=0.3), (MachineCluster, "lose")),
        (planned("disk_full"), (VolumeDisk, "leave_free_space")),
        (planned("clock_jump", for_s=1.0, skew_ms=3_600_000.0), (MachineCluster, "set_skew_ms")),
    ],
    ids=["partition-reset", "partition-stall", "one_way", "packet_loss", "disk_full", "clock_jump"],
)
def test_a_fault_that_does_nothing_is_seen_not_to_take_effect(
    fault: PlannedFault, power: tuple[type, str], filtered: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*power, nothing)
    assert not filtered.injected(fault).took_effect


def test_a_node_that_was_cut_off_and_is_killed_comes_back_cut_off(filtered: World) -> None:
    async def main(cluster: MachineCluster) -> None:
        cluster.wire("n1", "n2").cut()
        await cluster.kill("n1")
        await cluster.start_node("n1")
        assert (await cluster.probe_link("n1", "n2", 0.5)).result == "broken"
        assert (await cluster.probe_link("n1", "n3", CALM_S)).result == "answered"
        cluster.wire("n1", "n2").open()

    filtered._runner.run(main(filtered.cluster))
    assert filtered.is_well()


def test_a_node_has_no_rights_over_its_network_and_is_not_root(filtered: World) -> None:
    node = filtered.cluster._container("n1")._container
    assert node is not None
    asks = ["python3", "-c", "import os, sys; sys.exit(os.getuid() == 0)"]
    assert node.exec_run(asks).exit_code == 0
    assert node.attrs["HostConfig"]["CapDrop"] == ["ALL"] and not node.attrs["HostConfig"]["CapAdd"]
