"""Incidents that look for memory leaks in nodes that have served and failed many requests."""

import asyncio
from collections import Counter, deque
from dataclasses import replace
from functools import partial
from types import MethodType
from typing import Final

from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite

OBJECTS: Final = 12
GROWTH_MAX: Final = OBJECTS // 2
"""The number of entries by which one attribute may grow, summed over all nodes. It allows for work in progress."""
CACHES: Final = frozenset(
    (
        "BlockChecksums._of_parts",
        "RegisterCache._entries",
        "Leases._leases",
        "OriginLink.outcomes",
        "Ranges._sequences",
        "Sampler._samples",
        "TransferLimit._best",
        "TransferLimit._seen_alone",
        "Uses._recent",
        "Uses._replaced_at_s",
        "WrittenPages._part_bytes",
        "Uses._to_evict",
    )
)
"""The attributes that are allowed to grow. Each has a limit of its own, which these runs need not reach."""
UNUSED: Final = "Uses._unused_since_s"


async def nothing_leaks(site: IncidentSite) -> None:
    """Apart from bounded caches, the nodes' memory does not grow with objects that are written and then deleted."""
    await site.client.must(200, "PUT", "/bucket")
    before, after = [await _sizes_after(site, f"bucket/{name}") for name in ("first", "second")]
    grown = {name: more for name, more in (after - before).items() if more > GROWTH_MAX and name not in CACHES}
    expect("what has grown", grown, {})


async def garbage_vanishes(site: IncidentSite) -> None:
    """A node stops tracking an unused part whose file disappears before it is collected, as a temporary file does."""
    await site.put(*(paths := [str(number) for number in range(OBJECTS)]))
    await asyncio.gather(*(site.client.must(200, "DELETE", path) for path in paths))
    await until("n1 has seen the garbage", lambda: _sizes(site.deployment.runtime("n1"))[UNUSED])
    for path in paths:
        site.lose_body(path)
        site.bodies[path] = None
    await until("n1 has forgotten it", lambda: not _sizes(site.deployment.runtime("n1"))[UNUSED])


async def _sizes_after(site: IncidentSite, prefix: str) -> Counter[str]:
    cluster, paths = site.cluster, [f"{prefix}/{number}" for number in range(OBJECTS)]
    glitches = cluster.glitching.run(cluster.nodes, 2.0, 0.5, cluster.loop.time() + A_WHILE_S, prefix)
    hits, *_ = await asyncio.gather(glitches, *(_use(site, path) for path in paths))
    expect("whether glitches have hit any calls", bool(hits), True)
    for path in paths:
        await site.delete(path)
    await asyncio.sleep(3 * A_WHILE_S)
    return sum((_sizes(site.deployment.runtime(node)) for node in cluster.nodes), Counter())


async def _use(site: IncidentSite, path: str) -> None:
    for method, target in (("PUT", path), ("GET", "/bucket?list-type=2"), ("PUT", f"/{path}"), ("GET", path)):
        await asyncio.sleep(site.rng.uniform(0, A_WHILE_S / 3))
        await site.client.ask(method, target, site.rng.randbytes(LARGE) if method == "PUT" else b"")


def _sizes(root: object) -> Counter[str]:
    """Count the entries in the collections of the server's objects that `root` leads to, by "Class.attribute"."""
    sizes, seen, waiting = Counter[str](), set[int](), [("", root)]
    while waiting:
        name, value = waiting.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, dict | list | set | deque | tuple):
            sizes[name] += len(value)
            waiting += ((name, each) for each in (value.values() if isinstance(value, dict) else value))
        elif isinstance(value, MethodType):
            waiting.append((name, value.__self__))
        elif isinstance(value, partial):
            waiting.append((name, value.func))
        elif type(value).__module__.startswith("impl."):
            waiting += ((f"{type(value).__name__}.{own}", each) for own, each in getattr(value, "__dict__", {}).items())
    return sizes


SHAPE: Final = ClusterShape(slots=2, heal_every_s=2.0, parts_grace_s=3.0, tombstone_grace_s=4.0)
INCIDENTS: Final = {
    "garbage-vanishes": Incident(garbage_vanishes, SHAPE),
    "nothing-leaks": Incident(nothing_leaks, SHAPE),
    "nothing-leaks-with-stripes": Incident(nothing_leaks, replace(SHAPE, code="rs 2+1")),
    "nothing-leaks-with-an-origin": Incident(
        nothing_leaks, SHAPE, OriginShape("s3", "write_back", evict_above_bytes=1, request_lifetime_s=1.0)
    ),
}
