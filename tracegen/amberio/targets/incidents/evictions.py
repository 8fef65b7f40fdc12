"""Incidents with bodies that are evicted to the origin, or are about to be (docs/operate/origins.md)."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from impl.base.model import BUCKETS_START
from tracegen.amberio.cluster.client.retrying import AS_ROOT, ORIGINS
from tracegen.amberio.cluster.scripting import completion, expect, tagging, until, versioning
from tracegen.amberio.load.workload.exchange import header
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, ModeRule
from tracegen.amberio.targets.incidents.origin import BACK, IMPORTING, ONE, THREE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite
from tracegen.amberio.targets.incidents.uploads import begin_upload
from tracegen.core.cluster import ExistingObject


async def eviction_is_not_confirmed(site: IncidentSite) -> None:
    """A body is not evicted while the origin does not answer, nor once the origin has lost it."""
    await site.put("a")
    await asyncio.sleep(A_WHILE_S)
    site.origin.fake_bucket.delete_object(f"{KEY_PREFIX}a", None)
    site.origin.faults.outage = "refuses"
    await site.put("b", "c")
    await asyncio.sleep(2 * A_WHILE_S)
    site.origin.faults.outage = None
    await until("another body is evicted", lambda: not site.holders("b") or not site.holders("c"))
    await site.read("a")
    await site.put("a")


async def small_bodies_are_evicted(site: IncidentSite) -> None:
    """Inline bodies are evicted from all replicas, and are fetched back before a new version supersedes them."""
    await site.client.create("bucket")
    await site.put(*(paths := [f"bucket/{number}" for number in range(12)]), size_bytes=1000)
    await until("all are evicted", lambda: not _inline(site))
    expect("the parts that eviction has stored", site.deployment.metric("parts_stored_total"), 0)
    await site.read(*paths)
    older = site.bodies[paths[0]]
    await site.client.must(200, "PUT", "/bucket?versioning", versioning("Enabled").encode())
    await site.put(paths[0])
    await site.until_shipped()
    expect("the older version", (await site.client.must(200, "GET", f"/{paths[0]}?versionId=null")).body, older)


async def small_body_is_not_confirmed(site: IncidentSite) -> None:
    """An inline body is not evicted if the origin has lost the object, or holds different bytes for it."""
    await site.put("deleted", "intact", "replaced", size_bytes=100)
    await site.until_shipped()
    site.origin.fake_bucket.delete_object(f"{KEY_PREFIX}deleted", None)
    ours, body = site.archived()["replaced"]
    site.origin.hold([ExistingObject(ours.key, bytes(100), "text/plain")])
    site.origin.refused_keys.add(f"{KEY_PREFIX}dirty")
    await site.put("dirty", size_bytes=2000)
    await asyncio.sleep(A_WHILE_S)
    expect("the bodies that are left", _inline(site), {"deleted", "dirty", "replaced"})
    site.origin.refused_keys.clear()
    site.origin.hold([ExistingObject(ours.key, body, "text/plain")], ours.metadata)
    await site.put("deleted")


async def tombstones_are_evicted(site: IncidentSite) -> None:
    """A full cache drops finalized tombstones before their grace period ends, and their objects stay deleted."""
    await site.client.create("bucket")
    await site.put(*(paths := [f"bucket/{number:03}-{'x' * 950}" for number in range(85)]), size_bytes=10)
    for path in paths:
        await site.delete(path)

    def forgotten() -> list[str]:
        return sorted(set(paths) - {path for node in site.cluster.nodes for path in site.deployment.rows(node)})

    await until("tombstones are gone from all nodes", lambda: len(forgotten()) >= 4)
    await site.client.must(404, "GET", f"/{forgotten()[0]}")
    await site.put(forgotten()[1])


async def slot_has_no_quorum(site: IncidentSite) -> None:
    """While one slot has no quorum, other slots still evict bodies, but never a part that an open upload needs."""
    await site.client.create("bucket")
    locate, names = site.deployment.runtime("n1").node.locate, [f"bucket/{number}" for number in range(60)]

    def survives(path: str, down: tuple[str, ...]) -> bool:
        return not set(down) <= set(locate(path)[1].nodes)

    stuck = next(path for path in names if survives(f"{BUCKETS_START}bucket", locate(path)[1].nodes[:2]))
    down = locate(stuck)[1].nodes[:2]
    small, large, shared = [path for path in names if survives(path, down)][:3]
    await asyncio.sleep(A_WHILE_S)
    site.origin.faults.outage = "refuses"
    await site.put(stuck, small, size_bytes=1000)
    await site.put(large, shared)
    upload = await begin_upload(site, shared)
    await site.client.must(200, "PUT", f"{upload}&partNumber=1", site.bodies[shared] or b"")
    await site.operator.stop(*down)
    site.origin.faults.outage = None
    await until("the others are evicted", lambda: _inline(site) == {stuck} and set(site.holders(large)) <= set(down))
    await asyncio.sleep(4 * A_WHILE_S)
    expect("who has the upload's part", site.holders(shared), sorted(locate(shared)[1].nodes))
    await site.operator.start(*down)
    await site.client.must(204, "DELETE", upload)


async def replaced_parts_are_evicted(site: IncidentSite) -> None:
    """A full cache evicts the parts of overwritten objects without waiting for the garbage collector."""
    await site.put("a", "a", "a")
    await until("no part is left", lambda: not site.cluster.sim_node("n1").parts())


async def import_is_read_in_ranges(site: IncidentSite) -> None:
    """Concurrent range reads of an object that is imported from the origin each get the bytes that they requested."""
    await site.put("a", size_bytes=3 * LARGE)
    await site.deployment.lose_site()
    await site.operator.start("n1")

    async def read(first: int) -> None:
        response = await site.client.must(206, "GET", "a", range=f"bytes={first}-")
        expect(f"the bytes from {first} on", response.body, (site.bodies["a"] or b"")[first:])

    await asyncio.gather(*map(read, range(0, 3 * LARGE, LARGE)))


async def unshipped_version_is_lost(site: IncidentSite) -> None:
    """A node that loses an unshipped version fetches it from another replica, and evicts it once it is shipped."""
    await site.client.create("bucket", versioning=versioning("Enabled"))
    await site.until_shipped()
    site.origin.faults.outage = "refuses"
    await site.put("bucket/a")
    await until("all nodes have it", lambda: len(site.holders("bucket/a")) == 3)
    site.lose_body("bucket/a", "n2")
    await until("n2 has the current one again", lambda: "n2" in site.holders("bucket/a"))
    older = site.bodies["bucket/a"]
    await site.client.must(200, "PUT", "/bucket?versioning", versioning("Suspended").encode())
    await site.put("bucket/a")
    site.bodies["bucket/a"] = older
    site.lose_body("bucket/a", "n1")
    await until("n1 has the older one again", lambda: "n1" in site.holders("bucket/a"))
    site.origin.faults.outage = None
    await until("it is evicted", lambda: not site.holders("bucket/a"))
    await site.client.must(204, "DELETE", "/bucket/a?versionId=null")


async def older_version_shares_a_part(site: IncidentSite) -> None:
    """A shipped object's body is not evicted while an unshipped, noncurrent version has the same bytes."""
    await site.client.create("bucket")
    await site.client.create("local", versioning=versioning("Enabled"))
    site.bodies["bucket/a"] = body = site.rng.randbytes(LARGE)
    version = header(await site.client.must(200, "PUT", "/local/a", body), b"x-amz-version-id")
    await site.client.must(204, "DELETE", "/local/a")
    await site.client.must(200, "PUT", "/bucket/a", body)
    await site.put("bucket/b")
    await until("another body is evicted", lambda: not site.holders("bucket/b"))
    await asyncio.sleep(A_WHILE_S)
    expect("the older version", (await site.client.must(200, "GET", f"/local/a?versionId={version}")).body, body)


async def reader_hangs_up(site: IncidentSite) -> None:
    """A reader that gives up does not cancel a fetch from the origin for which other readers are waiting."""

    async def give_up() -> bool:
        with suppress(TimeoutError):
            await asyncio.wait_for(site.deployment.inside("n1").server.node.restore("a"), 0.1)
        return True

    await site.put("a")
    await until("it is evicted", lambda: not site.holders("a"))
    site.origin.route("n1").faults.slow_s = 0.3
    _, response = await asyncio.gather(
        site.deployment.at("n1", give_up()), site.client.ask("POST", f"{ORIGINS}/restore?path=a", b"", **AS_ROOT)
    )
    expect("the other reader's status", response.status, 200)


async def part_occurs_twice(site: IncidentSite) -> None:
    """An evicted body can be read and restored even if two of its parts are identical."""
    await site.client.create("bucket")
    upload, parts = await begin_upload(site, "bucket/a"), {1: b"again", 2: b"again", 3: b"last"}
    sent = {at: await site.client.must(200, "PUT", f"{upload}&partNumber={at}", part) for at, part in parts.items()}
    await site.client.must(200, "POST", upload, completion((at, header(sent[at], b"etag")) for at in parts).encode())
    site.bodies["bucket/a"] = b"".join(parts.values())
    await asyncio.sleep(A_WHILE_S)
    await site.read("bucket/a")
    await site.client.must(200, "POST", f"{ORIGINS}/restore?path=bucket/a", **AS_ROOT)


async def evicted_body_is_tagged(site: IncidentSite) -> None:
    """An evicted object whose new tags are not yet shipped counts as lost only if the origin loses its body."""
    await site.client.create("bucket")
    await site.put("bucket/a")
    await until("it is evicted", lambda: not site.holders("bucket/a"))
    site.origin.faults.outage = "refuses"
    await site.client.must(200, "PUT", "/bucket/a?tagging", tagging("key", "value").encode())
    totals = await site.operator.count_copies("n1")
    expect("the lost and the unchecked objects", (totals["lost"], totals["kinds"]["origin"]["unchecked"]), (0, 1))
    site.origin.flip_bit(f"{KEY_PREFIX}bucket/a")
    site.origin.faults.outage = None
    await asyncio.sleep(4 * A_WHILE_S)
    expect("the lost objects", (await site.operator.count_copies("n1"))["lost"], 1)
    await site.put("bucket/a")


async def import_is_corrupt(site: IncidentSite) -> None:
    """A new cluster that takes over a lost cluster's origin does not serve an object that is corrupt there."""
    await site.put("a")
    await site.deployment.lose_site()
    site.origin.flip_bit(f"{KEY_PREFIX}a")
    await site.operator.start("n1")
    await site.client.must(502, "GET", "a")
    await site.put("a")


def _inline(site: IncidentSite) -> set[str]:
    """Return the paths of the script's objects whose bodies are stored inline on at least one ready node."""
    rows = (
        row for node in site.deployment.ready() for row in site.deployment.inside(node).rows if row.path in site.bodies
    )
    return {row.path for row in rows if row.register and row.register.head and not row.register.head.parts}


EVICTING: Final = replace(BACK, evict_above_bytes=1)
INCIDENTS: Final = {
    "eviction-is-not-confirmed": Incident(eviction_is_not_confirmed, ONE, replace(BACK, evict_above_bytes=3 * LARGE)),
    "small-bodies-are-evicted": Incident(small_bodies_are_evicted, THREE, EVICTING),
    "small-body-is-not-confirmed": Incident(small_body_is_not_confirmed, ONE, replace(BACK, evict_above_bytes=4000)),
    "tombstones-are-evicted": Incident(tombstones_are_evicted, THREE, replace(EVICTING, holds=1)),
    "slot-has-no-quorum": Incident(slot_has_no_quorum, replace(THREE, nodes=5, slots=8), EVICTING),
    "replaced-parts-are-evicted": Incident(replaced_parts_are_evicted, ONE, EVICTING),
    "unshipped-version-is-lost": Incident(unshipped_version_is_lost, THREE, EVICTING),
    "older-version-shares-a-part": Incident(
        older_version_shares_a_part, replace(ONE, slots=1), replace(EVICTING, rules=(ModeRule("local/", "none"),))
    ),
    "part-occurs-twice": Incident(part_occurs_twice, ONE, EVICTING),
    "evicted-body-is-tagged": Incident(evicted_body_is_tagged, THREE, EVICTING),
    "reader-hangs-up": Incident(reader_hangs_up, ONE, EVICTING),
    "import-is-read-in-ranges": Incident(import_is_read_in_ranges, ONE, IMPORTING, seeds=range(1, 7)),
    "import-is-corrupt": Incident(import_is_corrupt, ONE, IMPORTING, seeds=range(1, 5)),
}
