"""Incidents in which a recovery takes over the origin of a site that is still running (spec/recovery/Fence.tla)."""

import asyncio
import itertools
from contextlib import suppress
from typing import Final

from impl.base.errors import Fenced
from impl.origin.definition.origin import ALL_BUCKETS
from impl.origin.remote.bucket.fence import FENCE_KEY, OriginFence, SiteIdentity, read_fence
from impl.origin.remote.client.link import SILENT_AFTER_S
from tracegen.amberio.cluster.scripting import POLL_S, expect, until
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE, THREE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite
from tracegen.core.cluster import RouteFaults

LEASE_S: Final = 1.5
LATE_S: Final = 4.0
"""The delay of slow requests to the origin, chosen to be longer than a recovery takes."""
WRITERS: Final = 3
"""The number of clients for each node. With several, some write is likely to reach the origin after the recovery."""
SILENT_S: Final = 36.0
"""The time after which a silent origin must count as unreachable: its two default timeouts, and a second."""


async def replaced_site_stops(site: IncidentSite) -> None:
    """Exactly one of two competing recoveries wins, and it finds every write that the old site ever acknowledges."""
    cluster, origin, acknowledged = site.cluster, site.origin, set[str]()
    await claim_origin(site)

    async def write(node: str, writer: int) -> None:
        for number in itertools.count():
            status = (await site.client.ask("PUT", path := f"{node}-{writer}-{number}", b"x", at=node)).status
            if status == 409:
                return
            site.bodies[path] = b"x"
            acknowledged.update([KEY_PREFIX + path] if status == 201 else [])
            await asyncio.sleep(POLL_S)

    fence = origin.objects()[KEY_PREFIX + FENCE_KEY]
    writing = asyncio.gather(*(write(node, writer) for node in cluster.nodes for writer in range(WRITERS)))
    await asyncio.sleep(site.rng.uniform(0.3, 0.6))
    origin.route("n2").faults = RouteFaults(slow_s=LATE_S, slows_responses=site.rng.random() < 0.3)
    origin.route("n3").faults = RouteFaults(late=1.0, late_s=2 * LATE_S)  # its reads are quick, so it goes on to write
    found = [keys for keys in await asyncio.gather(recover(site, "fast", 0), recover(site, "slow", LATE_S)) if keys]
    for node_id in cluster.nodes:
        origin.route(node_id).faults = RouteFaults()
    await asyncio.wait([writing], timeout=2 * A_WHILE_S)
    expect("the recoveries that have won", len(found), 1)
    expect("the acknowledged writes that the recovery lacks", acknowledged - found[0], set())
    expect("whether all nodes refuse writes", writing.done(), True)
    with suppress(Fenced):
        tier = site.deployment.inside("n1").server.tiering.resolver.tiers()[0]
        await site.deployment.at("n1", tier.origin_bucket.put(f"{KEY_PREFIX}job", b""))
    expect("whether a background job can still write", "job" in site.archived(), False)
    origin.fake_bucket.swap(KEY_PREFIX + FENCE_KEY, fence)  # for the final checks, which need all to be shipped
    await until_reopened(site)


async def replaced_site_restarts(site: IncidentSite) -> None:
    """A restarted site accepts writes during an outage of its origin, unless it has learned that it was replaced."""
    origin = site.origin

    async def restart(faults: RouteFaults) -> None:
        await site.operator.stop("n1")
        origin.route("n1").faults = faults
        await site.operator.launch("n1")

    await claim_origin(site)
    for outage, wait_s_max in (
        (RouteFaults(outage="refuses"), SILENT_AFTER_S),
        (RouteFaults(outage="silent"), SILENT_S),
    ):
        await restart(outage)
        began_s = site.cluster.loop.time()
        await site.put("in-an-outage", size_bytes=1)
        waited_s = site.cluster.loop.time() - began_s
        expect(f"whether a wait of {waited_s:.0f} s for the first write is short", waited_s < wait_s_max, True)
        lag = await site.deployment.at("n1", site.deployment.inside("n1").server.tiering.lag_of(ALL_BUCKETS))
        expect("whether the status calls the fence unchecked", lag and lag.is_fence_unchecked, True)
    await restart(RouteFaults(slow_s=2 * SILENT_AFTER_S))
    tier = site.deployment.inside("n1").server.tiering.resolver.tiers()[0]
    await until("the fence of a very slow origin is read", lambda: not tier.fence.is_unchecked)
    await restart(RouteFaults(deny=1.0))
    await asyncio.sleep(A_WHILE_S)
    refused = await site.client.ask("PUT", "while-denied", b"x", at="n1")
    expect("the status of a write while the origin refuses to show the fence", refused.status, 503)
    trouble = site.deployment.inside("n1").server.tiering.resolver.trouble()
    expect("whether the health names the fence", trouble and trouble.is_fence_unreadable, True)
    origin.route("n1").faults = RouteFaults()
    await site.put("while-denied", size_bytes=1)
    await site.until_shipped()
    await asyncio.sleep(4 * A_WHILE_S)  # until the checkpoint is saved, and the site is idle
    fence = origin.objects()[KEY_PREFIX + FENCE_KEY]
    await recover(site, "successor", 0)
    for faults in (RouteFaults(slow_s=2.0), RouteFaults(outage="refuses")):
        await restart(faults)
        await site.client.must(409, "PUT", "never-shipped", b"x")
    with suppress(Fenced):  # Background jobs do not pass the gate that has refused the client.
        tier = site.deployment.inside("n1").server.tiering.resolver.tiers()[0]
        await site.deployment.at("n1", tier.refuse_if_fenced())
    expect("whether the fence has kept its refusal", bool(tier.fence.refusal), True)
    origin.fake_bucket.swap(KEY_PREFIX + FENCE_KEY, fence)
    await restart(RouteFaults())
    await until_reopened(site)
    await site.put("given-back", size_bytes=1)


async def claim_origin(site: IncidentSite) -> None:
    """Enable recovery with short leases, and write an object, so that the site takes the fence of its origin."""
    await site.operator.reconfigure({"recovery": {"enabled": True, "lease_s": LEASE_S}})
    await site.put("first", size_bytes=1)


async def until_reopened(site: IncidentSite) -> None:
    """Wait until no node takes its site for replaced."""
    registers = [site.deployment.inside(node).server.tiering.resolver.site for node in site.cluster.nodes]
    await until("the site reopens", lambda: not any(each.is_replaced for each in registers))


async def recover(site: IncidentSite, name: str, delay_s: float) -> set[str]:
    """Try to take over the origin's fence as a new site, and return the origin's keys, or an empty set on defeat.

    Each write of the recovery is delayed by `delay_s`, and its first attempt may be interrupted. The recovery has no
    node of its own. It writes to the trace of n1, as a separate behaviour, because a behaviour has only one site.
    """
    tracer = site.deployment.inside("n1").running.context.tracer
    clock, origin = SimClock(site.cluster.loop), site.origin
    origin_bucket = open_bucket(origin, name, clock, site.rng)
    origin_bucket = origin_bucket.guarded(lambda is_write: asyncio.sleep(delay_s * is_write))
    record, _ = await read_fence(origin_bucket, KEY_PREFIX)

    async def identify() -> SiteIdentity:
        assert record is not None
        return SiteIdentity(name, record.owner.lineage, 1)

    for timeout_s in (site.rng.choice((LEASE_S / 4, 4 * LATE_S)) + 4 * delay_s, 4 * LATE_S):
        fence = OriginFence(origin_bucket, KEY_PREFIX, identify, clock, lease_s=LEASE_S, tracer=tracer, traced_as=name)
        with suppress(TimeoutError, Fenced):
            await asyncio.wait_for(fence.hold(), timeout_s)
            fence.trace.read_checkpoint(1)
            return set(origin.objects())
        fence.close()
    return set()


INCIDENTS: Final = {
    "replaced-site": Incident(
        replaced_site_stops, THREE, OriginShape("s3", "write_through", request_lifetime_s=900), seeds=range(1, 4)
    ),
    "replaced-site-restarts": Incident(
        replaced_site_restarts, ONE, OriginShape("s3", "write_back", request_lifetime_s=900)
    ),
}
