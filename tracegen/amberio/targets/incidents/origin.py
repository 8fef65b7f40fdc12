"""Incidents in which the origin refuses, loses or corrupts objects (docs/operate/origins.md)."""

import asyncio
import base64
import shutil
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Final
from unittest.mock import patch

from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.exclusive.tier import PROBE_EVERY_S
from impl.origin.remote.bucket.interface import OriginObject
from impl.origin.remote.client.probe import PROBE_KEY
from tracegen.amberio.cluster import foreign
from tracegen.amberio.cluster.client.retrying import AS_ROOT, ORIGINS
from tracegen.amberio.cluster.scripting import completion, expect, tagging, until, versioning
from tracegen.amberio.cluster.sim.origin import BucketFaults
from tracegen.amberio.load.workload.exchange import header
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, FAST_POLL_S, LARGE, Incident, IncidentSite
from tracegen.amberio.targets.incidents.uploads import begin_upload
from tracegen.core.cluster import ExistingObject

OLD: Final = {"old/large": bytes(LARGE), "old/small": b"small", "old/empty": b"", "top": b"top"}
"""The bodies, by path, that the origin holds before the cluster starts."""


async def key_is_refused(site: IncidentSite) -> None:
    """A write-through of a key that the origin refuses, while accepting others, gets a 424 but is shipped later."""
    site.origin.refused_keys.add(f"{KEY_PREFIX}a")
    site.bodies["a"] = b"refused"
    await site.client.must(424, "PUT", "a", b"refused")
    await site.read("a")
    await site.put("b")
    await until("it is quarantined", lambda: _quarantined(site))
    site.origin.faults.refuse = True
    site.bodies["c"] = b"waits"
    await site.client.must(503, "PUT", "c", b"waits")
    await asyncio.sleep(A_WHILE_S)
    expect("what is quarantined", await _quarantined(site), ["a"])
    site.origin.faults.refuse = False
    site.origin.refused_keys.clear()


async def refusal_is_brief(site: IncidentSite) -> None:
    """A write-through that the origin refuses for only a second gets only retryable errors, even if that recurs."""
    for _ in range(3):
        site.origin.refused_keys.add(f"{KEY_PREFIX}a")
        asyncio.get_running_loop().call_later(1, site.origin.refused_keys.clear)
        await site.put("a", size_bytes=1)


async def trouble_is_reported(site: IncidentSite) -> None:
    """Health is degraded if the origin refuses the credentials or all writes, but not if it refuses one object."""

    async def must_stay(status: str) -> None:
        await asyncio.sleep(2 * A_WHILE_S)
        for _ in range(12):
            found = (await site.client.json("/_/api/v1/healthz"))["status"], site.deployment.metric("origin_up")
            expect("the health, and the metric", found, (status, float(status == "ok")))
            await asyncio.sleep(0.5)

    site.origin.faults.refuse = True
    await site.put("waits", size_bytes=1)
    await must_stay("degraded")
    site.origin.refused_keys |= {KEY_PREFIX + key for key in ("waits", PROBE_KEY)}
    site.origin.faults.refuse = False
    await must_stay("degraded")
    site.origin.refused_keys.clear()
    site.origin.refused_keys.add(f"{KEY_PREFIX}a")
    await site.put("a", size_bytes=1)
    await must_stay("ok")
    site.origin.refused_keys.clear()


async def key_keeps_failing(site: IncidentSite) -> None:
    """An object whose shipment keeps failing while the origin accepts others is quarantined, and retried later."""
    site.origin.failing_keys.add(f"{KEY_PREFIX}a")
    await site.put("a")
    await until("it is quarantined", lambda: _quarantined(site))
    site.origin.failing_keys.clear()


async def completion_is_repeated(site: IncidentSite) -> None:
    """With write-through, no attempt to complete an upload succeeds before the origin has the object."""
    await site.client.create("bucket")
    upload, site.bodies["bucket/a"] = await begin_upload(site, "bucket/a"), b"a"
    parts = completion([(1, header(await site.client.must(200, "PUT", f"{upload}&partNumber=1", b"a"), b"etag"))])
    site.origin.faults.outage = "refuses"
    for _ in range(2):
        expect("whether it fails", b"<Error>" in (await site.client.ask("POST", upload, parts.encode())).body, True)
        await site.client.ask("DELETE", upload)  # too late, but from now on only the object's head knows of the upload
    site.origin.faults.outage = None


async def retry_is_refused(site: IncidentSite) -> None:
    """A write-through whose first attempt fails, and whose second is refused, is not acknowledged."""
    await site.put("deleted", "replaced", size_bytes=1)
    for method, path, body in (("DELETE", "deleted", None), ("PUT", "replaced", b"new")):
        site.bodies[path] = body
        asking = asyncio.create_task(site.client.ask(method, path, body or b""))
        await _next_request(site, "head_object")
        site.origin.failing_keys.add(KEY_PREFIX + path)
        await _next_request(site, f"{method.lower()}_object")
        site.origin.refused_keys.add(KEY_PREFIX + path)
        expect(f"whether the {method} is acknowledged", (await asking).status < 300, False)
    site.origin.failing_keys.clear()
    site.origin.refused_keys.clear()


async def key_is_too_long(site: IncidentSite) -> None:
    """An object with the longest key that the origin allows is shipped, and a write of a longer key is refused."""
    longest = "x" * (KEY_BYTES_MAX - len(KEY_PREFIX))
    await site.client.must(404, "GET", f"{longest}x")
    refused = await site.client.must(400, "PUT", f"{longest}x", b"refused")
    expect(f"whether {refused.body!r:.100} says KeyTooLong", b"KeyTooLong" in refused.body, True)
    await site.client.must(404, "DELETE", f"{longest}x")
    await site.put(longest)
    await site.client.must(404, "POST", f"{ORIGINS}/ship?path={longest}x", **AS_ROOT)


async def unshipped_body_is_lost(site: IncidentSite) -> None:
    """An object whose body is lost before it is shipped is quarantined, and does not hold up other shipments."""
    site.origin.faults.outage = "refuses"
    await site.put("a", "b")
    site.lose_body("a")
    await asyncio.sleep(A_WHILE_S)  # until no attempt has it in memory
    site.origin.faults.outage = None
    await until("nothing waits", lambda: not site.deployment.metric("unshipped"))
    expect("what is quarantined, and archived", (await _quarantined(site), [*site.archived()]), (["a"], ["b"]))
    await site.put("a")


async def evicted_body_is_corrupt(site: IncidentSite) -> None:
    """An evicted body that is corrupt at the origin is never served, and an outage is not mistaken for corruption."""
    await site.put("a", "b")
    await until("both are evicted", lambda: not site.holders("a") + site.holders("b"))
    site.origin.flip_bit(f"{KEY_PREFIX}a")
    await site.client.must(500, "GET", "a")
    site.origin.faults.outage = "refuses"
    await site.client.must(503, "GET", "b")
    await site.client.must(503, "POST", f"{ORIGINS}/restore?path=b", **AS_ROOT)
    site.origin.faults.outage = None
    await site.operator.stop("n2", "n3")
    await site.client.must(503, "GET", "only-promised")
    await site.operator.start("n2", "n3")
    expect(
        "what the ledger calls short",
        [each["path"] for each in (await site.operator.count_copies("n1"))["examples"]],
        ["a"],
    )
    await site.delete("a")


async def archived_body_is_lost(site: IncidentSite) -> None:
    """A body that no node has any more is fetched from the origin, and is not reported as lost during an outage."""
    await site.put("a")
    await site.until_shipped()
    await site.operator.stop("n3")
    await site.deployment.lose_disk("n3")
    site.lose_body("a")
    await site.operator.start("n3")
    await until("the new disk has its share", lambda: "n3" in site.holders("a"))
    site.origin.faults.outage = "refuses"
    await asyncio.sleep(1)
    site.lose_body("a")
    await site.client.must(503, "GET", "a")
    site.origin.faults.outage = None


async def disks_are_over_their_limit(site: IncidentSite) -> None:
    """A node over its size limit evicts only as much as it needs to, and fetches nothing back without a request."""
    paths = [f"object-{number}" for number in range(8)]
    await site.put(*paths)
    await asyncio.sleep(2 * A_WHILE_S)
    kept = Counter(node for path in paths for node in site.holders(path))
    expect(
        f"whether each node has kept 3 to 6 parts, by {kept}",
        {kept[node] for node in site.cluster.nodes} <= {3, 4, 5, 6},
        True,
    )
    expect("the parts that were fetched", site.deployment.metric("fetched_parts_total"), 0)


async def imports_are_restored(site: IncidentSite) -> None:
    """Imported objects, once restored, are served without the origin, and only the origin's folders become buckets."""
    site.bodies |= OLD
    await site.put("deleted")
    await site.delete("deleted")
    for path in ("deleted", "unknown"):
        await site.client.must(404, "POST", f"{ORIGINS}/restore?path={path}", **AS_ROOT)
    for path in OLD:
        await site.client.must(200, "POST", f"{ORIGINS}/restore?path={path}", **AS_ROOT)
    await site.client.must(404, "HEAD", "/top")
    block = (await site.client.must(200, "GET", "/old?publicAccessBlock")).body
    expect("the kinds of public access that such a bucket blocks", block.count(b">true<"), 4)
    site.origin.faults.outage = "refuses"
    await site.read(*OLD)
    site.origin.faults.outage = None


async def foreign_object_is_changed(site: IncidentSite) -> None:
    """Another writer's object at the origin shows its properties and can be tagged, but is not rewritten in place."""
    site.bodies |= OLD | {"new/k": b"theirs"}
    await site.client.create("new")
    site.origin.hold([ExistingObject(key := f"{KEY_PREFIX}new/k", b"theirs", "text/plain", foreign.PROTECTED)])
    before, tags = site.archived()["new/k"], site.origin.fake_bucket.tags
    await site.client.must(200, "PUT", "/new/k?tagging", tagging("seen", "yes").encode())
    expect("whether the origin has the tag", b"<Key>seen</Key>" in tags.get(key, b""), True)
    await site.client.must(204, "DELETE", "/new/k?tagging")
    expect("the origin's tags", tags[key], b"")
    await site.client.must(204, "DELETE", "/new?publicAccessBlock")
    await site.client.must(409, "PUT", "/new/k?acl", x_amz_acl="public-read")
    await site.client.must(409, "POST", f"{ORIGINS}/restore?path=new/k", **AS_ROOT)
    await site.client.must(200, "PUT", "/new?versioning", versioning("Enabled").encode())
    await site.client.must(409, "DELETE", "/new/k")
    response = await site.client.must(200, "HEAD", "/new/k")
    for name, value in foreign.PROTECTED.items():
        expect(name, header(response, name.encode()), value if name.startswith("x-amz-") else "")
    expect("the origin's object", site.archived()["new/k"], before)


async def label_is_forged(site: IncidentSite) -> None:
    """Forged Amberio metadata at the origin gives an object no ACL, and no header that a PUT could not have stored."""
    site.bodies |= OLD | {"new/ours": b"page", "new/forged": b"page"}
    await site.client.create("new")
    await site.client.must(204, "DELETE", "/new?publicAccessBlock")
    await site.client.must(200, "PUT", "/new/ours", b"page", x_amz_acl="public-read")
    label = {name: value for name, value in site.archived()["new/ours"][0].metadata.items() if name != "amberio-key"}
    planted = b'{"set-cookie": "planted", "content type": "a/b\\r\\nplanted: 1", "part-sizes": "planted"}'
    label["amberio-exact"] = f"1 {base64.b64encode(planted).decode()}"
    site.origin.hold([ExistingObject(f"{KEY_PREFIX}new/forged", b"page", "text/plain")], label)
    headers = (await site.client.must(200, "GET", "/new/forged")).headers
    expect("the planted headers", [pair for pair in headers.items() if b"planted" in b"".join(pair)], [])
    for name in ("ours", "forged"):
        acl = (await site.client.must(200, "GET", f"/new/{name}?acl")).body
        expect(f"whether {name} is public", b"AllUsers" in acl, name == "ours")


async def stopped_while_it_hangs(site: IncidentSite) -> None:
    """Nodes stop within 15 seconds while the origin hangs, and ship the interrupted writes after their next start."""
    site.bodies |= OLD
    expect("the objects", await site.client.listed(), sorted(OLD))
    site.origin.faults.outage = "silent"
    site.bodies["a"] = b"under way"
    asking = asyncio.gather(site.client.ask("PUT", "a", b"under way"), site.client.ask("GET", "old/large"))
    await asyncio.sleep(A_WHILE_S)
    began_s = site.cluster.loop.time()
    await site.operator.stop(*site.cluster.nodes)
    expect("whether they stopped within 15 s", site.cluster.loop.time() - began_s < 15, True)
    expect("the requests that succeeded", [each for each in await asking if each.status in (200, 201)], [])
    site.origin.faults.outage = None
    await site.operator.start(*site.cluster.nodes)


async def origin_asks_for_time(site: IncidentSite) -> None:
    """A node obeys the origin's Retry-After, and ships its objects even if most write requests fail."""
    await asyncio.sleep(PROBE_EVERY_S + 1)  # The test of the origin has ended, and the next pass is not due yet.
    site.origin.faults = BucketFaults(throttle=1.0, retry_after_s=4.0)
    await site.put("a", size_bytes=3 * LARGE)
    await asyncio.sleep(3)
    expect("whether it was asked more than once, and probed", site.origin.done["throttle"] > 2, False)
    site.origin.faults = BucketFaults(fail=0.6, only=frozenset({"upload_part", "put_object"}))
    await site.put("b", "c", size_bytes=3 * LARGE)
    await site.until_shipped()
    site.origin.faults = BucketFaults()


async def directory_is_unmounted(site: IncidentSite) -> None:
    """Nothing is written to the empty mount point of an unmounted directory origin, even after a restart."""
    assert site.directory is not None
    root, elsewhere = site.directory.root, site.directory.root.with_name("unmounted")
    await site.put("a")
    await asyncio.sleep(1)
    await asyncio.gather(*map(site.cluster.kill, site.cluster.nodes))
    root.rename(elsewhere)
    root.mkdir()
    await site.operator.start(*site.cluster.nodes)
    await site.put("b")
    await asyncio.sleep(A_WHILE_S)
    expect(
        "what is at the mount point, and who finds it up",
        ([*root.iterdir()], site.deployment.metric("origin_up")),
        ([], 0),
    )
    elsewhere.replace(root)
    await until("all find it up", lambda: site.deployment.metric("origin_up") == 3)


async def refusal_comes_late(site: IncidentSite) -> None:
    """The origin's late refusal of an object does not quarantine a newer write of the same key."""
    site.origin.refused_keys.add(f"{KEY_PREFIX}a")
    way = site.origin.route("n1")
    way.faults.slow_s = 0.6
    await site.put("a")
    # each attempt is a GET, a HEAD and a GET, and only the second attempt shows that the refusal lasts
    await until("the origin has refused it twice", lambda: way.done["refuse"] >= 6, FAST_POLL_S)
    site.origin.refused_keys.clear()
    await site.put("a", size_bytes=1)


async def origin_recovers_after_a_refusal(site: IncidentSite) -> None:
    """No object is quarantined if the origin refuses all requests, but recovers before the node has diagnosed that."""
    site.origin.faults.slow_s = 0.3

    def has_refused(requests: int) -> bool:
        return site.origin.done["refuse"] >= requests

    for refusals in range(1, 5):
        site.origin.faults.refuse, before = True, site.origin.done["refuse"]
        await site.put("a", size_bytes=1)
        await until("the origin refuses", partial(has_refused, before + refusals), FAST_POLL_S)
        site.origin.faults.refuse = False
        await site.until_shipped()


async def import_during_an_outage(site: IncidentSite) -> None:
    """While the origin is unreachable, no object or bucket that may exist there is treated as absent."""
    site.bodies |= OLD
    await site.client.must(503, "GET", "unknown")
    await site.client.must(503, "PUT", "/new")
    await site.membership.follow("limit 1000000")
    site.origin.faults.outage = None
    await asyncio.sleep(A_WHILE_S)


async def lookup_comes_late(site: IncidentSite) -> None:
    """A late response from the origin does not bring back a deleted object whose tombstone is already collected."""
    site.bodies |= OLD
    async with _late_lookup(site, "old/small"):
        await site.delete("old/small", at="n2")
        await until(
            "it is forgotten",
            lambda: not any("old/small" in site.deployment.rows(node) for node in site.deployment.ready()),
        )
    await site.client.must(404, "HEAD", "old/small")


async def deletion_is_not_shipped(site: IncidentSite) -> None:
    """In the mode `none`, a tombstone stays for as long as the origin has the object, and no longer."""
    site.bodies |= OLD
    await site.delete("old/small")
    await asyncio.sleep(A_WHILE_S)
    expect("the objects", await site.client.listed(), sorted(OLD.keys() - {"old/small"}))
    site.origin.fake_bucket.delete_object(f"{KEY_PREFIX}old/small", None)
    await until("it is forgotten", lambda: "old/small" not in site.deployment.rows("n1"))


@asynccontextmanager
async def _late_lookup(site: IncidentSite, path: str) -> AsyncIterator[None]:
    """Make n1 look up a path at the origin, and hold back the origin's response until the context ends."""
    origin = site.deployment.inside("n1").server.tiering.resolver.tiers()[0].origin_bucket
    head, is_asked, is_due = origin.head, asyncio.Event(), asyncio.Event()

    async def late(key: str) -> OriginObject:
        about = await head(key)
        is_asked.set()
        await is_due.wait()
        return about

    with patch.object(origin, "head", late):
        asking = asyncio.ensure_future(site.client.ask("HEAD", path, at="n1"))
        await is_asked.wait()
    yield
    is_due.set()
    await asking


async def first_replica_is_behind(site: IncidentSite) -> None:
    """A write is shipped even if the replica that should ship it has missed the write, and healing is off."""
    first = site.deployment.runtime("n1").node.locate("a")[1].nodes[0]
    site.origin.faults.outage = "refuses"
    await site.operator.stop(first)
    await site.put("a", size_bytes=1)
    await site.operator.start(first)
    await asyncio.sleep(A_WHILE_S)
    site.origin.faults.outage = None


async def shipment_takes_too_long(site: IncidentSite) -> None:
    """A write-through that times out at a slow origin gets a retryable error, and its object is not quarantined."""
    await site.put("a", size_bytes=1)
    site.origin.route("n1").faults.slow_s = 0.3
    site.bodies["a"] = b"slow"
    await site.client.must(503, "PUT", "a", b"slow")
    expect("what is quarantined", await _quarantined(site), [])
    site.origin.route("n1").faults.slow_s = 0.0


async def index_has_gaps(site: IncidentSite) -> None:
    """The index of the origin's objects lists every object, even if it must skip whole pages of other rows."""
    for bucket in ("one", "two", "three", "four"):
        await site.client.create(bucket)
    await site.put("!", "a", "b", "c", size_bytes=1)
    expect("the index", await site.client.listed("/_/api/v1/archive/index"), [*site.bodies])


async def directory_is_changed(site: IncidentSite) -> None:
    """A newly configured, empty origin directory is used as a new origin, and is not mistaken for a missing mount."""
    assert site.directory is not None
    await asyncio.sleep(1)
    shutil.rmtree(site.directory.root)
    site.directory.root.mkdir()
    await site.operator.reconfigure({"archive": {"directory": site.directory.root}}, "n1")
    await site.put("a")


async def _next_request(site: IncidentSite, operation: str) -> None:
    before = site.origin.requests[operation]
    await until(f"a {operation} arrives", lambda: site.origin.requests[operation] > before, FAST_POLL_S)


async def _quarantined(site: IncidentSite) -> list[str]:
    return [each["path"] for each in (await site.client.shipping())["refused"]]


THREE: Final = ClusterShape(slots=2, parts_grace_s=2.0)
FORGETTING: Final = replace(THREE, heal_every_s=0.3, tombstone_grace_s=0.5)
ONE: Final = ClusterShape(1, 1, 1, slots=2)
BACK: Final = OriginShape("s3", "write_back", request_lifetime_s=2.0)
THROUGH: Final = replace(BACK, mode="write_through")
PATIENT: Final = replace(BACK, settings={"quarantine_retry_s": 3600})
IMPORTING: Final = replace(THROUGH, holds=len(OLD))
EXISTING: Final = tuple(ExistingObject(KEY_PREFIX + path, body, "text/plain") for path, body in OLD.items())
INCIDENTS: Final = {
    "key-is-refused": Incident(key_is_refused, THREE, THROUGH),
    "refusal-is-brief": Incident(refusal_is_brief, ONE, THROUGH),
    "trouble-is-reported": Incident(trouble_is_reported, ONE, BACK),
    "key-keeps-failing": Incident(key_keeps_failing, ONE, BACK),
    "completion-is-repeated": Incident(completion_is_repeated, ONE, THROUGH),
    "retry-is-refused": Incident(retry_is_refused, ONE, replace(THROUGH, request_lifetime_s=900)),
    "key-is-too-long": Incident(key_is_too_long, THREE, IMPORTING),
    "unshipped-body-is-lost": Incident(unshipped_body_is_lost, THREE, BACK),
    "evicted-body-is-corrupt": Incident(evicted_body_is_corrupt, THREE, replace(BACK, evict_above_bytes=1)),
    "archived-body-is-lost": Incident(archived_body_is_lost, THREE, BACK),
    "archived-stripe-is-lost": Incident(archived_body_is_lost, replace(THREE, code="rs 2+1"), BACK),
    "disks-are-over-their-limit": Incident(
        disks_are_over_their_limit, THREE, replace(BACK, evict_above_bytes=6 * LARGE)
    ),
    "imports-are-restored": Incident(imports_are_restored, THREE, replace(IMPORTING, mode="none"), EXISTING),
    "foreign-object-is-changed": Incident(foreign_object_is_changed, ONE, IMPORTING, EXISTING),
    "label-is-forged": Incident(label_is_forged, ONE, IMPORTING, EXISTING),
    "stopped-while-it-hangs": Incident(
        stopped_while_it_hangs, THREE, replace(IMPORTING, request_lifetime_s=900), EXISTING
    ),
    "directory-is-unmounted": Incident(directory_is_unmounted, THREE, replace(BACK, kind="directory")),
    "refusal-comes-late": Incident(refusal_comes_late, ONE, replace(PATIENT, request_lifetime_s=900)),
    "origin-recovers-after-a-refusal": Incident(origin_recovers_after_a_refusal, ONE, PATIENT),
    "import-during-an-outage": Incident(import_during_an_outage, THREE, IMPORTING, EXISTING, begins_in_outage=True),
    "lookup-comes-late": Incident(lookup_comes_late, FORGETTING, IMPORTING, EXISTING),
    "deletion-is-not-shipped": Incident(deletion_is_not_shipped, FORGETTING, replace(IMPORTING, mode="none"), EXISTING),
    "first-replica-is-behind": Incident(first_replica_is_behind, replace(THREE, heal_every_s=0), BACK),
    "origin-asks-for-time": Incident(origin_asks_for_time, ONE, BACK),
    "shipment-takes-too-long": Incident(shipment_takes_too_long, ONE, replace(THROUGH, request_lifetime_s=0.5)),
    "index-has-gaps": Incident(index_has_gaps, ONE, BACK),
    "directory-is-changed": Incident(directory_is_changed, ONE, replace(BACK, kind="directory")),
}
