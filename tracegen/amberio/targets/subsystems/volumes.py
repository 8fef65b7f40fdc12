"""The target `volumes`, which simulates a block volume on a random cluster under random faults.

Two hosts compete for the volume, each through any node. Meanwhile, an operator takes snapshots, reads the snapshots,
their clones and the live volume, compacts the volume, and collects garbage. At the end, all nodes lose power, and
everything is read again. The run's directory receives the clients' history, and the events for `checker verify`.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from checker.run.provenance.copies import write_run_file
from checker.systems.blocks import BlockRequest
from impl.base.errors import AmberioError, ChecksumMismatch
from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.log.objects import VolumeLayout
from impl.components.volumes.service import VolumeService
from impl.components.volumes.settings import VolumeSettings
from impl.tracing.tracer import SharedTrace
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.cluster.sim.environment import SimRandom
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.generator.base import draw
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.simulator import TIMEOUT_S
from tracegen.backends.sim.loop import Owner
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.core.run_paths import RunPaths
from tracegen.faults.inject import inject_and_heal
from tracegen.faults.registry import NEMESES, ORIGIN_NEMESES
from tracegen.faults.schedule import PlannedFault, plan
from tracegen.faults.timetable import Timetable
from tracegen.systems.block.load import BLOCK_BYTES, WEIGHTS, BlockLoad, DeviceError, span_of

MANIFEST: Final = "spec/volume/manifest.toml"
NAME: Final = "disk"
BLOCKS: Final = 20
"""The number of blocks in the volume. Together they are just too large for a head, so some extents become parts."""
THINK_S: Final = 0.25
RECOVERY_S: Final = 60.0

Work = Callable[[VolumeService], Awaitable[object]]


def drawn_scenario(seed: int) -> AmberioScenario:
    """Return the cluster and the faults of a seed. The scenario's own load is not used."""
    return draw(seed)


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Simulate a block volume under a case's faults, write the run directory, and return the checked result."""
    scenario = drawn_scenario(case.seed) if isinstance(case.scenario, str) else case.scenario
    run_paths.make()
    needs_traces = any(fault.nemesis == "disk_restored" for fault in scenario.faults)
    shape = dataclasses.replace(scenario.cluster, limits="usual")
    with simulation(case.seed, scenario.duration_s + TIMEOUT_S) as sim:
        cluster = SimCluster(shape, run_paths, sim.loop, str(case.seed), trace=needs_traces)
        sim.at_exit(cluster.close)
        run = _Run(scenario, cluster)
        errors = sim.errors_of(run.execute())
        problems, events = [*run.problems, *errors], b"".join(run.events)
    history = run.load.history
    run.load.save(run_paths.history)
    (run_paths.root / "volumes.ndjson").write_bytes(events)
    write_run_file(run_paths.root, {"manifest": MANIFEST, "seed": case.seed, "problems": problems})
    verdict, _ = check_run(run_paths)
    counts = {"responses": sum(each.return_us is not None for each in history), "attachments": events.count(b'"Claim"')}
    return RunResult(verdict=verdict, counts=counts, injected=run.injected, effective=run.effective)


class _Device:
    """A block device that passes each request to a function, and converts the server's errors to DeviceError.

    A checksum mismatch is also recorded in `problems`.
    """

    abilities: Collection[str] = (*WEIGHTS, "fua")

    def __init__(self, execute: Callable[[BlockRequest, bytes], Awaitable[bytes]], problems: list[str]) -> None:
        self._execute = execute
        self._problems = problems

    async def execute(self, request: BlockRequest, content: bytes) -> bytes:
        try:
            return await self._execute(request, content)
        except AmberioError as error:
            if isinstance(error, ChecksumMismatch):
                self._problems.append(f"{request}: {error}")
            raise DeviceError(str(error)) from None


class _Run:
    def __init__(self, scenario: AmberioScenario, cluster: SimCluster) -> None:
        self.load = BlockLoad(BLOCKS, scenario.seed, RunClock(cluster.loop.time).now_us)
        self.events: list[bytes] = []
        self.problems: list[str] = []
        self.injected, self.effective = Counter[str](), Counter[str]()
        self._scenario = scenario
        self._cluster = cluster
        self._rng = rng = random.Random(f"{scenario.seed}/volumes")
        self._settings = VolumeSettings(cache_bytes=rng.choice((0, 10**5, 10**7)), timeout_s=rng.choice((0.2, 5)))
        self._services: dict[Owner | None, VolumeService] = {}
        self._sessions = itertools.count(1)
        self._kept: dict[str, bytes] = {}
        self._is_over = False

    async def execute(self) -> None:
        """Create the volume, use it under the scenario's faults, cut the power of all nodes, and read it back."""
        cluster, pick = self._cluster, self._rng.choice
        await cluster.start()
        layout = VolumeLayout(
            pick((3, 8, 32)), pick((0, 9000, 10**5)), pick((20_480, 10**6)), pick((7, 20)) * BLOCK_BYTES, 3, 1
        )
        size_bytes = BLOCKS * BLOCK_BYTES  # The cache is on, because flushes would otherwise have nothing to do.
        await self._insist(lambda service: service.operations.create(NAME, size_bytes, layout, write_through=False))
        actors = ((self._host, 0.1), (self._host, pick((2.0, 8.0))), (self._view, 1.5), (self._collect, 3.0))
        acting = asyncio.gather(*(self._repeat(*actor) for actor in actors))
        faults = [each for each in plan(self._scenario, self._scenario.seed) if each.spec.nemesis not in ORIGIN_NEMESES]
        await asyncio.gather(asyncio.sleep(self._scenario.duration_s), *map(self._inject, faults))
        self._is_over = True
        self.problems += cluster.unexpected_deaths()
        for name in cluster.nodes:
            await cluster.cut_power(name)
        acting.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await acting
        await asyncio.gather(*map(cluster.start_node, cluster.nodes))
        await self._insist(self._read_back)

    async def _inject(self, fault: PlannedFault) -> None:
        await asyncio.sleep(fault.start_s)
        until_s = self._cluster.loop.time() + fault.spec.for_s
        nemesis = NEMESES[fault.spec.nemesis](
            cluster=self._cluster, spec=fault.spec, nodes=fault.nodes, links=fault.links, end_s=until_s, seed=fault.seed
        )
        effect, problem = await inject_and_heal(nemesis, fault, Timetable())
        self.injected[fault.spec.nemesis] += 1
        self.effective[fault.spec.nemesis] += effect.took_effect
        self.problems += [problem] if problem else []

    async def _repeat(self, work: Work, interval_s: float) -> None:
        while not self._is_over:
            await asyncio.sleep(self._rng.uniform(0, interval_s))
            await self._at_any_node(work)

    async def _insist(self, work: Work) -> None:
        """Retry work on random nodes until it succeeds, which it must because no fault is active.

        Raises:
            HarnessError: The work still fails after `RECOVERY_S`, or fails in a run that already has problems.
        """
        end_s = self._cluster.loop.time() + RECOVERY_S
        while why := await self._at_any_node(work):
            if self._cluster.loop.time() > end_s or self.problems:
                raise HarnessError(f"the volume cannot be used, though all faults are healed: {why}")
            await asyncio.sleep(1.0)

    async def _at_any_node(self, work: Work) -> str:
        """Run work on a random node, and return the reason for its failure, or "" if it succeeded."""
        node = self._cluster.sim_node(self._rng.choice(self._cluster.nodes))

        async def attempt() -> str:
            try:
                await work(self._service(node))
            except (AmberioError, DeviceError) as error:
                return repr(error)
            return ""

        why = await node.run(attempt()) if node.is_serving else None
        return f"{node.name} is down" if why is None else why

    def _service(self, node: SimNode) -> VolumeService:
        if (inside := node.inside()) is None:
            raise DeviceError(f"{node.name} is stopping")
        if node.owner not in self._services:
            trace = SharedTrace(self.events.append, node.name)
            service = VolumeService(
                inside.running.node,
                self._settings,
                node.clock,
                SimRandom(self._rng),
                inside.server.checkpoints.extents.fetch,
                trace,
            )
            self._services[node.owner] = service
            for task in service.tasks:
                task.start()
        return self._services[node.owner]

    async def _host(self, service: VolumeService) -> None:
        """Take the volume by force, and use it until a request fails."""
        gateway, session = service.gateway, next(self._sessions)
        await gateway.attach(NAME)
        async with gateway.open(await gateway.find(NAME, None), wait_s=0) as disk:
            device = _Device(lambda request, content: _execute(disk, request, content), self.problems)

            async def client() -> None:
                while True:
                    if not await self.load.perform(device, self.load.draw(self._rng, session, device.abilities)):
                        return
                    await asyncio.sleep(THINK_S * self._rng.random() ** 3)

            async def compact() -> None:
                await asyncio.sleep(self._rng.random())
                with contextlib.suppress(AmberioError):
                    await gateway.compact(disk.volume, disk.writer)

            await self.load.perform(device, self.load.everything(session))
            if self._rng.random() < 0.3:
                await self.load.perform(device, self.load.everything(session, "write"))
            await asyncio.gather(client(), client(), compact())

    async def _view(self, service: VolumeService) -> None:
        """Read the volume beside its writer: directly, in a new snapshot, or in a clone that outlives its snapshot."""
        session, how = next(self._sessions), self._rng.choice(("live", "snapshot", "clone"))

        async def read(request: BlockRequest, content: bytes) -> bytes:
            if how == "live":
                return await _read(service, f"{NAME}@live")
            name = (await service.operations.snapshot(NAME, f"s{session}")).name
            if how == "clone":
                await service.operations.clone(NAME, name, name)
                await service.operations.delete_snapshot(NAME, name)
            export = f"{name}@live" if how == "clone" else f"{NAME}@{name}"
            return self._kept.setdefault(export, await _read(service, export))

        await self.load.perform(_Device(read, self.problems), self.load.everything(session))

    async def _collect(self, service: VolumeService) -> None:
        await service.collector.collect()

    async def _read_back(self, service: VolumeService) -> None:
        """Check that no snapshot or clone has changed, and that the volume is readable without an operator's help."""
        for export, content in self._kept.items():
            if await _read(service, export) != content:
                self.problems.append(f"{export} has changed")
        device = _Device(lambda request, content: _read(service, NAME), self.problems)
        if not await self.load.perform(device, self.load.everything(next(self._sessions))):
            raise DeviceError("it cannot be attached and read")


async def _read(service: VolumeService, name: str) -> bytes:
    async with service.gateway.open(await service.gateway.find(name, None)) as disk:
        return await disk.read(0, disk.size_bytes)


async def _execute(disk: VolumeDevice, request: BlockRequest, content: bytes) -> bytes:
    start, length = span_of(request)
    match request.kind:
        case "read":
            return await disk.read(start, start + length)
        case "write":
            await disk.write(start, content, request.fua)
        case "flush":
            await disk.flush()
        case _:
            await disk.discard(start, start + length)
    return b""
