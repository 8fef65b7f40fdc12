"""Finalizing an upgrade in a simulated cluster, at moments that random faults are unlikely to hit."""

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from impl.base.errors import AmberioError, UpgradeIncomplete
from impl.node.membership.changes import NodeChange
from impl.node.startup.opening import initialise
from impl.node.upgrades import Finalized
from tracegen.amberio.cluster.next_release import CURRENT, NEXT
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.scenarios.scenario import CLUSTER_VERSION, ClusterShape
from tracegen.amberio.tests.sim.test_moves import Operated, run

OLD = ClusterShape(version=CURRENT, slots=4)


def versions(cluster: Operated) -> set[tuple[int, int]]:
    """Return the distinct pairs of prepared and current cluster version among the running nodes."""
    running = (cluster.running(node).context.version for node in cluster.nodes if cluster.sim_node(node).inside())
    return {(version.prepared, version.current) for version in running}


async def finalize(cluster: Operated, *, is_dry_run: bool = False) -> Finalized | None:
    cluster.upgrades.is_finalize_requested = True
    return await cluster.sim_node("n1").run(cluster.running().upgrades.finalize(is_dry_run=is_dry_run))


def prefer(cluster: Operated, node: str, version: int) -> None:
    cluster.sim_node(node).settings = replace(cluster.sim_node(node).settings, initial_cluster_version=version)


def test_scenarios_know_the_cluster_version_of_this_release() -> None:
    assert CLUSTER_VERSION == CURRENT


@pytest.mark.deep
@pytest.mark.parametrize("engine", ["sqlite", "files"])
@pytest.mark.parametrize("victim", ["n1", "n2"])
@pytest.mark.parametrize("after_ms", range(2, 32, 2))
def test_after_a_power_cut_at_any_moment_of_finalizing_all_nodes_have_the_same_version(
    after_ms: int, victim: str, engine: str, tmp_path: Path
) -> None:
    async def script(cluster: Operated) -> None:
        await cluster.put("kept", 10)
        finalizing = asyncio.create_task(finalize(cluster))
        await asyncio.sleep(after_ms / 1000)
        await cluster.cut_power(victim)
        with suppress(AmberioError):
            await finalizing
        await cluster.start_node(victim)
        await until("all have one version", lambda: versions(cluster) in ({(CURRENT,) * 2}, {(NEXT,) * 2}))
        assert await cluster.head(victim, "kept") is not None
        assert await cluster.stop() == []

    run(ClusterShape(version=CURRENT, slots=4, engine=engine, disks_per_node=2), tmp_path, script)


def test_finalizing_waits_for_a_member_until_it_is_dead_and_that_node_follows_when_it_returns(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        assert await finalize(cluster, is_dry_run=True) == Finalized(CURRENT, NEXT)
        await cluster.kill("n3")
        await asyncio.sleep(0.1)
        with pytest.raises(UpgradeIncomplete, match=r"n3 is down.*nothing was changed"):
            await finalize(cluster)
        assert versions(cluster) == {(CURRENT, CURRENT)}
        await cluster.ask_for(NodeChange("n3", state="dead"))
        assert await finalize(cluster) == Finalized(CURRENT, NEXT) and versions(cluster) == {(NEXT, NEXT)}
        await cluster.start_node("n3")
        assert versions(cluster) == {(NEXT, NEXT)} and await finalize(cluster) == Finalized(NEXT, NEXT)

    run(OLD, tmp_path, script)


def test_a_node_that_has_prepared_completes_the_finalization_without_the_one_that_began_it(tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        records = cluster.running("n2").context.store.records
        await cluster.sim_node("n2").run(records.raise_version(prepared=NEXT, entered=records.version))
        await cluster.kill("n2")
        await cluster.start_node("n2")
        await until("all have entered it", lambda: versions(cluster) == {(NEXT, NEXT)})

    run(OLD, tmp_path, script)


@pytest.mark.parametrize("is_declared_new", [False, True])
@pytest.mark.parametrize("version", [CURRENT, NEXT])
def test_a_node_with_an_empty_disk_takes_the_version_of_its_cluster_and_not_its_own(
    version: int, is_declared_new: bool, tmp_path: Path
) -> None:
    async def script(cluster: Operated) -> None:
        await cluster.kill("n3")
        await cluster.lose_disk("n3")
        prefer(cluster, "n3", CURRENT + NEXT - version)
        assert not (is_declared_new and cluster.sim_node("n3").command(initialise))
        await cluster.start_node("n3")
        assert versions(cluster) == {(version, version)}

    run(ClusterShape(version=version, slots=4), tmp_path, script)


@pytest.mark.parametrize("is_declared_new", [False, True])
def test_a_new_cluster_begins_at_the_newest_version(is_declared_new: bool, tmp_path: Path) -> None:
    async def script(cluster: Operated) -> None:
        for node in cluster.nodes:
            await cluster.kill(node)
            cluster.make_new(node)
            prefer(cluster, node, NEXT)
            assert not (is_declared_new and cluster.sim_node(node).command(initialise))
        await asyncio.gather(*map(cluster.start_node, cluster.nodes[: 2 if is_declared_new else 3]))
        assert versions(cluster) == {(NEXT, NEXT)}

    run(OLD, tmp_path, script)
