"""Incidents that hold up a change of membership (docs/operate/nodes-and-disks.md)."""

import asyncio
from dataclasses import replace
from typing import Final

from impl.cluster import wire
from impl.node.membership import register
from tracegen.amberio.cluster.scripting import POLL_S, TIMEOUT_S, expect, until
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.disks import swap_disk
from tracegen.amberio.targets.incidents.site import A_WHILE_S, FAST_POLL_S, Incident, IncidentSite

PATHS: Final = tuple(f"object-{number}" for number in range(8))


async def lost_body_stops_a_move(site: IncidentSite) -> None:
    """A slot move reports an object with a lost body, copies all others, and ends once that object is deleted."""
    await site.put("lost", *PATHS)
    site.lose_body("lost")
    await site.membership.follow("replace n3 n4")
    await _must_wait(site, "paths are not copied, such as lost")
    await site.membership.follow("replace n3 n4")  # a retry is harmless
    expect("what the receiver lacks", set(PATHS) - site.deployment.rows("n4").keys(), set())
    await site.delete("lost")
    await site.membership.follow("finalize; find copies")


async def copied_body_is_lost(site: IncidentSite) -> None:
    """A slot move finishes only if the bodies that it has copied still exist when it verifies them."""
    await site.put(*PATHS)
    await site.membership.follow("limit 200000; replace n3 n4")
    await until("an object is copied", lambda: PATHS[0] in site.deployment.rows("n4"))
    site.lose_body(PATHS[0])
    await _must_wait(site, PATHS[0])
    await site.put(PATHS[0])
    await site.membership.follow("finalize; find copies")


async def move_is_paused(site: IncidentSite) -> None:
    """A slot move copies nothing while it is paused, or while its source replicas have no quorum."""

    def copied() -> int:
        return sum("n4" in site.holders(path) for path in PATHS)

    await site.put(*PATHS)
    await site.put("deleted", size_bytes=1)
    await site.delete("deleted")
    await site.membership.follow("limit 50000; replace n3 n4")
    await until("a part is copied", copied)
    await site.membership.follow("pause; sleep 0.5")
    before = copied()
    await asyncio.sleep(A_WHILE_S)
    expect("the parts copied during the pause", copied(), before)
    await site.membership.follow("resume")
    await site.operator.stop("n2", "n3")
    await _must_wait(site, "too few nodes reported their contents")
    await site.client.must(503, "GET", "deleted", at="n4")  # leaves a promise there, above the tombstone's ballot
    await site.operator.start("n2")
    await site.membership.follow("limit 100000000; finalize; find copies")
    expect("the generation of the tombstone on n4", site.deployment.rows("n4").get("deleted"), 2)


async def source_dies_during_a_move(site: IncidentSite) -> None:
    """If a source node dies during a slot move, the receiving node completes the move from the other replicas."""
    await site.put(*PATHS)
    await site.membership.follow(f"limit 50000; replace {(old := site.rng.choice(('n1', 'n2', 'n3')))} n4; sleep 1.5")
    await site.cluster.kill(old)
    await site.deployment.lose_disk(old)
    await site.membership.follow("limit 100000000; finalize")


async def leaving_holder_is_down(site: IncidentSite) -> None:
    """A node that holds shards is not removed while it is down, because a stripe may depend on those shards."""
    await site.put(*PATHS)
    leaving = site.holders(PATHS[0])[0]
    await site.operator.stop(leaving)
    await site.membership.follow(f"remove {leaving}")
    await _must_wait(site, f"shards cannot be moved while {leaving} is down")
    await site.cluster.start_node(leaving)
    await site.membership.follow("finalize")
    expect("the shards on the other nodes", {len({*site.holders(path)} - {leaving}) for path in PATHS}, {3})


async def disk_fails_before_a_move(site: IncidentSite) -> None:
    """A node with a failed disk leaves a slot move to other nodes, which do not mistake that disk for an empty one."""
    await site.put(*PATHS)
    await _fail_disk(site, "n1", register.PATH)
    await site.membership.follow("limit 50000; replace n3 n4")
    await until("a part is copied", lambda: any("n4" in site.holders(path) for path in PATHS))
    await site.operator.stop("n3")
    await _must_wait(site, "a disk has failed")
    await site.operator.stop("n1")
    site.deployment.repair_disks("n1")
    await site.operator.start("n1")
    await site.membership.follow("limit 100000000; finalize; find copies")


async def node_with_a_failed_disk_is_replaced(site: IncidentSite) -> None:
    """The cluster's first node can be replaced even after the disk with its membership record has failed."""
    await site.put(*PATHS)
    await _fail_disk(site, "n1", register.PATH)
    await site.membership.follow("replace n1 n4; finalize; find copies")
    await site.operator.stop("n1")
    site.deployment.repair_disks("n1")


async def operators_race(site: IncidentSite) -> None:
    """No acknowledged change of membership is lost, however soon another change follows it at another node."""

    async def raise_weight(node: str) -> None:
        for weight in range(2, 31):
            await asyncio.sleep(site.rng.uniform(0, 0.3))
            await site.membership.follow(f"weight {node} {weight}")

    await site.membership.follow("pause")
    for node, other in (("n2", "n3"), ("n3", "n2")):
        site.cluster.wire(node, "n1").delay(0.1, 0.02, "")  # the others see a change of n1 before it announces that
        site.cluster.wire(node, other).delay(0.02, 0.01, "")  # so it can be chosen between their two reads
    await asyncio.gather(*map(raise_weight, site.cluster.nodes))
    await asyncio.sleep(A_WHILE_S)
    now = site.deployment.runtime("n1").node.membership()
    expect("the weights", {member.weight for member in now.members}, {30})
    expect(
        "the number of memberships",
        max(site.deployment.rows(node)[register.PATH] for node in site.cluster.nodes),
        now.epoch,
    )


async def moved_row_is_corrupt(site: IncidentSite) -> None:
    """A node drops a corrupt row of a slot that has moved to other nodes, instead of trying to recover it."""
    await site.put(*PATHS, size_bytes=1)
    await site.operator.stop("n3")
    await site.membership.follow("add n4, weight n3 0.01; finalize")
    moved = {path for path in PATHS if "n3" not in site.deployment.runtime("n1").node.locate(path)[1].nodes}
    site.deployment.corrupt_rows("n3", *sorted(moved))
    await site.operator.start("n3")
    await until("n3 has dropped what has moved", lambda: moved and not moved & site.deployment.rows("n3").keys())


async def only_disk_is_lost_as_a_move_ends(site: IncidentSite) -> None:
    """Without replication, a receiver that loses its disk as a move ends needs a backup, as its source may be stale."""

    def is_finishing() -> bool:
        found = site.deployment.inside("n1").cached(register.PATH)
        return bool(found and found.head and found.head.body and not wire.decode_membership(found.head.body).move)

    nodes = site.cluster.nodes
    await site.put("a")
    await site.membership.follow("replace n1 n2")
    await until(
        "the move has begun", lambda: all(site.deployment.runtime(node).node.membership().move for node in nodes)
    )
    await site.deployment.back_up()
    site.cluster.wire("n2", "n1").delay(0.02, 0, "")
    await until("n1 has accepted the end of the move", is_finishing, FAST_POLL_S)
    await asyncio.gather(*map(site.cluster.kill, nodes))
    await site.deployment.lose_disk("n2")
    await asyncio.gather(*map(site.cluster.start_node, nodes))
    await asyncio.sleep(A_WHILE_S)
    await site.client.must(503, "GET", "a", at="n2")
    await site.operator.restore(*site.cluster.nodes)
    await site.membership.follow("finalize")


async def founders_are_replaced(site: IncidentSite) -> None:
    """Nodes that were added to a running cluster scrub, heal and detect a rolled-back disk without a restart."""
    await site.membership.follow("add n4 n5 n6, remove n1 n2 n3; finalize")
    await site.operator.stop("n1", "n2", "n3")
    await site.put("a")
    await site.deployment.back_up("n6")
    site.cluster.disk("n4").flip_bit()
    await until("n4 has a good copy", lambda: site.bodies["a"] in site.cluster.sim_node("n4").parts().values())
    with site.deployment.cut_off("n5"):
        await site.put("b", at="n4")
        await asyncio.sleep(A_WHILE_S)
    await until("n5 has caught up", lambda: "b" in site.deployment.rows("n5"))
    await site.operator.stop("n6")
    site.deployment.roll_back_disks("n6")
    await site.operator.start("n6")
    expect(
        "whether n6 has begun a new disk generation",
        site.deployment.inside("n6").store.records.disk_generation > 1,
        True,
    )


async def write_quorum_is_raised(site: IncidentSite) -> None:
    """A higher write quorum takes effect even if nothing else in the membership changes."""
    await site.membership.follow("factor 3 3; finalize")
    await site.operator.stop("n3")
    await site.client.must(503, "PUT", "a", b"on two nodes")
    await site.operator.start("n3")
    await site.put("a")


async def node_dies_during_a_recovery(site: IncidentSite) -> None:
    """A node that is recovering onto a new disk stops waiting for a peer once that peer is declared dead."""
    await site.put("a")
    replicas = site.deployment.runtime("n1").node.locate("a")[1].nodes
    (other,) = set(site.cluster.nodes) - set(replicas)
    await site.operator.stop(replicas[-1])
    await site.deployment.lose_disk(replicas[-1])
    await site.cluster.start_node(replicas[-1])
    await site.cluster.kill(other)
    await site.membership.follow(f"sleep 1; dead {other}; finalize")
    await until("all replicas are ready", lambda: set(site.deployment.ready()) == set(replicas))


async def clients_never_pause(site: IncidentSite) -> None:
    """A slot move finishes even if a node always has a client's request in progress."""

    async def keep_writing(path: str) -> None:
        while not moving.done():
            await site.client.ask("PUT", path, b"busy", at="n1")
        await site.put(path)

    await site.put(*PATHS)
    site.cluster.disk("n1").delay_s = site.cluster.disk("n2").delay_s = 0.05
    moving = asyncio.create_task(site.membership.follow("sleep 2; limit 100000; replace n3 n4; finalize"))
    await asyncio.gather(moving, *map(keep_writing, "abc"))


async def _must_wait(site: IncidentSite, reason: str) -> None:
    """Check that the current change of membership stays unfinished, and that its status comes to contain `reason`."""
    await asyncio.sleep(A_WHILE_S)
    for _ in range(int(TIMEOUT_S / POLL_S)):
        lines = await site.membership.unfinalized()
        if not lines or any(reason in line for line in lines):
            break
        await asyncio.sleep(POLL_S)
    expect(f"whether the change waits for `{reason}`, by {lines}", any(reason in line for line in lines), True)


async def _fail_disk(site: IncidentSite, node: str, path: str) -> None:
    """Fail the one of a node's disks that holds a path, write some objects, and wait until the node has noticed."""
    running = site.deployment.runtime(node)
    site.cluster.numbered_disks(node)[
        site.deployment.inside(node).disk_of(running.node.locate(path)[0])
    ].is_failing = True
    await site.put(*(f"noticed-{number}" for number in range(12)), size_bytes=1, at=site.deployment.ready()[-1])
    await until(f"{node} has given the disk up", lambda: "failed" in running.node.disks().values())


async def disk_is_swapped_during_a_move(site: IncidentSite) -> None:
    """A node whose disk is replaced while it receives slots copies nothing to that disk before it has caught up."""
    await site.put(*(f"small-{number}" for number in range(60)), size_bytes=100)
    await site.membership.follow("limit 40000; replace n3 n4")
    await until("a row is copied", lambda: site.deployment.rows("n4").keys() & site.bodies, FAST_POLL_S)
    for ends, way in site.cluster.network.ways.items():
        way.delay_s = site.rng.uniform(0, 0.15) if "n4" in ends else 0.0
    await swap_disk(site, "n4", site.rng.choice(await site.operator.await_rebalancing("n4")))
    await site.operator.await_rebalancing("n4")
    for way in site.cluster.network.ways.values():
        way.delay_s = 0.0
    await site.membership.follow("limit 100000000; finalize; find copies")


WITH_A_SPARE: Final = ClusterShape(nodes=4, spares=1, slots=4, parts_grace_s=2.0)
UNHEALED: Final = replace(WITH_A_SPARE, heal_every_s=0)
TWO_DISKS: Final = replace(UNHEALED, disks_per_node=2, slots=8)
INCIDENTS: Final = {
    "lost-body-stops-a-move": Incident(lost_body_stops_a_move, UNHEALED),
    "lost-stripe-stops-a-move": Incident(lost_body_stops_a_move, replace(UNHEALED, code="rs 2+1")),
    "copied-body-is-lost": Incident(copied_body_is_lost, UNHEALED),
    "source-dies-during-a-move": Incident(source_dies_during_a_move, WITH_A_SPARE, seeds=range(1, 7)),
    "move-is-paused": Incident(move_is_paused, UNHEALED),
    "leaving-holder-is-down": Incident(leaving_holder_is_down, replace(UNHEALED, spares=0, code="rs 2+1")),
    "disk-fails-before-a-move": Incident(disk_fails_before_a_move, TWO_DISKS),
    "disk-is-swapped-during-a-move": Incident(disk_is_swapped_during_a_move, replace(TWO_DISKS, slots=2)),
    "node-with-a-failed-disk-is-replaced": Incident(node_with_a_failed_disk_is_replaced, TWO_DISKS),
    "only-disk-is-lost-as-a-move-ends": Incident(
        only_disk_is_lost_as_a_move_ends, ClusterShape(2, 1, 1, slots=1, spares=1)
    ),
    "operators-race": Incident(operators_race, ClusterShape(slots=1), seeds=range(1, 7)),
    "moved-row-is-corrupt": Incident(moved_row_is_corrupt, WITH_A_SPARE),
    "founders-are-replaced": Incident(founders_are_replaced, replace(WITH_A_SPARE, nodes=6, spares=3, slots=1)),
    "write-quorum-is-raised": Incident(write_quorum_is_raised, ClusterShape(slots=1)),
    "node-dies-during-a-recovery": Incident(node_dies_during_a_recovery, ClusterShape(4, slots=1)),
    "clients-never-pause": Incident(clients_never_pause, UNHEALED),
}
