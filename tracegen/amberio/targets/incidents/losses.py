"""Incidents in which copies are corrupt, or every copy is lost.

See docs/internals/storage.md#how-corruption-is-detected, docs/operate/nodes-and-disks.md#erasure-coding.
"""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Final

from tracegen.amberio.cluster.client.retrying import AS_ROOT, BLOBS, ORIGINS
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.cluster.sim.vfs import is_intact
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite


async def only_row_is_corrupt(site: IncidentSite) -> None:
    """An object whose only database row is corrupt fails reads, but keeps its body, until rewritten or deleted."""
    await site.put("intact", "rewritten", "deleted")
    if site.cluster.origin is not None:
        await site.until_shipped()
    node, holders = site.deployment.runtime("n1").node.locate("intact")[1].nodes[0], site.holders("rewritten")
    await site.operator.stop(node)
    site.deployment.corrupt_rows(node, "rewritten", "deleted")
    await site.operator.start(node)
    await site.client.must(500, "GET", "rewritten", at=node)
    await site.read("intact")
    expect("the list", await site.client.listed(), ["intact"])
    await asyncio.sleep(A_WHILE_S)
    expect("who has the body", site.holders("rewritten"), holders)
    expect("the slots in which nothing is collected", site.deployment.metric("gc_slots_unreadable"), 1)
    expect("the registers that are still being recovered", site.deployment.metric("registers_lost"), 0)
    totals = await site.operator.count_copies(node)
    expect("what the ledger calls lost", {each["path"] for each in totals["examples"]}, {"rewritten", "deleted"})
    await site.put("rewritten", at=node)
    if site.cluster.origin is not None:  # or it counts as never written, and stays in the origin
        await site.put("deleted")
        await until("both conflicts are found", lambda: site.deployment.metric("quarantined") == 2)
        for path in ("rewritten", "deleted"):  # only the rows showed that the origin's objects are ours
            await site.client.must(200, "POST", f"{ORIGINS}/quarantine?path={path}&decision=keep-ours", **AS_ROOT)
    await site.delete("deleted", at=node)


async def corruption_after_the_factor_rose(site: IncidentSite) -> None:
    """After the replication factor is raised above 1, a list fails rather than omit an object whose row is corrupt."""
    await site.membership.follow("factor 3; finalize")
    await site.operator.stop("n3")
    await site.put("a")
    await site.operator.stop("n2")
    site.deployment.corrupt_rows("n1", "a")
    await site.operator.start("n3")
    await site.client.must(503, "GET", BLOBS)
    await site.operator.start("n2")


async def only_database_is_damaged(site: IncidentSite) -> None:
    """A node with the only copy of the data refuses to start on a damaged database, and starts from a backup."""
    await site.put("a")
    await site.operator.stop("n1")
    await site.deployment.back_up("n1")
    await site.cluster.corrupt_table_rows("n1", "", "node_root")
    await site.must_not_start("n1", "backup")
    site.deployment.roll_back_disks("n1")
    await site.operator.start("n1")


async def body_is_lost(site: IncidentSite) -> None:
    """A body is reported as lost only once all nodes have answered, and does not block the replacement of a disk."""
    await site.put("intact", "rewritten", "deleted")
    await site.operator.stop("n3")
    site.lose_body("rewritten")
    site.lose_body("deleted")
    await site.client.must(503, "GET", "rewritten")
    await site.deployment.lose_disk("n3")
    await site.operator.start("n3")
    await site.client.must(500, "GET", "rewritten")
    await until("the new disk has the intact body", lambda: "n3" in site.holders("intact"))
    totals = await site.operator.count_copies("n1", repairs=True)
    expect(
        "the objects that are short, and what they survive", (totals["short"], totals["slots"]["0"]["nodes"]), (2, -1)
    )
    await site.put("rewritten")
    await site.delete("deleted")


async def last_copy_is_away(site: IncidentSite) -> None:
    """A body is not given up while a node that may have it is down, and is fully repaired when that node returns."""
    await site.put("a")
    await site.operator.stop("n3")
    site.lose_body("a", "n1", *(["n2"] if site.deployment.shape.code == "none" else []))
    await site.client.must(503, "GET", "a")
    await asyncio.sleep(A_WHILE_S)
    await site.operator.start("n3")
    await until("all nodes have their share again", lambda: len(site.holders("a")) == 3)


async def rack_is_lost_after_a_write(site: IncidentSite) -> None:
    """An erasure-coded write that one node has missed survives the loss of any rack, if a complete stripe would."""
    for missing, rack in (("n1", ("n2", "n5")), ("n5", ("n3", "n6"))):
        await site.operator.stop(missing)
        await site.put("a")
        await site.operator.stop(*rack)
        await site.operator.start(missing)
        await site.read("a")
        await site.operator.start(*rack)
    await site.put("a")
    survives = (await site.operator.count_copies("n1"))["slots"]["0"]
    expect("the nodes and racks that may be lost", (survives["nodes"], survives["racks"]), (2, 1))


async def repaired_by_hand(site: IncidentSite) -> None:
    """With healing off, a count of copies reports missing copies or a missing quorum, and repairs only on request."""
    await site.put("a", "b")
    site.lose_body("a", "n2")
    await site.operator.stop("n2", "n3")
    expect("whether a count without a quorum says so", bool((await site.operator.count_copies("n1"))["trouble"]), True)
    await site.operator.start("n2", "n3")
    expect("the objects that are short", (await site.operator.count_copies("n1"))["short"], 1)
    expect("who has the body", site.holders("a"), ["n1", "n3"])
    expect(
        "the objects that are short after repairing", (await site.operator.count_copies("n1", repairs=True))["short"], 0
    )
    expect("who has the body", site.holders("a"), ["n1", "n2", "n3"])


async def slot_repaired_by_hand(site: IncidentSite) -> None:
    """With healing off, a manual repair of a slot copies every write that a node has missed, over several batches."""
    await site.operator.reconfigure({"advanced": {"repair_batch": 2}}, "n1")
    await site.operator.stop("n1")
    await site.put(*"abcde", size_bytes=1)
    await site.operator.start("n1")
    for is_dry_run, healed in ((True, 0), (False, 5)):
        done = await site.deployment.at("n1", site.deployment.runtime("n1").healer.repair("n2", 0, [], is_dry_run))
        expect("the paths that were behind, and are repaired", (done.behind, done.healed), (5, healed))
    expect("the rows of n1", site.deployment.rows("n1"), site.deployment.rows("n2"))


async def stripes_are_watched(site: IncidentSite) -> None:
    """The metrics that an operator checks before replacing the next disk count the damaged and unchecked stripes."""
    await site.put("a", "b", "c")
    await until("all stripes are checked", lambda: not site.deployment.metric("stripes_unchecked"))
    await site.operator.stop("n3")
    await until("all stripes lack a shard", lambda: site.deployment.metric("stripes_damaged") == 3)
    await site.deployment.lose_disk("n3")
    site.lose_body("a", "n2")
    await site.operator.start("n3")
    await until(
        "only one is damaged",
        lambda: (site.deployment.metric("stripes_damaged"), site.deployment.metric("stripes_unchecked")) == (1, 0),
    )
    expect("the shards of the others", len(site.holders("b") + site.holders("c")), 6)
    await site.delete("a")
    await until("none is damaged", lambda: not site.deployment.metric("stripes_damaged"))


async def body_is_altered_on_its_way(site: IncidentSite) -> None:
    """Bytes that are corrupted on the network between two nodes are neither stored nor served."""
    ways = site.cluster.network.ways
    ways["n1", "n2"].bodies_to_alter = ways["n1", "n3"].bodies_to_alter = 1
    await site.put("a", at="n1")
    expect("the bodies left to alter", min(ways["n1", node].bodies_to_alter for node in ("n2", "n3")), 0)
    files = (file for node in site.cluster.nodes for file in site.cluster.disk(node).files(site.digest("a")))
    expect(
        "the files with other bytes", [name for name, content in files if not is_intact(Path(name).name, content)], []
    )
    await site.put("a")
    site.lose_body("a", "n1")
    ways["n2", "n1"].bodies_to_alter = ways["n3", "n1"].bodies_to_alter = 1
    response = await site.client.ask("GET", "a", at="n1")
    expect("the answers left to alter", min(ways[node, "n1"].bodies_to_alter for node in ("n2", "n3")), 0)
    expect("whether other bytes are served", response.status == 200 and response.body != site.bodies["a"], False)
    ways["n2", "n1"].bodies_to_alter = ways["n3", "n1"].bodies_to_alter = 0
    await site.put("a")


async def shards_are_misplaced(site: IncidentSite) -> None:
    """Misplaced and duplicated shards are redistributed until each node holds exactly one shard of each stripe."""
    await site.put(*map(str, range(12)))
    await site.operator.stop(*(nodes := site.cluster.nodes))
    shards = [(node, *file) for node in nodes for file in site.cluster.disk(node).files("/shards/")]
    for path in site.bodies:
        site.lose_body(path)
    for node, name, content in shards:
        for other in site.rng.sample(nodes, site.rng.randint(1, 2)):
            site.cluster.disk(other).write_durably(Path(name.replace(f"/{node}/", f"/{other}/")), [content])
    await site.operator.start(*nodes)
    await until("all stripes are spread", lambda: all(site.holders(path) == [*nodes] for path in site.bodies))


THREE: Final = ClusterShape(slots=1, parts_grace_s=2.0)
CODED: Final = replace(THREE, code="rs 2+1")
ONE: Final = replace(THREE, nodes=1, factor=1, min_write_replicas=1)
INCIDENTS: Final = {
    "only-row-is-corrupt": Incident(only_row_is_corrupt, ONE),
    "only-row-of-an-archived-object-is-corrupt": Incident(only_row_is_corrupt, ONE, OriginShape("s3", "write_back")),
    "only-row-of-a-stripe-is-corrupt": Incident(only_row_is_corrupt, replace(CODED, factor=1, min_write_replicas=1)),
    "corruption-after-the-factor-rose": Incident(
        corruption_after_the_factor_rose, replace(ONE, nodes=3, heal_every_s=0)
    ),
    "only-database-is-damaged": Incident(only_database_is_damaged, ONE),
    "body-is-lost": Incident(body_is_lost, THREE),
    "stripe-is-lost": Incident(body_is_lost, CODED),
    "last-copy-is-away": Incident(last_copy_is_away, THREE),
    "last-shard-is-away": Incident(last_copy_is_away, CODED),
    "rack-is-lost-after-a-write": Incident(
        rack_is_lost_after_a_write, replace(THREE, nodes=6, racks=3, code="rs 4+2", heal_every_s=0)
    ),
    "copy-repaired-by-hand": Incident(repaired_by_hand, replace(THREE, heal_every_s=0)),
    "slot-repaired-by-hand": Incident(slot_repaired_by_hand, replace(THREE, heal_every_s=0, slots=1)),
    "shard-repaired-by-hand": Incident(repaired_by_hand, replace(CODED, heal_every_s=0)),
    "stripes-are-watched": Incident(stripes_are_watched, CODED),
    "part-is-altered-on-its-way": Incident(body_is_altered_on_its_way, ClusterShape(slots=1)),
    "shard-is-altered-on-its-way": Incident(body_is_altered_on_its_way, ClusterShape(slots=1, code="rs 2+1")),
    "shards-are-misplaced": Incident(shards_are_misplaced, replace(THREE, nodes=4, code="rs 2+2")),
}
