"""`tracegen block` against real nodes that are killed, frozen and cut off; TLC replays what the nodes did."""

import asyncio
import json
import os
import signal
from functools import partial
from pathlib import Path

import pytest

from checker.consistency.blocks import OF_VOLUMES, Claim, judge
from checker.verify import Options, verify
from integration.block.nodes import BlockNodes
from integration.cluster import running
from integration.packages import need
from tracegen.backend.sim.volumes import MANIFEST
from tracegen.block.iscsi import IscsiDevice
from tracegen.block.nbd import NbdDevice
from tracegen.block.run import Plan, Run

pytestmark = pytest.mark.deep


class Faults:
    """Each is a way to end a round. `gateway` is the node that clients connect to next."""

    def __init__(self, nodes: BlockNodes) -> None:
        self.nodes = nodes
        self.gateway = "n1"

    def kill_the_gateway(self) -> None:
        self.nodes.kill("n1")
        self.gateway = "n2"

    def kill_another_node(self) -> None:
        self.nodes.start("n1")
        self.nodes.kill("n3")

    def freeze_the_gateway(self) -> None:
        """It keeps its cache and its requests in flight, and the others hear nothing of it, as in a partition."""
        self.nodes.start("n3")
        os.kill(self.nodes.pid("n2"), signal.SIGSTOP)
        self.gateway = "n3"

    def thaw_the_former_gateway(self) -> None:
        os.kill(self.nodes.pid("n2"), signal.SIGCONT)

    def kill_all(self) -> None:
        self.nodes.close()
        self.nodes.start()
        self.gateway = "n1"


def test_a_volume_keeps_its_promises_and_its_trace_is_a_behaviour_of_the_spec(tmp_path: Path) -> None:
    (directory := tmp_path / "run").mkdir()
    faults = Faults(nodes := BlockNodes(tmp_path, 3, volumes={"trace_file": str(directory / "volumes.ndjson")}))
    waiting = [faults.kill_the_gateway, faults.kill_another_node, faults.freeze_the_gateway]
    waiting += [faults.thaw_the_former_gateway, faults.kill_all]

    async def crash() -> None:
        waiting.pop(0)()  # blocks the clients, so that the trace does not grow while a node starts

    plan = Plan(rounds=len(waiting), requests=100, blocks=32, patience_s=180)
    run = Run(plan, lambda: NbdDevice.connect(nodes.nbd("disk", faults.gateway)), crash)
    with running(nodes):
        nodes.do("volumes create disk 1G")
        asyncio.run(run.carry_out())
    run.load.save(directory / "history.ndjson")
    (directory / "run.json").write_text(json.dumps({"manifest": MANIFEST}))
    verdict = verify(directory, Options(jvms=1))
    assert verdict.status == "accepted" and verdict.canary and verdict.events > 500, verdict


def test_by_iscsi_every_answered_write_survives_the_node(tmp_path: Path) -> None:
    need("iscsi-ls=libiscsi-bin")
    nodes = BlockNodes(tmp_path, 1)

    async def crash() -> None:
        Faults(nodes).kill_all()

    run = Run(Plan(rounds=2, patience_s=180), partial(IscsiDevice.connect, nodes.iscsi("disk")), crash)
    with running(nodes):
        nodes.do("volumes create disk 1G")
        asyncio.run(run.carry_out())
    assert judge(run.load.history, {*OF_VOLUMES, Claim.WRITE_THROUGH}) == []
    assert {each.kind for each in run.load.history if each.return_us} == {"read", "write", "flush", "trim"}
