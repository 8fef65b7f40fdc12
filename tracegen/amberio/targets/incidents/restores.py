"""Incidents after which a cluster starts from copies of its disks, or from empty ones (docs/operate/recovery.md)."""

import asyncio
from functools import partial
from typing import Final

from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.load.workload.native import WRITE_ID
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite


async def cluster_is_restored(site: IncidentSite) -> None:
    """With --restored on all nodes, a cluster has every write from before the first backup, and none after the last."""
    await site.put("before", "overwritten")
    for node in site.cluster.nodes:
        await site.deployment.back_up(node)
        await site.put("between")
        await asyncio.sleep(2)
    then = dict(site.bodies)
    await site.put("after", "overwritten")
    await site.operator.restore(*site.cluster.nodes)
    site.bodies = then | {"after": None}
    await site.put("between")


async def one_node_is_restored(site: IncidentSite) -> None:
    """A node that alone is given --restored refuses to start and names the other nodes, but starts on an empty disk."""
    await site.put("a")
    await site.deployment.back_up("n1")
    await site.put("a", "b")
    await site.operator.stop("n1")
    site.deployment.roll_back_disks("n1")
    site.deployment.declare_restored("n1")
    await site.must_not_start("n1", "but not n2, n3")
    await site.deployment.lose_disk("n1")
    expect("whether --restored refuses an empty disk", "empty" in site.deployment.declare_restored("n1"), True)
    await site.operator.start("n1")


async def cluster_is_founded_again(site: IncidentSite) -> None:
    """With --init, a majority of nodes serves before the last node has started, and a second --init is harmless."""
    await site.deployment.lose_site()
    for path in ("a", "b"):
        for node in ("n1", "n2"):
            expect(f"the refusal of --init on {node}", site.deployment.declare_new(node), "")
        await site.operator.start("n1", "n2")
        await site.put(path)
        await site.operator.stop("n1", "n2")
    await site.operator.start(*site.cluster.nodes)


async def empty_nodes_bootstrap(site: IncidentSite) -> None:
    """Without --init, nodes with empty disks begin to serve only once all of them have connected."""
    await site.deployment.lose_site()
    *first, last = site.cluster.nodes
    starting = asyncio.create_task(site.operator.start(*first))
    await asyncio.sleep(A_WHILE_S)
    expect(
        "who serves before all have connected", [node for node in first if site.cluster.sim_node(node).is_serving], []
    )
    await asyncio.gather(starting, site.operator.start(last))
    await site.put("a")


async def non_member_is_emptied(site: IncidentSite) -> None:
    """A node on an empty disk that is not a member yet waits until it is added."""
    await site.put("a")
    await site.operator.stop("n4")
    await site.deployment.lose_disk("n4")
    starting = asyncio.create_task(site.operator.start("n4"))
    await asyncio.sleep(A_WHILE_S)
    expect("whether n4 has begun a disk generation", site.cluster.sim_node("n4").is_serving, False)
    await site.membership.follow("add n4; finalize")
    await starting


async def response_is_lost_in_a_power_cut(site: IncidentSite) -> None:
    """After a power cut of all nodes, a retried write gets its first outcome, even if its condition no longer holds."""
    site.bodies["a"], same_id = b"once", {WRITE_ID: "w"}
    await site.client.must(201, "PUT", "a", b"once", **same_id)
    await site.client.must(200, "PUT", "/bucket")
    await site.put("bucket/b", size_bytes=1)
    delete = partial(site.client.must, 204, "DELETE", "/bucket/b", x_amz_if_match_size="1", amz_sdk_invocation_id="d")
    await delete()
    await site.put("bucket/b", size_bytes=2)
    await site.operator.cut_power()
    await site.operator.start(*site.cluster.nodes)
    await site.client.must(200, "PUT", "a", b"once", **same_id)
    await delete()
    await site.client.must(409, "PUT", "a", b"another", **same_id)


async def init_follows_a_lost_disk(site: IncidentSite) -> None:
    """--init is refused on a node that has lost only one of its disks."""
    await site.put("a", "b", "c")
    for disk in site.cluster.numbered_disks("n1").values():
        await site.operator.stop("n1")
        disk.empty()
        expect("whether --init is refused", "without --init" in site.deployment.declare_new("n1"), True)
        await site.operator.start("n1")


async def rolled_back_node_starts_alone(site: IncidentSite) -> None:
    """A node that started alone on a rolled-back disk stops once the others are back, however busy it was."""
    await site.put("a")
    await site.deployment.back_up("n1")
    await site.put("a")
    await asyncio.sleep(2)
    await site.operator.stop(*site.cluster.nodes)
    site.deployment.roll_back_disks("n1")
    await site.cluster.start_node("n1")
    for _ in range(10):
        await site.client.must(503, "PUT", "b", b"refused", at="n1")
    await site.operator.start("n2", "n3")
    await until("n1 has stopped", lambda: site.cluster.state("n1") == "gone")
    await site.operator.start("n1")


THREE: Final = ClusterShape(slots=4)
INCIDENTS: Final = {
    "cluster-is-restored": Incident(cluster_is_restored, THREE),
    "one-node-is-restored": Incident(one_node_is_restored, THREE),
    "cluster-is-founded-again": Incident(cluster_is_founded_again, THREE),
    "empty-nodes-bootstrap": Incident(empty_nodes_bootstrap, THREE),
    "empty-nodes-without-replicas-bootstrap": Incident(empty_nodes_bootstrap, ClusterShape(2, 1, 1, slots=4)),
    "empty-node-is-alone": Incident(empty_nodes_bootstrap, ClusterShape(1, 1, 1, slots=4)),
    "non-member-is-emptied": Incident(non_member_is_emptied, ClusterShape(4, slots=4, spares=1)),
    "response-is-lost-in-a-power-cut": Incident(response_is_lost_in_a_power_cut, THREE),
    "init-follows-a-lost-disk": Incident(init_follows_a_lost_disk, ClusterShape(slots=4, disks_per_node=2)),
    "rolled-back-node-starts-alone": Incident(rolled_back_node_starts_alone, THREE),
}
