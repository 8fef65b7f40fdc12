"""Incidents in which a bucket's exclusive origin is attached, moved and detached (docs/operate/origins.md)."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final
from zlib import crc32

import msgspec

from impl.origin.remote.bucket.fence import FENCE_KEY, FenceRecord
from tracegen.amberio.cluster.origin.records import is_reserved
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.origin import FORGETTING, THREE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite
from tracegen.core.cluster import ExistingObject

BUCKET: Final = "edge"
MODES: Final = ("write_through", "write_back")
KEYS: Final = [f"k{number}" for number in range(12)]
"""The keys of the test objects.

At the start, the origin has the first half and the cluster has the second. Clients write every second key.
"""


async def origin_is_moved(site: IncidentSite) -> None:
    """While clients write and nodes are killed, each new origin gets every object, and a detached one is not needed."""
    await prepare(site)
    for begin, prefix in ((site.operator.attach, "first/"), (site.operator.change_origin, "second/")):
        await begin(BUCKET, url=f"s3://cloud/{prefix}", mode=site.rng.choice(MODES))
        async with _disturbed(site):
            await site.operator.await_transfer(BUCKET)
            found, wanted = held(site, prefix), live(site)  # A flush would make up for what the transfer has left out.
            expect("what the transfer lacks", [key for key in KEYS[1::2] if found.get(key) != wanted[key]], [])
        expect("what is not flushed", await site.operator.flush(BUCKET), {})
        expect(f"what {prefix} holds", held(site, prefix), live(site))
        await asyncio.sleep(site.rng.choice((0, A_WHILE_S)))  # for eviction
    async with _disturbed(site):
        await site.operator.detach(BUCKET)
    site.origin.faults.outage = "refuses"


async def objects_are_left(site: IncidentSite) -> None:
    """A detach that leaves a bucket's objects at the origin first ships all changes, even across an outage."""
    await prepare(site)
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_back")
    await site.operator.await_transfer(BUCKET)
    await site.client.must(200, "HEAD", f"{BUCKET}/{KEYS[0]}")
    site.origin.faults.outage = "refuses"
    await site.delete(f"{BUCKET}/{KEYS[0]}")
    await site.put(f"{BUCKET}/new")
    await site.operator.detach(BUCKET, "leave", waits=False)
    await asyncio.sleep(A_WHILE_S)
    site.origin.faults.outage = None
    await site.operator.await_detached(BUCKET)
    expect("what the origin holds", held(site, "first/"), live(site))
    expect("what the cluster holds", await site.client.listed(), [])
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_back")
    await site.read(*site.bodies)
    await site.operator.await_transfer(BUCKET)
    await site.operator.detach(BUCKET)


async def origin_is_released(site: IncidentSite) -> None:
    """When a move or a detach is reported as done, the former origin is released, even if it is slow."""

    def fence_state(prefix: str) -> str:
        return msgspec.json.decode(site.origin.objects()[prefix + FENCE_KEY][1], type=FenceRecord).state

    await site.operator.reconfigure({"recovery": {"enabled": True}})
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_through")
    await site.put(f"{BUCKET}/kept", size_bytes=9)
    site.origin.faults.slow_s = 0.5
    await site.operator.change_origin(BUCKET, url="s3://cloud/second/")
    await site.operator.await_transfer(BUCKET)
    expect("the fence after a move", fence_state("first/"), "released")
    await site.operator.detach(BUCKET)
    expect("the fence after a detach", fence_state("second/"), "released")


async def origin_is_indexed(site: IncidentSite) -> None:
    """An attached origin stays listable after a restart in an outage, and its index follows forgotten registers."""

    async def check() -> None:
        document = (await site.client.must(200, "GET", f"/{BUCKET}?list-type=2")).body.decode()
        expect("the listed keys", re.findall("<Key>(.*?)</Key>", document), list(live(site)))
        await site.read(*site.bodies)

    tiny = {"cache": {"size_bytes": 2**15}, "advanced": {"cache_metadata_bytes_min": 1}}
    await site.operator.reconfigure({"archive": {"request_lifetime_s": 3}, "recovery": {"enabled": True}, **tiny})
    site.origin.hold([ExistingObject("first/deleted", b"body", "text/plain")])
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode="write_back", ttl_s=0)
    await site.client.must(200, "HEAD", f"{BUCKET}/deleted")
    site.origin.faults.outage = "silent"
    await site.operator.restart(*site.cluster.nodes)
    await asyncio.sleep(5 * A_WHILE_S)  # Until its read of the fence has timed out, a node takes no writes.
    await site.delete(f"{BUCKET}/deleted")
    await site.put(f"{BUCKET}/new", size_bytes=9)
    site.bodies[f"{BUCKET}/missing"] = None
    await check()
    site.origin.faults.outage = None
    await site.operator.change_origin(BUCKET, ttl_s=3600)
    await asyncio.sleep(8 * A_WHILE_S)  # The tombstone is collected.
    await check()
    for key in KEYS:
        site.bodies[f"{BUCKET}/{key}"] = key.encode()
        await site.client.must(200, "PUT", f"/{BUCKET}/{key}", key.encode())
    await asyncio.sleep(2 * A_WHILE_S)
    expect("whether registers were evicted", site.deployment.metric("evicted_registers_total") > 0, True)
    await check()


async def prepare(site: IncidentSite) -> None:
    """Configure the cluster to evict as much and as soon as it can, and create `BUCKET` and the objects in `KEYS`.

    The first half of the objects is placed at the origin under "first/", and the second half is written to the bucket.
    The bucket is not yet attached to the origin.
    """
    await site.operator.reconfigure({"archive": {"request_lifetime_s": 3}, "cache": {"size_bytes": 1}})
    await site.client.create(BUCKET)
    for number, key in enumerate(KEYS):
        path, size_bytes = f"{BUCKET}/{key}", site.rng.choice((9, LARGE))
        if 2 * number < len(KEYS):
            site.bodies[path] = body = site.rng.randbytes(size_bytes)
            site.origin.hold([ExistingObject(f"first/{key}", body, "text/plain")])
        else:
            await site.put(path, size_bytes=size_bytes)


@asynccontextmanager
async def _disturbed(site: IncidentSite) -> AsyncIterator[None]:
    """Run background clients for the duration of the context, and kill and restart n2 or n3 once.

    Each client reads a key of its own, and writes and deletes it through n1.
    """
    is_over = asyncio.Event()

    async def use(path: str) -> None:
        while not is_over.is_set():
            await site.read(path)
            if site.rng.random() < 0.4:
                await site.delete(path, at="n1")
            else:
                await site.put(path, size_bytes=site.rng.choice((9, LARGE)), at="n1")
            await asyncio.sleep(site.rng.uniform(0, 2))

    async def kill(node: str) -> None:
        await asyncio.sleep(site.rng.uniform(0, 1.5))
        await site.cluster.kill(node)
        await site.operator.start(node)

    site.origin.faults.slow_s = 0.05
    tasks = asyncio.gather(kill(site.rng.choice(("n2", "n3"))), *(use(f"{BUCKET}/{key}") for key in KEYS[::2]))
    yield
    is_over.set()
    await tasks


def held(site: IncidentSite, prefix: str) -> dict[str, int]:
    """Return the CRC-32 of each ordinary object under a prefix at the origin, by its key without the prefix."""
    objects = [pair for pair in site.origin.objects().items() if not is_reserved(pair[0])]
    return {key.removeprefix(prefix): crc32(body) for key, (_, body) in sorted(objects) if key.startswith(prefix)}


def live(site: IncidentSite) -> dict[str, int]:
    """Return the CRC-32 of each object that the bucket must currently hold, by key, for comparison with `held`."""
    return {path.partition("/")[2]: crc32(body) for path, body in sorted(site.bodies.items()) if body is not None}


INCIDENTS: Final = {
    "origin-is-moved": Incident(origin_is_moved, FORGETTING, seeds=range(1, 7)),
    "origin-is-released": Incident(origin_is_released, THREE),
    "origin-is-indexed": Incident(origin_is_indexed, FORGETTING),
    "objects-are-left": Incident(objects_are_left, FORGETTING),
}
