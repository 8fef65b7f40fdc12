"""What a starting node learns from its peers: the cluster's id, its agreed settings, and whether a copy is current."""

import asyncio
import dataclasses
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from impl.node.startup import opening
from impl.origin.remote.bucket import labels
from impl.storage.watermarks import WATERMARKS_PER_DISK
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

THREE = ClusterShape(slots=4)
ONE_AND_SPARES = ClusterShape(3, 1, 1, slots=4, spares=2)
GROW = "add n2 n3; finalize; factor 3 2; finalize"


def ids(site: IncidentSite) -> set[str]:
    return {site.deployment.runtime(node).node.cluster_id for node in site.cluster.nodes}


async def found_again(site: IncidentSite) -> None:
    """Replace the cluster by a new one with the same configuration and secret."""
    await site.deployment.lose_site()
    await site.operator.start(*site.cluster.nodes)


async def serving_after_a_while(site: IncidentSite, *nodes: str) -> tuple[list[str], asyncio.Task[None]]:
    """Start nodes, and return all that serve after a while, with the task that waits for the rest."""
    starting = asyncio.create_task(site.operator.launch(*nodes))
    await asyncio.sleep(3 * A_WHILE_S)
    return [node for node in site.cluster.nodes if site.cluster.sim_node(node).is_serving], starting


def set_grace(site: IncidentSite, grace_s: int, *nodes: str) -> None:
    site.operator.configure({"encryption": {"rotation_grace_s": grace_s}}, *nodes)


@pytest.mark.deep
@pytest.mark.parametrize("shape", [ClusterShape(1, 1, 1, slots=4), THREE], ids=["one", "three"])
def test_clusters_with_one_configuration_label_their_objects_with_different_ids(
    shape: ClusterShape, tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> tuple[list[str], list[str]]:
        site.operator.configure({"recovery": {"enabled": False}})  # A fence would keep the second cluster out.
        named: list[str] = []
        for path in ("a", "b"):
            await found_again(site)
            await site.put(path)
            named += ids(site)
        return named, [about.metadata[labels.CLUSTER] for _, (about, _) in sorted(site.archived().items())]

    named, labelled = simulated(script, tmp_path, shape, OriginShape("s3", "write_through"))
    assert labelled == named and len(set(named)) == 2


@pytest.mark.deep
def test_a_cluster_keeps_its_id_through_restarts_and_the_loss_of_each_disk(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> set[str]:
        await found_again(site)
        seen = ids(site)
        await site.operator.cut_power()
        await site.operator.start(*site.cluster.nodes)
        for node in site.cluster.nodes:
            await site.operator.stop(node)
            await site.deployment.lose_disk(node)
            await site.operator.start(node)
            seen |= ids(site)
        return seen

    assert len(simulated(script, tmp_path, THREE)) == 1


def test_a_cluster_without_a_random_id_keeps_its_id_when_its_first_node_loses_its_disk(tmp_path: Path) -> None:
    """A simulated cluster begins with the token 0, like one that an earlier release has created."""

    async def script(site: IncidentSite) -> bool:
        await site.operator.stop("n1")
        await site.deployment.lose_disk("n1")
        await site.operator.start("n1")
        return ids(site) == {site.cluster.sim_node("n1").table.cluster_id}

    assert simulated(script, tmp_path, THREE)


@pytest.mark.parametrize("down", [(), ("n2", "n3")], ids=["others-up", "others-down"])
def test_the_first_node_of_a_grown_cluster_does_not_begin_a_new_one_on_an_empty_disk(
    down: tuple[str, ...], tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> tuple[bool, int, int]:
        await site.membership.follow(GROW)
        await site.put("a")
        await site.operator.stop("n1", *down)
        await site.deployment.lose_disk("n1")
        serving, starting = await serving_after_a_while(site, "n1")
        await asyncio.gather(starting, site.operator.launch(*down))
        await site.operator.await_health(*site.cluster.nodes)
        return "n1" in serving, (await site.client.ask("GET", "a", at="n1")).status, len(ids(site))

    assert simulated(script, tmp_path, ONE_AND_SPARES) == (not down, 200, 1)


def test_a_single_node_that_is_declared_new_waits_for_no_added_node(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.deployment.lose_site()
        site.deployment.declare_new("n1")
        return (await serving_after_a_while(site, "n1"))[0]

    assert simulated(script, tmp_path, ONE_AND_SPARES) == ["n1"]


def list_only_itself(site: IncidentSite) -> None:
    first = site.cluster.sim_node("n1")
    first.settings = msgspec.structs.replace(first.settings, nodes=first.settings.nodes[:1])


def test_a_single_node_grows_only_once_its_reloaded_file_lists_an_added_node(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        first = site.cluster.sim_node("n1")
        complete = first.settings
        list_only_itself(site)
        await site.operator.restart("n1")
        add = partial(
            site.operator.call, "admin:ChangeMembership", nodes=[{"node": "n2", "state": "active", "address": "n2:1"}]
        )
        with pytest.raises(BrokenPromise, match="first list n2 with `added: true`"):
            await add()
        first.settings = complete
        await site.operator.call("admin:ReloadNode", node="n1")
        await add()
        return len(site.deployment.runtime("n1").node.membership().members)

    assert simulated(script, tmp_path, ONE_AND_SPARES) == 2


def test_the_first_node_of_a_grown_cluster_does_not_start_from_a_file_that_lists_no_other(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.membership.follow(GROW)
        await site.operator.stop("n1")
        list_only_itself(site)
        await site.must_not_start("n1", "list n2, n3 in its initial_cluster.nodes")

    simulated(script, tmp_path, ONE_AND_SPARES)


@pytest.mark.deep
def test_a_grown_cluster_refuses_the_disk_of_another_that_began_with_the_same_single_node(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> str:
        await found_again_alone(site)
        await site.deployment.back_up("n1")
        await found_again_alone(site)
        spares = asyncio.create_task(site.operator.launch("n2", "n3"))
        await site.membership.follow(GROW)
        await spares
        await site.operator.stop("n1")
        site.deployment.roll_back_disks("n1")
        await site.operator.launch("n1")
        await asyncio.sleep(3 * A_WHILE_S)
        return site.deployment.runtime("n2").context.peers.unreachable().get("n1", "")

    async def found_again_alone(site: IncidentSite) -> None:
        await site.deployment.lose_site()
        site.deployment.declare_new("n1")
        await site.operator.start("n1")

    assert "is in cluster" in simulated(script, tmp_path, ONE_AND_SPARES)


def test_the_disk_of_another_cluster_with_the_same_configuration_takes_no_part(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[int, str]:
        await found_again(site)
        await site.put("a")
        await site.operator.stop("n3")
        await site.deployment.back_up("n3")
        await found_again(site)
        await site.operator.stop("n3")
        site.deployment.roll_back_disks("n3")
        await site.operator.launch("n3")
        await asyncio.sleep(A_WHILE_S)
        refusals = site.deployment.runtime("n1").context.peers.unreachable()
        return (await site.client.ask("GET", "a", at="n3")).status, refusals.get("n3", "")

    status, refusal = simulated(script, tmp_path, THREE)
    assert status == 503 and "is in cluster" in refusal


def test_nodes_that_are_declared_new_wait_for_the_first_node_to_choose_the_id(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[list[str], int]:
        await site.deployment.lose_site()
        for node in site.cluster.nodes:
            site.deployment.declare_new(node)
        serving, starting = await serving_after_a_while(site, "n2", "n3")
        await asyncio.gather(starting, site.operator.start("n1"))
        return serving, len(ids(site))

    assert simulated(script, tmp_path, THREE) == ([], 1)


@pytest.mark.deep
def test_a_node_that_has_changed_its_settings_makes_no_majority_with_a_new_node(tmp_path: Path) -> None:
    """n2 may still be serving with the first values, which n1 has presented to it."""

    async def script(site: IncidentSite) -> list[str]:
        await site.deployment.lose_site()
        for node in site.cluster.nodes:
            site.deployment.declare_new(node)
        await site.operator.start("n1", "n2")
        await site.operator.stop("n1")
        set_grace(site, 7, "n1", "n3")
        serving, starting = await serving_after_a_while(site, "n1", "n3")
        await site.operator.stop("n2")
        set_grace(site, 7, "n2")
        await asyncio.gather(starting, site.operator.start("n2"))
        return serving

    assert simulated(script, tmp_path, THREE) == ["n2"]


@pytest.mark.deep
@pytest.mark.parametrize("mistaken", ["n1", "n2", "n2 n3"])
def test_a_mistake_at_the_first_start_can_be_corrected(mistaken: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.deployment.lose_site()
        set_grace(site, 7)
        set_grace(site, 8, *mistaken.split())
        serving, starting = await serving_after_a_while(site, *mistaken.split())
        for node in mistaken.split():
            await site.cluster.kill(node)
        await asyncio.gather(starting, return_exceptions=True)
        set_grace(site, 7)
        await site.operator.start(*site.cluster.nodes)
        await site.put("a")
        return serving

    assert simulated(script, tmp_path, THREE) == []


@pytest.fixture
def copied(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The nodes whose data directories are copies, until they renew their birth stamps."""
    nodes, environment = set[str](), SimNode._environment
    monkeypatch.setattr(
        SimNode,
        "_environment",
        lambda node, is_new: dataclasses.replace(
            environment(node, is_new),
            is_copy=lambda _: node.name in nodes,
            stamp_birth=lambda _: nodes.discard(node.name),
        ),
    )
    return nodes


def test_a_copy_that_is_known_to_be_outdated_recovers_from_the_other_nodes(copied: set[str], tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[int]:
        await site.put(*"abcdefgh")
        await site.deployment.back_up("n2")
        await site.put("a", at="n2")  # The watermark of only one disk rises.
        await site.operator.stop("n2")
        site.deployment.roll_back_disks("n2")
        copied.add("n2")
        await site.operator.start("n2")
        await site.read(*site.bodies)
        return [mark // WATERMARKS_PER_DISK for mark in site.deployment.runtime("n2").context.marks.own().values()]

    assert simulated(script, tmp_path, dataclasses.replace(THREE, disks_per_node=2)) == [1, 1]


@pytest.mark.deep
@pytest.mark.parametrize("down", [(), ("n1",)], ids=["others-up", "witness-down"])
def test_a_copy_from_just_before_a_power_cut_is_refused(
    copied: set[str], down: tuple[str, ...], tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a")
        await site.operator.stop("n3")
        await asyncio.sleep(A_WHILE_S)
        await site.deployment.back_up("n2")
        await site.put("a", at="n1")
        await site.operator.cut_power()
        site.deployment.roll_back_disks("n2")
        copied.add("n2")
        await site.operator.launch(*sorted({"n1", "n3"}.difference(down)))
        await site.must_not_start("n2", "may lack acknowledged writes")
        await site.deployment.lose_disk("n2")
        await site.operator.start("n2", *down)
        await site.read("a")

    simulated(script, tmp_path, THREE)


def test_a_copy_beside_an_empty_disk_is_refused(copied: set[str], tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put(*"abcdefgh")
        await site.operator.stop("n2")
        site.cluster.numbered_disks("n2")[1].empty()
        copied.add("n2")
        await site.must_not_start("n2", "may lack acknowledged writes")

    simulated(script, tmp_path, dataclasses.replace(THREE, disks_per_node=2))


@pytest.mark.parametrize("are_restored", [False, True], ids=["stamps-removed", "declared-restored"])
def test_nodes_that_are_all_refused_as_copies_keep_their_data(
    copied: set[str], are_restored: bool, tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a")
        await site.operator.stop(*site.cluster.nodes)
        copied.update(site.cluster.nodes)
        await asyncio.gather(*(site.must_not_start(node, "--restored") for node in site.cluster.nodes))
        for node in site.cluster.nodes:
            if are_restored:
                site.deployment.declare_restored(node)
            else:
                copied.remove(node)
        await site.operator.start(*site.cluster.nodes)
        await site.read("a")

    simulated(script, tmp_path, THREE)


def test_a_single_node_starts_on_a_copy_without_its_cache(
    copied: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a")
        copied.add("n1")
        for _ in range(2):
            await site.operator.restart("n1")
        await site.read("a")

    deletions = Mock(wraps=opening.delete_cache)
    monkeypatch.setattr(opening, "delete_cache", deletions)
    simulated(script, tmp_path, ClusterShape(1, 1, 1, slots=4))
    assert deletions.call_count == 1
