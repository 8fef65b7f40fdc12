"""Moves in a simulated cluster, in sequences that random faults are unlikely to produce."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import permutations
from pathlib import Path

import pytest

from impl.errors import NoQuorum
from impl.model import CONTROL_START, INLINE_BODY_BYTES_MAX, Head
from impl.node.life.running import Running
from impl.node.moving import moves
from impl.node.moving.changes import MembershipChange, NodeChange, PaceChange
from impl.protocol.change import Condition
from tracegen.backend.sim.cluster import SimCluster
from tracegen.backend.sim.loop import SimLoop
from tracegen.places import RunPlaces
from tracegen.scenario import ClusterShape


class Body:
    """A body that arrives in one piece."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes: int | None = size_bytes
        self._pieces = [b"", bytes(size_bytes)]

    async def read(self) -> bytes:
        return self._pieces.pop()


class Operated(SimCluster):
    """A cluster with an operator and a writer at n1."""

    def running(self, node: str = "n1") -> Running:
        inside = self.sim_node(node).inside()
        assert inside is not None
        return inside.running

    async def change(self, *nodes: NodeChange) -> None:
        """Returns once the slots have moved."""
        await self.sim_node("n1").run(self.running().moves.changes.change(MembershipChange(nodes)))
        end_s = self.loop.time() + 10
        while not self.running().node.membership().is_settled:
            assert self.loop.time() < end_s, [self.running(node).moves.progress.trouble for node in self.nodes]
            await asyncio.sleep(0.01)

    async def put(self, path: str, size_bytes: int) -> None:
        put = self.running().node.put(path, Body(size_bytes), condition=Condition(), write_id=None, content_type="")
        await self.sim_node("n1").run(put)

    async def head(self, node: str, path: str) -> Head | None:
        return await self.sim_node(node).run(self.running(node).node.head(path))

    def isolate(self, *nodes: str) -> None:
        """Cut the links of these nodes, and repair all others."""
        for pair in permutations(self.nodes, 2):
            if set(pair).isdisjoint(nodes):
                self.wire(*pair).open()
            else:
                self.wire(*pair).cut()


def run(shape: ClusterShape, directory: Path, story: Callable[[Operated], Awaitable[None]]) -> None:
    loop = SimLoop(120)
    cluster = Operated(shape, RunPlaces(directory), loop, "1", trace=False)

    async def main() -> None:
        await cluster.start()
        await asyncio.sleep(2)  # a node that starts assumes that it has granted all leases
        await story(cluster)

    try:
        loop.run_until_complete(main())
        assert not loop.errors
    finally:
        cluster.close()
        loop.let_go()


def test_no_read_lease_outlasts_a_move(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The path has no row, so the move recalls nothing; and its new replica has granted nothing."""
    monkeypatch.setattr(moves, "EVERY_S", 0.02)
    path = CONTROL_START + "leased"

    async def story(cluster: Operated) -> None:
        await cluster.change(NodeChange("n1", weight=1e4))
        for _ in range(2):  # only what a replica has cached is leased
            await asyncio.sleep(0.1)
            await cluster.head("n3", path)
        cluster.isolate("n3")
        assert await cluster.head("n3", path) is None
        await cluster.change(NodeChange("n2", weight=1e9))
        await cluster.put(path, 1)
        with suppress(NoQuorum):
            assert await cluster.head("n3", path) is not None

    run(ClusterShape(factor=1, min_write_replicas=1, slots=1), tmp_path, story)


@pytest.mark.parametrize("damage", ["rot", "spoil"])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_damaged_copy_of_a_part_does_not_stop_a_move(damage: str, is_replaced: bool, tmp_path: Path) -> None:
    """Either other replicas have the part, or none has, and the object was written again."""

    async def story(cluster: Operated) -> None:
        await cluster.put("large", INLINE_BODY_BYTES_MAX + 1)
        await asyncio.sleep(0.5)
        for node in ("n1", "n2", "n3") if is_replaced else ("n1",):
            assert getattr(cluster.disk(node), damage)()
        if is_replaced:
            await cluster.put("large", 1)
        await cluster.change(NodeChange("n4", "active", "n4:1"), NodeChange("n3", "leaving"))
        assert len(cluster.sim_node("n4").parts()) == (0 if is_replaced else 1)

    run(ClusterShape(nodes=4, spares=1, slots=1), tmp_path, story)


def test_an_outage_of_the_whole_network_does_not_count_towards_the_death_of_a_node(tmp_path: Path) -> None:
    async def story(cluster: Operated) -> None:
        await cluster.sim_node("n1").run(cluster.running().moves.changes.set_pace(PaceChange(dead_after_s=12)))
        cluster.isolate(*cluster.nodes)
        await asyncio.sleep(25)
        cluster.isolate("n4")
        await asyncio.sleep(8)
        assert "n4" in cluster.running().node.membership().serving
        await asyncio.sleep(12)
        assert "n4" not in cluster.running().node.membership().serving

    run(ClusterShape(nodes=4, slots=1), tmp_path, story)
