"""Incidents in which a node has missed writes, and something else goes wrong before it has caught up.

Of three replicas, only one then has the current state, so a mistake is not outvoted. A node may answer with a retryable
error, but never with stale data.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from impl.base.errors import NoQuorum
from impl.node.parts.uploads import HEDGE_S
from tracegen.amberio.cluster.client.retrying import BLOBS
from tracegen.amberio.cluster.scripting import POLL_S, expect, texts, until, versioning
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, FAST_POLL_S, Incident, IncidentSite

BUCKET: Final = "stale"
MISSED: Final = ("created", "replaced", "deleted", "revived")
"""The key prefixes, each named after the kind of change that n3 misses for the keys below it.

Each prefix is listed on its own, because the keys of the other prefixes could mask a mistake.
"""
KEYS: Final = 4


async def stale_node_is_asked(site: IncidentSite) -> None:
    """A list at a node that has missed writes still reflects those writes."""
    await _miss_writes(site)
    await _ask_stale_node(site)


async def stale_node_among_five(site: IncidentSite) -> None:
    """A list reflects the writes that its node has missed, even if no node has every slot and another node is down."""
    await _miss_writes(site)
    await site.operator.stop("n5")
    await _ask_stale_node(site)
    await site.operator.start("n5")


async def stale_beside_a_new_disk(site: IncidentSite) -> None:
    """A list at a stale node stays correct while another replica is still catching up after the loss of its disk."""
    await _miss_writes(site)
    await site.operator.stop("n1")
    await site.deployment.lose_disk("n1")
    site.cluster.disk("n2").delay_s = 0.2
    await site.cluster.start_node("n1")
    await until(
        "n3 is linked to n1",
        lambda: all(each.status == "healthy" for each in site.deployment.runtime("n3").node.members()),
    )
    await _ask_stale_node(site)
    site.cluster.disk("n2").delay_s = 0.0


async def stale_node_is_left_alone(site: IncidentSite) -> None:
    """A node catches up on missed writes without any read to trigger that, even if it had no data at all."""
    await site.operator.stop("n3")
    await site.put("a", "b")
    await site.operator.start("n3")
    await until("n3 has caught up", lambda: site.deployment.rows("n3") == site.deployment.rows("n1"))


async def last_copy_is_slow(site: IncidentSite) -> None:
    """A read waits for a slow replica that has the only copy of a body, instead of reporting the body as lost."""
    for slow, quick in (("n2", "n3"), ("n3", "n2")):
        await site.put("a")
        site.lose_body("a", "n1", quick)
        site.cluster.disk(slow).delay_s = 2.5 * HEDGE_S
        await site.client.must(200, "GET", "a", at="n1")
        site.cluster.disk(slow).delay_s = 0.0
        await asyncio.sleep(A_WHILE_S)
    await site.operator.count_copies("n1", repairs=True)


async def stale_node_has_promised(site: IncidentSite) -> None:
    """A node that holds only a promise for an object catches up on its versions, even those behind a delete marker."""
    await site.client.create(BUCKET, versioning=versioning("Enabled"))
    await site.operator.stop("n3")
    await site.put(f"{BUCKET}/live", f"{BUCKET}/marked")
    await site.delete(f"{BUCKET}/marked")
    await site.operator.stop("n1", "n2")
    await site.cluster.start_node("n3")
    for path in site.bodies:
        await site.deployment.at("n3", _fail_to_read(site, path))
    await site.operator.start("n1", "n2")
    await until("n3 has caught up", lambda: all(site.deployment.rows("n3").get(path) for path in site.bodies))


async def promise_outlives_two_tombstones(site: IncidentSite) -> None:
    """A write reuses no generation if its path is written, deleted and forgotten between two of its promises."""
    first, second, third = site.deployment.runtime("n1").node.locate("a")[1].nodes
    (coordinator,) = set(site.cluster.nodes) - {first, second, third}
    slow = [site.cluster.wire(coordinator, node) for node in (first, second)]

    async def put_and_delete() -> None:
        await site.client.must(201, "PUT", "a", b"brief", at=first)
        await site.delete("a", at=first)

    async def until_forgotten(node: str) -> None:
        await until(f"{node} has forgotten the path", lambda: "a" not in site.deployment.rows(node), FAST_POLL_S)

    await site.put(*["raises-the-ballots"] * 20, size_bytes=1, at=coordinator)
    await put_and_delete()
    for wire in slow:
        wire.stall()
    late = asyncio.ensure_future(site.client.must(201, "PUT", "a", b"late", at=coordinator))
    await until_forgotten(third)
    await put_and_delete()
    deleted_at = max(site.deployment.rows(node)["a"] for node in (first, second))
    await until_forgotten(first)
    for wire in slow:
        wire.open()
    await late
    site.bodies["a"] = b"late"
    await asyncio.sleep(POLL_S)
    expect("the generation of the late write", site.deployment.rows(third)["a"], deleted_at + 1)


async def _fail_to_read(site: IncidentSite, path: str) -> bool:
    """Attempt a read inside n3 without a quorum, which leaves a promise for the path there. Always return True.

    A client's request would not do, because it would fail earlier, at the lookup of its bucket.
    """
    with suppress(NoQuorum):
        await site.deployment.runtime("n3").node.head(path)
    return True


async def _miss_writes(site: IncidentSite) -> None:
    def paths(*prefixes: str) -> list[str]:
        return [f"{BUCKET}/{prefix}/{number}" for prefix in prefixes for number in range(KEYS)]

    await site.client.must(200, "PUT", f"/{BUCKET}")
    await site.put(*paths("replaced", "deleted", "revived"), size_bytes=1)
    await asyncio.gather(*map(site.delete, paths("revived")))
    await asyncio.sleep(0.1)
    await site.operator.stop("n3")
    await site.put(*paths("created", "replaced", "revived"), size_bytes=2)
    await asyncio.gather(*map(site.delete, paths("deleted")))
    await site.operator.start("n3")


async def _ask_stale_node(site: IncidentSite) -> None:
    async def ask(prefix: str) -> None:
        there = {path: body for path, body in site.bodies.items() if body and f"/{prefix}/" in path}
        by_s3, native = await asyncio.gather(
            site.client.ask("GET", f"/{BUCKET}?list-type=2&prefix={prefix}/", at="n3"),
            site.client.ask("GET", f"{BLOBS}?prefix={BUCKET}/{prefix}/", at="n3"),
        )
        if by_s3.status != 503:
            expect(f"the sizes of what was {prefix}", texts(by_s3, "Size"), [str(len(each)) for each in there.values()])
        if native.status != 503:
            expect(f"how many paths were {prefix}", native.body.count(b'"path"'), len(there))

    await asyncio.gather(*map(ask, MISSED))


HEALING: Final = ClusterShape(slots=8)
UNHEALED: Final = replace(HEALING, heal_every_s=0)
INCIDENTS: Final = {
    "stale-node-is-asked": Incident(stale_node_is_asked, UNHEALED),
    "stale-node-among-five": Incident(stale_node_among_five, replace(UNHEALED, nodes=5, slots=64)),
    "stale-beside-a-new-disk": Incident(stale_beside_a_new_disk, UNHEALED),
    "stale-node-is-left-alone": Incident(stale_node_is_left_alone, HEALING),
    "last-copy-is-slow": Incident(last_copy_is_slow, UNHEALED),
    "stale-node-has-promised": Incident(stale_node_has_promised, HEALING),
    "promise-outlives-two-tombstones": Incident(
        promise_outlives_two_tombstones, replace(HEALING, nodes=4, heal_every_s=3.0, tombstone_grace_s=0.2)
    ),
}
