"""The faults between nodes and origin, on real sockets and in virtual time: with and without effect, and healed."""

import asyncio
import hashlib
import random
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

import pytest
import yaml

from checker.history import Fault
from impl.base.errors import OriginError
from impl.origin.remote.bucket.interface import ObjectLabel
from impl.origin.remote.bucket.retries import OriginLimits
from impl.tests.waiting import IdleTimeLoop, run_in_idle_time
from tracegen.amberio.cluster.origin.s3 import BUCKET, ProxiedOrigin
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.origin import SimBucket
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.amberio.scenarios.generator.extensions import OF_S3
from tracegen.amberio.scenarios.scenario import OriginShape
from tracegen.amberio.tests.stub import stub_cluster
from tracegen.backends.process import ProcessCluster
from tracegen.backends.proxy import HOST
from tracegen.backends.sim.loop import SimLoop
from tracegen.clients.http import HttpConnection
from tracegen.core.cluster import RouteFaults
from tracegen.core.errors import Lost, NotSent
from tracegen.core.history import Recorder, RunClock
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.inject import inject
from tracegen.faults.registry import ORIGIN_NEMESES
from tracegen.faults.schedule import PlannedFault

pytestmark = pytest.mark.deep

NODES = ("n1", "n2")
LABEL = ObjectLabel("text/plain", {"amberio-generation": "1"})
SHAPE = OriginShape("s3", "write_back")
Put = Callable[[str, str], Coroutine[Any, Any, None]]
"""Writes a key from a node, reads it, and ignores errors."""


def planned(nemesis: str, **more: Any) -> PlannedFault:
    spec = FaultSpec(nemesis, at_s=0.0, for_s=1.0, target="n1", share=1.0, late_s=0.3, delay_ms=350.0, **more)
    return PlannedFault(f"{nemesis}-1", spec, ("n1",), (), 0.0, spec.for_s, "seed")


async def nobody() -> str:
    raise AssertionError("this fault has a target")


async def injected(cluster: Any, nemesis: PlannedFault, root: Path, put: Put | None, clock: RunClock) -> Fault:
    """Inject the fault. If there is a `put`, both nodes write while it lasts."""
    recorder = Recorder(root / "history.ndjson", clock)

    async def write() -> None:
        await asyncio.sleep(0.02)
        if put is not None:
            await asyncio.gather(*(put(node, f"{node}-{number}") for node in NODES for number in range(3)))

    (injection, problem), _ = await asyncio.gather(inject(nemesis, cluster, recorder, nobody), write())
    recorder.close()
    assert problem is None
    return injection


OF_OTHER_REQUESTS = set(OF_S3) - {"origin_error"}
"""The faults that cannot hit a plain write or read. test_origin_routes.py sends the requests that they need."""
FAULTS = [planned(nemesis) for nemesis in ORIGIN_NEMESES if nemesis not in (*OF_OTHER_REQUESTS, "origin_bandwidth")]
FAULTS += [planned("origin_bandwidth", round_trip_ms=10.0), planned("origin_down", how="stall")]
BY_COUNT = [fault for fault in FAULTS if fault.spec.nemesis not in ("origin_down", "origin_slow")]


def name_of(fault: PlannedFault) -> str:
    return f"{fault.spec.nemesis}-{fault.spec.how}"


# -- real processes


def stubs(root: Path, origin: OriginShape = SHAPE) -> AbstractAsyncContextManager[ProcessCluster]:
    return stub_cluster(root, origin=origin)


class Processes:
    """A cluster of stubs with an origin, shared by all tests here, which break only the routes to the origin."""

    def __init__(self, cluster: ProcessCluster, runner: asyncio.Runner) -> None:
        self.cluster = cluster
        self.runner = runner

    @property
    def origin(self) -> ProxiedOrigin:
        assert isinstance(self.cluster.origin, ProxiedOrigin)
        return self.cluster.origin

    async def put(self, node: str, key: str) -> None:
        port = int(self.endpoint(node).rpartition(":")[2])
        connection = HttpConnection(HOST, port)
        try:
            headers = (("authorization", "AWS4-HMAC-SHA256 Credential=n/20260101/us-east-1/s3/aws4_request"),)
            await connection.request("PUT", f"/{BUCKET}/{key}", headers, b"body", 0.6)
            await connection.request("GET", f"/{BUCKET}/{key}", headers, None, 0.6)
        except (NotSent, Lost):
            pass
        finally:
            connection.close()

    def endpoint(self, node: str) -> str:
        """The origin's address in the node's configuration."""
        config = yaml.safe_load((self.cluster.system.cluster[node].home / "config.yaml").read_text())
        endpoint: str = config["archive"]["s3"]["endpoint"]
        return endpoint


@pytest.fixture(scope="module")
def processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Processes]:
    with asyncio.Runner(loop_factory=IdleTimeLoop) as runner:
        stack = stubs(tmp_path_factory.mktemp("stubs"))
        cluster = runner.run(stack.__aenter__())
        try:
            yield Processes(cluster, runner)
        finally:
            runner.run(stack.__aexit__(None, None, None))


@pytest.mark.parametrize("fault", FAULTS, ids=name_of)
def test_a_fault_on_a_nodes_route_to_the_origin_takes_effect_and_heals(
    fault: PlannedFault, processes: Processes, tmp_path: Path
) -> None:
    async def main() -> None:
        injection = await injected(processes.cluster, fault, tmp_path, processes.put, RunClock())
        assert injection.took_effect, injection.detail
        assert processes.origin.route("n1").faults == RouteFaults(late_s=processes.origin.route("n1").faults.late_s)
        assert processes.origin.route("n2").done.total() == 0
        assert (await processes.origin.probe_route("n1", 2.0)).result == "answered"

    processes.runner.run(main())


@pytest.mark.parametrize("fault", [FAULTS[0], FAULTS[1], FAULTS[2], FAULTS[-1]], ids=name_of)
def test_a_fault_that_hits_nothing_is_seen_not_to_take_effect(
    fault: PlannedFault, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # as if the node bypassed its proxy: the broken route is not the one in use
    monkeypatch.setattr(processes.origin._proxies["n1"], "way", processes.origin.route("n2"))
    put = None if fault in BY_COUNT else processes.put
    injection = processes.runner.run(injected(processes.cluster, fault, tmp_path, put, RunClock()))
    assert not injection.took_effect, injection.detail


def test_the_origin_outlives_its_nodes_and_ends_with_the_run(tmp_path: Path) -> None:
    async def main() -> None:
        async with stubs(tmp_path) as cluster:
            assert cluster.origin is not None
            world = Processes(cluster, asyncio.Runner())
            await world.put("n1", "kept")
            was = world.endpoint("n1")
            await cluster.kill("n1")
            await cluster.start_node("n1")
            assert world.endpoint("n1") == was
            assert "kept" in await cluster.origin.contents()
            server = world.origin._server.runner
            assert server.state() == "running"
        assert server.state() == "gone"
        (line,) = (tmp_path / "origin.ndjson").read_text().splitlines()
        assert '"key":"kept"' in line

    run_in_idle_time(main())


def test_a_directory_origin_is_inside_the_run_and_supports_no_faults(tmp_path: Path) -> None:
    async def main() -> None:
        async with stubs(tmp_path, OriginShape("directory", "write_through")) as cluster:
            assert (tmp_path / "origin").is_dir()
            config = yaml.safe_load((tmp_path / "config" / "n2" / "config.yaml").read_text())["archive"]
            assert config["archive_type"] == "directory" and config["directory"] == {"path": str(tmp_path / "origin")}
            recorder = Recorder(tmp_path / "history.ndjson", RunClock())
            injection, _ = await inject(planned("origin_down"), cluster, recorder, nobody)
            recorder.close()
            assert not injection.took_effect and "needs an origin of kind s3" in injection.detail

    run_in_idle_time(main())


# -- virtual time


class Simulated:
    """The parts of a cluster that a nemesis needs, with the simulated origin."""

    def __init__(self) -> None:
        self.loop = SimLoop()
        self.nodes = NODES
        self.origin = SimBucket(self.loop, random.Random(1), NODES, 5.0)

    async def put(self, node: str, key: str, body: bytes = b"body") -> None:
        bucket = open_bucket(self.origin, node, SimClock(self.loop), random.Random(1), OriginLimits(attempts_max=1))
        try:
            await asyncio.wait_for(bucket.put(key, body, metadata=LABEL.metadata), 0.2)
            await asyncio.wait_for(bucket.head(key), 0.2)
        except (OriginError, TimeoutError):
            pass

    def run(self, main: Coroutine[Any, Any, Any]) -> Any:
        asyncio.set_event_loop(self.loop)
        try:
            return self.loop.run_until_complete(main)
        finally:
            asyncio.set_event_loop(None)


@pytest.fixture
def simulated() -> Iterator[Simulated]:
    world = Simulated()
    yield world
    world.loop.let_go()


@pytest.mark.parametrize("fault", FAULTS, ids=name_of)
def test_a_simulated_fault_affects_only_its_target_and_heals(
    fault: PlannedFault, simulated: Simulated, tmp_path: Path
) -> None:
    async def main() -> None:
        clock = RunClock(simulated.loop.time, 0)
        injection = await injected(simulated, fault, tmp_path, simulated.put, clock)
        assert injection.took_effect, injection.detail
        assert simulated.origin.route("n2").done.total() == 0
        done = simulated.origin.route("n1").done.total()
        await simulated.put("n1", "after")
        assert simulated.origin.route("n1").done.total() == done
        held = await simulated.origin.contents()
        assert {"n2-0", "n2-1", "n2-2", "after"} <= held.keys()

    simulated.run(main())


@pytest.mark.parametrize("fault", BY_COUNT, ids=name_of)
def test_a_simulated_fault_that_no_request_hits_does_not_take_effect(
    fault: PlannedFault, simulated: Simulated, tmp_path: Path
) -> None:
    clock = RunClock(simulated.loop.time, 0)
    assert not simulated.run(injected(simulated, fault, tmp_path, None, clock)).took_effect


def test_a_simulated_late_write_arrives_after_a_later_one_unless_it_is_too_old_by_then(simulated: Simulated) -> None:
    async def main() -> None:
        way = simulated.origin.route("n1")
        for late_s, kept in ((1.0, "n1"), (30.0, "n2")):
            way.faults.late, way.faults.late_s = 1.0, late_s
            await simulated.put("n1", "key", b"n1")
            assert simulated.origin.late == 1
            await simulated.put("n2", "key", b"n2")
            while simulated.origin.late:  # noqa: ASYNC110 # there is no event to wait for
                await asyncio.sleep(0.1)
            await asyncio.sleep(0.1)
            held = await simulated.origin.contents()
            assert held["key"].sha256 == hashlib.sha256(kept.encode()).hexdigest()

    simulated.run(main())


def test_requests_left_without_a_response_end_with_the_fault(simulated: Simulated) -> None:
    async def main() -> None:
        simulated.origin.route("n1").faults.outage = "silent"
        asked = asyncio.ensure_future(simulated.origin.probe_route("n1", 60.0))
        await asyncio.sleep(1.0)
        simulated.origin.route("n1").faults.outage = None
        simulated.origin.end_hanging_requests("n1")
        crossing = await asked
        assert crossing.result == "broken" and crossing.took_ms < 1500

    simulated.run(main())
