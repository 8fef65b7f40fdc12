"""Incidents with clocks that are far off (docs/use/buckets.md#object-lock)."""

import asyncio
from typing import Final

from impl.cluster.clocks import READING_LIFETIME_S
from tracegen.amberio.cluster.scripting import until, xml
from tracegen.amberio.load.workload.exchange import header
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite

DAY_MS: Final = 86_400_000


async def clock_jumps(site: IncidentSite) -> None:
    """A jump of one node's clock never ends a retention period early, and that node reports that it is not ready."""
    version = await _locked(site)
    site.cluster.set_skew_ms("n2", 2 * DAY_MS)
    await site.client.must(403, "DELETE", version, at="n2")
    await site.delete("locked/a", at="n1")  # a marker hides the version, and not its lock
    await until("only n2 is not ready", lambda: site.deployment.ready() == ["n1", "n3"])
    await site.client.must(403, "DELETE", version, at="n2")
    site.cluster.set_skew_ms("n2", -2 * DAY_MS)  # nor does it shorten a new one
    site.bodies["locked/b"] = b"b"
    made = header(await site.client.must(200, "PUT", "/locked/b", b"b", at="n2"), b"x-amz-version-id")
    await site.client.must(403, "DELETE", f"/locked/b?versionId={made}", at="n1")
    site.cluster.set_skew_ms("n2", 0)
    await until("all are ready", lambda: len(site.deployment.ready()) == 3)


async def most_clocks_are_unknown(site: IncidentSite) -> None:
    """Nodes that reach a quorum of replicas, but not a majority of clocks, neither start nor end a retention period."""
    version, left = await _locked(site), site.deployment.runtime("n1").node.locate("locked/a")[1].nodes[:2]
    await site.operator.stop(*(others := [node for node in site.cluster.nodes if node not in left]))
    await asyncio.sleep(READING_LIFETIME_S + 1)
    for node in left:
        site.cluster.set_skew_ms(node, 2 * DAY_MS)
    await site.client.must(503, "PUT", "/locked/b", b"b", at=left[0])
    await site.client.must((403, 503), "DELETE", version, at=left[0])
    for node in left:
        site.cluster.set_skew_ms(node, 0)
    await site.operator.start(*others)


async def _locked(site: IncidentSite) -> str:
    """Write a version that Object Lock retains for a day, and return its URL path with the version id."""
    await site.client.must(200, "PUT", "/locked", x_amz_bucket_object_lock_enabled="true")
    default = xml(ObjectLockEnabled="Enabled", Rule=xml(DefaultRetention=xml(Mode="COMPLIANCE", Days=1)))
    await site.client.must(200, "PUT", "/locked?object-lock", xml(ObjectLockConfiguration=default).encode())
    site.bodies["locked/a"] = b"a"
    return f"/locked/a?versionId={header(await site.client.must(200, 'PUT', '/locked/a', b'a'), b'x-amz-version-id')}"


INCIDENTS: Final = {
    "clock-jumps": Incident(clock_jumps, ClusterShape(slots=1)),
    "most-clocks-are-unknown": Incident(most_clocks_are_unknown, ClusterShape(5, slots=1)),
}
