"""Incidents in which a bucket's exclusive origin is attached, moved and detached (docs/operate/origins.md)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from impl.access.credentials import Credential, Credentials, Identity
from tracegen.core.cluster import ExistingObject, Response
from tracegen.systems.amberio.node_config import OPERATOR_TOKEN
from tracegen.systems.amberio.origin.records import is_reserved
from tracegen.systems.amberio.scripting import expect, until
from tracegen.systems.amberio.targets.incidents.origin import FORGETTING
from tracegen.systems.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite

BUCKET: Final = "edge"
MODES: Final = ("write_through", "write_back")
KEYS: Final = [f"k{number}" for number in range(12)]
"""The origin has the first half from the start, and the bucket the second. Clients write every second one."""


async def origin_is_moved(site: IncidentSite) -> None:
    """While clients write and nodes are killed, each new origin gets every object, and a detached one is not needed."""
    await prepare(site)
    for method, prefix in (("PUT", "first/"), ("POST", "second/")):
        await admin(site, method, "origin", url=f"s3://cloud/{prefix}", mode=site.rng.choice(MODES))
        async with _disturbed(site):
            await await_transfer(site)
        await flush(site)
        expect(f"what {prefix} holds", held(site, prefix), live(site))
        await asyncio.sleep(site.rng.choice((0, A_WHILE_S)))  # for eviction
    async with _disturbed(site):
        await admin(site, "DELETE", "origin")
        await await_transfer(site)
    site.cluster.sim_bucket.faults.outage = "refuses"


async def objects_are_left(site: IncidentSite) -> None:
    """Objects that a detached bucket leaves to its origin are all there, even those that waited in an outage."""
    await prepare(site)
    await admin(site, "PUT", "origin", url="s3://cloud/first/", mode="write_back")
    await await_transfer(site)
    await site.must(200, "HEAD", f"{BUCKET}/{KEYS[0]}")
    site.cluster.sim_bucket.faults.outage = "refuses"
    await site.delete(f"{BUCKET}/{KEYS[0]}")
    await site.put(f"{BUCKET}/new")
    await admin(site, "DELETE", "origin?objects=leave")
    await asyncio.sleep(A_WHILE_S)
    site.cluster.sim_bucket.faults.outage = None
    await await_transfer(site)
    expect("what the origin holds", held(site, "first/"), live(site))
    expect("what the cluster holds", await site.listed(), [])
    await admin(site, "PUT", "origin", url="s3://cloud/first/", mode="write_back")
    await site.read(*site.bodies)
    await await_transfer(site)
    await admin(site, "DELETE", "origin")
    await await_transfer(site)


async def prepare(site: IncidentSite) -> None:
    """A cluster that evicts all that it may, soon."""
    await site.stop(*site.cluster.nodes)
    for node in map(site.cluster.sim_node, site.cluster.nodes):
        archive, cache = (
            replace(node.settings.archive, request_lifetime_s=3),
            replace(node.settings.cache, size_bytes=1),
        )
        node.settings = replace(node.settings, archive=archive, cache=cache)
        node.access_keys = Credentials([Credential(Identity("operator", "operator", True), "secret", OPERATOR_TOKEN)])
    await site.start(*site.cluster.nodes)
    await site.create(BUCKET)
    for number, key in enumerate(KEYS):
        path, size_bytes = f"{BUCKET}/{key}", site.rng.choice((9, LARGE))
        if 2 * number < len(KEYS):
            site.bodies[path] = body = site.rng.randbytes(size_bytes)
            site.cluster.sim_bucket.hold([ExistingObject(f"first/{key}", body, "text/plain")])
        else:
            await site.put(path, size_bytes=size_bytes)


@asynccontextmanager
async def _disturbed(site: IncidentSite) -> AsyncIterator[None]:
    """Each client reads, writes and deletes a key of its own through n1, and another node is killed once."""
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
        await site.start(node)

    site.cluster.sim_bucket.faults.slow_s = 0.05
    tasks = asyncio.gather(kill(site.rng.choice(("n2", "n3"))), *(use(f"{BUCKET}/{key}") for key in KEYS[::2]))
    yield
    is_over.set()
    await tasks


async def admin(site: IncidentSite, method: str, path: str, **fields: object) -> Response:
    """A request to the admin API about the bucket."""
    target, body = f"/_admin/v1/buckets/{BUCKET}/{path}", msgspec.json.encode(fields) if fields else b""
    statuses = (200, 409) if method == "GET" else (200,)
    return await site.must(statuses, method, target, body, at="n1", authorization=f"Bearer {OPERATOR_TOKEN}")


async def await_transfer(site: IncidentSite) -> None:
    """Returns once the bucket has no transfer."""

    async def is_done() -> bool:
        return not msgspec.json.decode((await admin(site, "GET", "cache")).body).get("transfer")

    await until("the transfer is done", is_done)


async def flush(site: IncidentSite) -> None:
    """Returns once the origin has all that was written."""
    cursor = None
    while True:
        step = msgspec.json.decode((await admin(site, "POST", "origin/flush", cursor=cursor)).body)
        expect("what is not flushed", step["failed"], {})
        if (cursor := step["next_cursor"]) is None:
            return


def held(site: IncidentSite, prefix: str) -> dict[str, int]:
    """The checksums of the origin's objects, by key."""
    objects = [pair for pair in site.cluster.sim_bucket.objects().items() if not is_reserved(pair[0])]
    return {key.removeprefix(prefix): crc32(body) for key, (_, body) in sorted(objects) if key.startswith(prefix)}


def live(site: IncidentSite) -> dict[str, int]:
    """The same for what the bucket must hold."""
    return {path.partition("/")[2]: crc32(body) for path, body in sorted(site.bodies.items()) if body is not None}


INCIDENTS: Final = {
    "origin-is-moved": Incident(origin_is_moved, FORGETTING, seeds=range(1, 7)),
    "objects-are-left": Incident(objects_are_left, FORGETTING),
}
