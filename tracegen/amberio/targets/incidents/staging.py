"""Incidents in which uploads at a bucket's exclusive origin are interrupted or lost (docs/operate/origins.md)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from tracegen.amberio.cluster.scripting import expect, texts, until
from tracegen.amberio.cluster.sim.origin import BucketFaults
from tracegen.amberio.load.workload.exchange import header
from tracegen.amberio.targets.incidents.origin import FORGETTING
from tracegen.amberio.targets.incidents.site import FAST_POLL_S, LARGE, RETRY_FOR_S, Incident, IncidentSite
from tracegen.amberio.targets.incidents.transfers import BUCKET, MODES, held, live, prepare
from tracegen.amberio.targets.incidents.uploads import begin_upload
from tracegen.core.cluster import ExistingObject, Response, RouteFaults

RENAMES: Final = 6
REPLACEMENTS: Final = 8
SLOW_S: Final = 0.3


async def objects_are_renamed(site: IncidentSite) -> None:
    """Copying an object and deleting its source loses nothing, while nodes die and the origin loses uploads."""

    async def rename_often(name: str) -> None:
        source = f"{BUCKET}/{name}"
        for target in (f"{source}-{number}" for number in range(RENAMES)):
            status = (await site.rng.choice((_copy, _copy_part, _upload))(site, source, target)).status
            expect(f"whether {status} is the status of a copy", status in (0, 200, 503), True)
            if status == 200:
                site.bodies[target] = site.bodies[source]
                await site.delete(source)
                await site.read(source := target)
            else:
                await site.put(target, size_bytes=9)

    await _attach(site, dict.fromkeys("abcd", LARGE), site.rng.choice(MODES))
    async with _disturbed(site):
        await asyncio.gather(*map(rename_often, "abcd"))
    await _detach(site)


async def objects_are_replaced(site: IncidentSite) -> None:
    """A copy onto an existing key leaves the old or the new object, despite late requests and lost uploads."""

    async def replace_often(path: str) -> None:
        for _ in range(REPLACEMENTS):
            await site.rng.choice((copy_onto, copy_onto, copy_onto, site.put, site.delete))(path)
            await asyncio.sleep(site.rng.choice((0, 0, 0, 2)))
            await site.read(path)

    async def copy_onto(path: str) -> None:
        source = f"{BUCKET}/{site.rng.choice('aab')}"
        await _note_copy(site, source, path, await site.rng.choice((_copy, _copy_part))(site, source, path))

    await _attach(site, {name: LARGE + number for number, name in enumerate("abwxyz")}, site.rng.choice(MODES))
    _delay_writes(site, 0.3)
    async with _disturbed(site, kills=False):
        await asyncio.gather(*(replace_often(f"{BUCKET}/{name}") for name in "wxyz"))
    _delay_writes(site, 0)
    await until("no request is late", lambda: not site.origin.late)
    await _detach(site)


async def deletion_is_late(site: IncidentSite) -> None:
    """A copy that brings back the bytes of a deleted object survives a late duplicate of that deletion."""

    async def copy_to(path: str) -> None:
        await site.client.must(200, "PUT", f"/{path}", x_amz_copy_source=f"{BUCKET}/a")
        site.bodies[path] = site.bodies[f"{BUCKET}/a"]

    await _attach(site, {"a": LARGE}, "write_through")
    for path in (f"{BUCKET}/copy-{number}" for number in range(RENAMES)):
        await copy_to(path)
        _delay_writes(site, 1)
        deleting = asyncio.ensure_future(site.delete(path))
        await until("the deletion is late", lambda: site.origin.late, FAST_POLL_S)
        _delay_writes(site, 0)
        await deleting
        await copy_to(path)
        await until("it has arrived", lambda: not site.origin.late)
        await site.read(path)
    await _detach(site)


async def flush_meets_a_shipment(site: IncidentSite) -> None:
    """A deleted object does not appear at the origin after a flush, even if another node was still sending it."""
    await _attach(site, {}, "write_back")
    for path in (f"{BUCKET}/brief-{number}" for number in range(REPLACEMENTS)):
        _, replicas = site.deployment.runtime("n1").node.locate(path)
        (route := site.origin.route(replicas.nodes[0])).faults = RouteFaults(slow_s=SLOW_S)
        await site.client.must(201, "PUT", path, b"brief")
        await asyncio.sleep(site.rng.uniform(0, 2 * SLOW_S))
        route.faults = RouteFaults()
        await site.delete(path)
        expect("the failures", (await site.operator.call("admin:FlushOrigin", bucket=BUCKET))["failed"], {})
        for _ in range(200):
            expect("deleted objects at the origin", held(site, "first/").keys() - live(site).keys(), set())
            await asyncio.sleep(FAST_POLL_S)
    await _detach(site)


async def _note_copy(site: IncidentSite, source: str, target: str, response: Response) -> None:
    """Update the target's expected body if a copy took effect. If the outcome is unknown, read the target to decide."""
    expect(f"whether {response.status} is the status of a copy", response.status in (200, 503), True)
    if response.status == 200 or (await site.client.must((200, 404), "GET", f"/{target}")).body == site.bodies[source]:
        site.bodies[target] = site.bodies[source]


async def _attach(site: IncidentSite, sizes_bytes: dict[str, int], mode: str) -> None:
    await prepare(site)
    for name, size_bytes in sizes_bytes.items():
        site.bodies[f"{BUCKET}/{name}"] = body = site.rng.randbytes(size_bytes)
        site.origin.hold([ExistingObject(f"first/{name}", body, "text/plain")])
    await site.operator.attach(BUCKET, "s3://cloud/first/", mode=mode)
    await site.operator.await_transfer(BUCKET)


def _delay_writes(site: IncidentSite, share: float) -> None:
    for node in site.cluster.nodes:
        site.origin.route(node).faults = RouteFaults(late=share, late_s=2.0)


async def _detach(site: IncidentSite) -> None:
    await until("the origin has what clients see", lambda: held(site, "first/") == live(site))
    await site.operator.detach(BUCKET)


async def _copy(site: IncidentSite, source: str, target: str) -> Response:
    return await _twice(
        site, "PUT", f"/{target}", x_amz_copy_source=source, amz_sdk_invocation_id=site.rng.randbytes(16).hex()
    )


async def _copy_part(site: IncidentSite, source: str, target: str) -> Response:
    upload, etag = (
        await begin_upload(site, target),
        header(await site.client.must(200, "HEAD", f"/{source}"), b"etag") or "",
    )
    part = await site.client.must(
        200, "PUT", f"{upload}&partNumber=1", x_amz_copy_source=source, x_amz_copy_source_if_match=etag
    )
    return await _complete(site, upload, texts(part, "ETag")[0])


async def _upload(site: IncidentSite, source: str, target: str) -> Response:
    upload = await begin_upload(site, target)
    part = await site.client.must(200, "PUT", f"{upload}&partNumber=1", site.bodies[source] or b"")
    return await _complete(site, upload, header(part, b"etag") or "")


async def _complete(site: IncidentSite, upload: str, etag: str) -> Response:
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    return await _twice(site, "POST", upload, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode())


async def _twice(site: IncidentSite, method: str, target: str, body: bytes = b"", /, **headers: str) -> Response:
    """Send a request, retry it once unless its status is 200, and return the last response."""
    first = await site.client.ask(method, target, body, **headers)
    return first if first.status == 200 else await site.client.ask(method, target, body, **headers)


@asynccontextmanager
async def _disturbed(site: IncidentSite, *, kills: bool = True) -> AsyncIterator[None]:
    origin, is_over = site.origin, asyncio.Event()

    async def lose_uploads() -> None:
        """Discard the origin's open multipart uploads at random intervals.

        Uploads are spared for half of each client's retry period, because a write-through needs one upload to survive.
        """
        clock = asyncio.get_running_loop().time
        began_s = clock()
        while not is_over.is_set():
            await asyncio.sleep(site.rng.uniform(0, 1))
            if (clock() - began_s) % RETRY_FOR_S < RETRY_FOR_S / 2:
                origin.fake_bucket.uploads.clear()

    async def kill() -> None:
        await asyncio.sleep(site.rng.uniform(0, 2))
        await site.cluster.kill(node := site.rng.choice(site.cluster.nodes))
        await site.operator.start(node)

    origin.faults = BucketFaults(fail=0.1)
    tasks = asyncio.gather(lose_uploads(), *([kill()] if kills else []))
    yield
    is_over.set()
    await tasks
    origin.faults = BucketFaults()


INCIDENTS: Final = {
    "objects-are-renamed": Incident(objects_are_renamed, FORGETTING, seeds=range(1, 4)),
    "objects-are-replaced": Incident(objects_are_replaced, FORGETTING, seeds=range(1, 4)),
    "flush-meets-a-shipment": Incident(flush_meets_a_shipment, FORGETTING),
    "deletion-is-late": Incident(deletion_is_late, FORGETTING),
}
