"""Incidents in which uploads at a bucket's exclusive origin are interrupted or lost (docs/operate/origins.md)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from tracegen.core.cluster import ExistingObject, Response
from tracegen.systems.amberio.scripting import expect, texts, until
from tracegen.systems.amberio.sim.archive import BucketFaults
from tracegen.systems.amberio.targets.incidents.archive import FORGETTING
from tracegen.systems.amberio.targets.incidents.site import LARGE, Incident, IncidentSite
from tracegen.systems.amberio.targets.incidents.transfers import (
    BUCKET,
    MODES,
    admin,
    await_transfer,
    held,
    live,
    prepare,
)
from tracegen.systems.amberio.targets.incidents.uploads import begin_upload
from tracegen.systems.amberio.workload.exchange import header

RENAMES: Final = 6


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

    await prepare(site)
    for name in "abcd":
        site.bodies[f"{BUCKET}/{name}"] = body = site.rng.randbytes(LARGE)
        site.cluster.origin.hold([ExistingObject(f"first/{name}", body, "text/plain")])
    await admin(site, "PUT", "origin", url="s3://cloud/first/", mode=site.rng.choice(MODES))
    await await_transfer(site)
    async with _disturbed(site):
        await asyncio.gather(*map(rename_often, "abcd"))
    await until("the origin has what clients see", lambda: held(site, "first/") == live(site))
    await admin(site, "DELETE", "origin")
    await await_transfer(site)


async def _copy(site: IncidentSite, source: str, target: str) -> Response:
    return await _twice(
        site, "PUT", f"/{target}", x_amz_copy_source=source, amz_sdk_invocation_id=site.rng.randbytes(16).hex()
    )


async def _copy_part(site: IncidentSite, source: str, target: str) -> Response:
    upload, etag = await begin_upload(site, target), header(await site.must(200, "HEAD", f"/{source}"), b"etag") or ""
    part = await site.must(
        200, "PUT", f"{upload}&partNumber=1", x_amz_copy_source=source, x_amz_copy_source_if_match=etag
    )
    return await _complete(site, upload, texts(part, "ETag")[0])


async def _upload(site: IncidentSite, source: str, target: str) -> Response:
    upload = await begin_upload(site, target)
    part = await site.must(200, "PUT", f"{upload}&partNumber=1", site.bodies[source] or b"")
    return await _complete(site, upload, header(part, b"etag") or "")


async def _complete(site: IncidentSite, upload: str, etag: str) -> Response:
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    return await _twice(site, "POST", upload, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode())


async def _twice(site: IncidentSite, method: str, target: str, body: bytes = b"", /, **headers: str) -> Response:
    """A request, and its retry unless it has succeeded."""
    first = await site.ask(method, target, body, **headers)
    return first if first.status == 200 else await site.ask(method, target, body, **headers)


@asynccontextmanager
async def _disturbed(site: IncidentSite) -> AsyncIterator[None]:
    origin, is_over = site.cluster.origin, asyncio.Event()

    async def lose_uploads() -> None:
        while not is_over.is_set():
            await asyncio.sleep(site.rng.uniform(0, 1))
            origin.fake_bucket.uploads.clear()

    async def kill() -> None:
        await asyncio.sleep(site.rng.uniform(0, 2))
        await site.cluster.kill(node := site.rng.choice(site.cluster.nodes))
        await site.start(node)

    origin.faults = BucketFaults(fail=0.1)
    tasks = asyncio.gather(lose_uploads(), kill())
    yield
    is_over.set()
    await tasks
    origin.faults = BucketFaults()


INCIDENTS: Final = {"objects-are-renamed": Incident(objects_are_renamed, FORGETTING, seeds=range(1, 4))}
