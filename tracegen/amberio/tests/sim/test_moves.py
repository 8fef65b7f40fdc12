"""Moves in a simulated cluster, in sequences that random faults are unlikely to produce."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import permutations
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from impl.base.errors import AmberioError, InvalidArgument, MembershipConflict, NoQuorum, OutcomeUnknown
from impl.base.model import CONTROL_START, INLINE_BODY_BYTES_MAX, Head
from impl.cluster import wire
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.node.membership import moves
from impl.node.membership.changes import MembershipChange, NodeChange, PaceChange
from impl.node.membership.register import PATH
from impl.node.runtime import NodeRuntime
from impl.protocol.membership import Membership, finished
from impl.protocol.operations import Condition
from impl.storage.register_cache import RegisterCache
from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate


class Body:
    """A body that arrives in one piece."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes: int | None = size_bytes
        self._pieces = [b"", bytes(size_bytes)]

    async def read(self) -> bytes:
        return self._pieces.pop()


class Operated(SimCluster):
    """A cluster with an operator and a writer at n1."""

    def running(self, node: str = "n1") -> NodeRuntime:
        inside = self.sim_node(node).inside()
        assert inside is not None
        return inside.running

    async def change(self, *nodes: NodeChange) -> None:
        """Request a membership change, and wait until the slots have moved."""
        await self.ask_for(*nodes)
        await self.until(lambda now: now.is_stable)

    async def ask_for(self, *nodes: NodeChange) -> None:
        await self.sim_node("n1").run(self.running().moves.changes.change(MembershipChange(nodes)))

    async def set_pace(self, pace: PaceChange) -> None:
        await self.sim_node("n1").run(self.running().moves.changes.set_pace(pace))

    async def until(self, holds: Callable[[Membership], object]) -> None:
        end_s = self.loop.time() + 10
        while not holds(self.running().node.membership()):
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


def run(
    shape: ClusterShape,
    directory: Path,
    script: Callable[[Operated], Awaitable[None]],
    advanced: AdvancedSettings = ADVANCED_DEFAULTS,
) -> None:
    loop = SimLoop(120)
    cluster = Operated(shape, RunPaths(directory), loop, "1", trace=False, advanced=advanced)

    async def main() -> None:
        await cluster.start()
        await asyncio.sleep(2)  # a node that starts assumes that it has granted all leases
        await script(cluster)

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

    async def script(cluster: Operated) -> None:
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

    run(ClusterShape(factor=1, min_write_replicas=1, slots=1), tmp_path, script)


@pytest.mark.parametrize("damage", ["flip_bit", "make_unreadable"])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_damaged_copy_of_a_part_does_not_stop_a_move(damage: str, is_replaced: bool, tmp_path: Path) -> None:
    """Either other replicas have the part, or none has, and the object was written again."""

    async def script(cluster: Operated) -> None:
        await cluster.put("large", INLINE_BODY_BYTES_MAX + 1)
        await asyncio.sleep(0.5)
        for node in ("n1", "n2", "n3") if is_replaced else ("n1",):
            assert getattr(cluster.disk(node), damage)()
        if is_replaced:
            await cluster.put("large", 1)
        await cluster.change(NodeChange("n4", "active", "n4:1"), NodeChange("n3", "leaving"))
        assert len(cluster.sim_node("n4").parts()) == (0 if is_replaced else 1)

    run(ClusterShape(nodes=4, spares=1, slots=1), tmp_path, script)


def test_a_move_restores_the_copy_that_a_staying_replica_has_lost(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        await cluster.put("large", INLINE_BODY_BYTES_MAX + 1)
        await asyncio.sleep(0.5)
        assert cluster.disk("n2").flip_bit()
        await cluster.change(NodeChange("n4", "active", "n4:1"), NodeChange("n3", "leaving"))
        entry = await cluster.sim_node("n1").run(cluster.running().moves.ledger.of_path("large"))
        assert entry is not None and entry.missing == ()

    run(ClusterShape(nodes=4, spares=1, slots=1), tmp_path, script)


def test_a_repairing_count_of_copies_does_not_reuse_a_read_only_count(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        async def count_twice() -> None:
            for repairs in (False, True):
                cluster.running().moves.count_copies(repairs=repairs)

        await cluster.put("large", INLINE_BODY_BYTES_MAX + 1)
        await asyncio.sleep(0.5)
        assert cluster.disk("n2").flip_bit()
        ledger = cluster.running().moves.ledger
        await cluster.sim_node("n1").run(count_twice())
        await cluster.until(lambda _: ledger.latest.ended_ms)
        assert (ledger.latest.objects, ledger.latest.short) == (1, 0)

    run(ClusterShape(slots=1), tmp_path, script)


def test_the_ledger_counts_an_object_whose_only_row_is_corrupt_as_lost(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        async def count() -> None:
            cluster.running().moves.count_copies(repairs=True)

        await cluster.put("only", 1)
        await cluster.kill("n1")
        assert await cluster.corrupt_table_rows("n1", "1", "registers") == 1
        await cluster.start_node("n1")
        ledger = cluster.running().moves.ledger
        await cluster.sim_node("n1").run(count())
        await cluster.until(lambda _: ledger.latest.ended_ms)
        assert [(each.path, each.verified) for each in ledger.latest.examples] == [("only", ())]
        assert [await cluster.sim_node("n1").run(ledger.of_path("only"))] == ledger.latest.examples

    run(ClusterShape(nodes=1, factor=1, min_write_replicas=1, slots=1), tmp_path, script)


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_corrupt_row_that_is_rewritten_from_memory_during_a_count_is_not_lost(nodes: int, tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        await cluster.put("cached", 1)
        await asyncio.sleep(0.5)
        with patch.object(RegisterCache, "drop"):  # The registers stay in memory.
            for node in cluster.nodes:
                cluster.corrupt_paths(node, "cached")
        ledger = cluster.running().moves.ledger
        ledger.latest.factor = nodes
        await cluster.sim_node("n1").run(ledger.count(()))
        assert (ledger.latest.objects, ledger.latest.lost) == (1, 0)

    run(ClusterShape(nodes=nodes, factor=nodes, min_write_replicas=nodes // 2 + 1, slots=1), tmp_path, script)


@pytest.mark.parametrize("change", [NodeChange("n1", "dead"), NodeChange("n1", "leaving")], ids=["dead", "retired"])
def test_a_node_that_is_no_longer_a_member_stores_no_new_parts(change: NodeChange, tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        replacement = MembershipChange((NodeChange("n4", "active", "n4:1"), change))
        await cluster.sim_node("n2").run(cluster.running("n2").moves.changes.change(replacement))
        await cluster.until(lambda now: "n1" not in now.serving)
        for number in range(1, 4):
            with pytest.raises(AmberioError):
                await cluster.put("large", INLINE_BODY_BYTES_MAX + number)
        assert len(cluster.sim_node("n1").parts()) == 0

    run(ClusterShape(nodes=4, spares=1, slots=1), tmp_path, script)


def test_a_node_that_never_starts_does_not_hold_up_the_repair_of_a_dead_one(tmp_path: Path) -> None:

    async def script(cluster: Operated) -> None:
        await cluster.kill("n5")
        await cluster.ask_for(NodeChange("n5", "active", "n5:1"))
        await cluster.kill("n4")
        assert any("n4" in group.nodes for group in cluster.running().node.membership().groups)
        await cluster.ask_for(NodeChange("n4", "dead"))
        await cluster.until(lambda now: all(set(group.nodes) == {"n1", "n2", "n3"} for group in now.groups))
        await cluster.start_node("n5")
        await cluster.until(lambda now: now.is_stable)

    run(ClusterShape(nodes=5, spares=1, slots=4), tmp_path, script, AdvancedSettings(receiver_wait_s=1))


def test_an_invalid_membership_change_is_refused(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        for address in ("a..b:80", "0.0.0.0:80", "[]:80", ":::1", "x:80\n", "x:0", "x:65536", "x"):
            with pytest.raises(InvalidArgument, match="cannot be dialled"):
                await cluster.ask_for(NodeChange("n9", "active", address))
        with pytest.raises(InvalidArgument, match="printable"):
            await cluster.ask_for(NodeChange("n1", rack="\x1b[2J"))
        with pytest.raises(MembershipConflict, match="n2 is a member already"):
            await cluster.ask_for(NodeChange("n1", "leaving"), NodeChange("n2", "active", replaces="n1"))
        await cluster.ask_for(NodeChange("n8", "active", "[::1]:80"))
        with pytest.raises(MembershipConflict, match="n8 has the address"):
            await cluster.ask_for(NodeChange("n9", "active", "[::1]:80"))
        await cluster.ask_for(NodeChange("n8", "dead"), NodeChange("n9", "active", "[::1]:80"))

    run(ClusterShape(nodes=4, slots=1), tmp_path, script)


def test_an_outage_of_the_whole_network_does_not_count_towards_the_death_of_a_node(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        await cluster.set_pace(PaceChange(dead_after_s=12))
        cluster.isolate(*cluster.nodes)
        await asyncio.sleep(25)
        cluster.isolate("n4")
        await asyncio.sleep(8)
        assert "n4" in cluster.running().node.membership().serving
        await asyncio.sleep(12)
        assert "n4" not in cluster.running().node.membership().serving

    run(ClusterShape(nodes=4, slots=1), tmp_path, script)


@pytest.mark.parametrize("may_have_finished", [False, True])
def test_a_sole_move_target_recovers_from_disk_loss_unless_the_move_may_have_finished(
    may_have_finished: bool, tmp_path: Path
) -> None:
    """The membership's own slot is moving, so without the receiver's vote not even the move can be abandoned."""

    async def script(cluster: Operated) -> None:
        await cluster.put("kept", 1)
        await cluster.ask_for(NodeChange("n2", "active", "n2:1", weight=1e9))
        await cluster.until(lambda now: now.move)
        await cluster.set_pace(PaceChange(is_paused=True))
        write = partial(cluster.running().node.put, PATH, write_id=None, content_type="")
        await cluster.sim_node("n1").run(write(b"", condition=Condition("absent")))  # so that it holds promises
        await cluster.kill("n2")
        if may_have_finished:
            now = cluster.running().node.membership()
            body = wire.encode(replace(finished(now), epoch=now.epoch + 1))
            with pytest.raises(OutcomeUnknown):
                await cluster.sim_node("n1").run(write(body, condition=Condition()))
        await cluster.lose_disk("n2")
        await cluster.start_node("n2")
        await asyncio.sleep(3)
        if may_have_finished:
            with pytest.raises(NoQuorum):
                await cluster.head("n2", "kept")
            return
        await cluster.set_pace(PaceChange(is_paused=False))
        await cluster.until(lambda now: now.is_stable)
        await cluster.kill("n1")
        assert await cluster.head("n2", "kept") is not None

    run(ClusterShape(nodes=2, spares=1, factor=1, min_write_replicas=1, slots=1), tmp_path, script)


def test_if_writes_need_all_replicas_a_node_is_replaced_only_under_its_name(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        await cluster.put("kept", 1)
        with pytest.raises(MembershipConflict, match="on an empty disk"):
            await cluster.ask_for(NodeChange("n3", "dead"))
        await cluster.kill("n3")
        await cluster.lose_disk("n3")
        await cluster.start_node("n3")
        await asyncio.sleep(2)
        await cluster.put("later", 1)
        assert await cluster.head("n3", "kept") is not None

    run(ClusterShape(min_write_replicas=3, slots=1), tmp_path, script)


@pytest.mark.deep
def test_a_move_yields_to_busy_clients_but_goes_on(tmp_path: Path) -> None:
    took_s = []

    async def script(cluster: Operated, is_busy: bool) -> None:
        async def read() -> None:
            while is_busy:
                await cluster.head("n2", "0")

        await asyncio.gather(*(cluster.put(str(number), 1) for number in range(100)))
        await cluster.ask_for(NodeChange("n4", "active", "n4:1"), NodeChange("n3", "leaving"))
        reading, progress = asyncio.create_task(read()), cluster.running("n4").moves.progress
        await cluster.until(lambda _: progress.paths >= 80)
        began_s = cluster.loop.time()
        await cluster.until(lambda _: progress.paths >= 100)
        took_s.append(cluster.loop.time() - began_s)
        reading.cancel()

    for is_busy in (False, True):
        run(
            ClusterShape(nodes=4, spares=1, slots=1),
            tmp_path / str(is_busy),
            partial(script, is_busy=is_busy),
            AdvancedSettings(read_concurrency=1),
        )
    assert took_s[1] > 3 * took_s[0], "in virtual time"
