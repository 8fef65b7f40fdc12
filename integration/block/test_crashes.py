"""`tracegen block` against real nodes that are killed, cut off or lose power; TLC replays what the nodes did."""

import asyncio
import json
from contextlib import AsyncExitStack
from functools import partial
from itertools import permutations
from pathlib import Path

import pytest

from checker.systems.amberio.model import VOLUME_GUARANTEES
from checker.systems.blocks import Guarantee, find_anomalies
from checker.verify import Options, verify
from integration.block.nodes import BlockNodes
from integration.support.cluster import running
from integration.support.packages import need
from tracegen.amberio.targets.subsystems.volumes import MANIFEST
from tracegen.backends.disk.power import powered_disk
from tracegen.backends.proxy import HOST, LoopbackWire, Proxy
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.run import record
from tracegen.systems.block.device import BlockPlan, BlockServer, requests_of
from tracegen.systems.block.iscsi import IscsiDevice
from tracegen.systems.block.nbd import NbdDevice

pytestmark = pytest.mark.deep


class Faults:
    """Nodes on disks that can lose power, and links that can be cut. Clients connect to `gateway` next."""

    def __init__(self, nodes: BlockNodes) -> None:
        self.nodes = nodes
        self.gateway = "n1"
        (run_paths := RunPaths(nodes.root)).make()
        self._disks = [powered_disk(run_paths, node) for node in nodes.names]
        self._wires = {pair: LoopbackWire(*pair) for pair in permutations(nodes.names, 2) if "n1" in pair}

    async def start(self, stack: AsyncExitStack) -> None:
        for disk in self._disks:
            stack.push_async_callback(disk.unmount)
            try:
                await disk.mount()
            except HarnessError as error:
                pytest.skip(str(error))
        self.nodes.routes = routes = {node: {} for node in self.nodes.names}
        for (source, target), wire in self._wires.items():
            await (proxy := Proxy(wire, self._wires[target, source], (HOST, self.nodes.ports[target]))).open()
            stack.callback(proxy.close)
            routes[source][target] = "{}:{}".format(*proxy.address)
        stack.callback(self.nodes.close)
        await asyncio.to_thread(self.nodes.start)

    async def cut_the_gateway_off(self) -> None:
        for wire in self._wires.values():
            wire.stall()
        self.gateway = "n2"

    async def deliver_what_was_held_back(self) -> None:
        for wire in self._wires.values():
            wire.open()

    async def kill_another_node(self) -> None:
        self.nodes.kill("n3")

    async def cut_all_power(self) -> None:
        for disk in self._disks:
            disk.hold()
        self.nodes.close()
        for disk in self._disks:
            await disk.cut()
        await asyncio.to_thread(self.nodes.start)

    async def kill_the_gateway(self) -> None:
        self.nodes.kill(self.gateway)
        self.gateway = "n3"


def test_a_volume_keeps_its_promises_and_its_trace_is_a_behaviour_of_the_spec(tmp_path: Path) -> None:
    (directory := tmp_path / "run").mkdir()
    faults = Faults(nodes := BlockNodes(tmp_path, 3, volumes={"trace_file": str(directory / "volumes.ndjson")}))
    waiting = [faults.cut_the_gateway_off, faults.deliver_what_was_held_back, faults.kill_another_node]
    waiting += [faults.cut_all_power, faults.kill_the_gateway]
    plan = BlockPlan(rounds=len(waiting), requests=80, blocks=32, timeout_s=180)

    async def execute() -> None:
        async with AsyncExitStack() as stack:
            await faults.start(stack)
            await asyncio.to_thread(nodes.ask_as, "root", "PUT", "/_admin/v1/volumes/disk?size_bytes=1048576", b"")
            loop = asyncio.get_running_loop()
            system = BlockServer(
                plan,
                lambda: NbdDevice.connect(nodes.nbd("disk", faults.gateway)),
                lambda: asyncio.run_coroutine_threadsafe(waiting.pop(0)(), loop).result(),
            )
            await record(system, system.scenario, RunPaths(tmp_path / "clients"))

    asyncio.run(execute())
    RunPaths(tmp_path / "clients").history.rename(directory / "history.ndjson")
    (directory / "run.json").write_text(json.dumps({"manifest": MANIFEST}))
    verdict = verify(directory, Options(jvms=1))
    assert verdict.status == "accepted" and verdict.replay.canary and verdict.events > 500, verdict


def test_by_iscsi_every_answered_write_survives_the_node(tmp_path: Path) -> None:
    need("iscsi-ls=libiscsi-bin")
    nodes = BlockNodes(tmp_path, 1)

    def crash() -> None:
        nodes.kill("n1")
        nodes.start()

    run_paths = RunPaths(tmp_path / "run")
    system = BlockServer(BlockPlan(rounds=2, timeout_s=180), partial(IscsiDevice.connect, nodes.iscsi("disk")), crash)
    with running(nodes):
        nodes.do("volumes create disk 1G")
        asyncio.run(record(system, system.scenario, run_paths))
    assert find_anomalies(requests_of(run_paths), {*VOLUME_GUARANTEES, Guarantee.WRITE_THROUGH}) == []
    assert {each.kind for each in requests_of(run_paths) if each.return_us} == {"read", "write", "flush", "trim"}
