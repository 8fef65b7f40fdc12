"""Incidents in which the parts of open uploads must stay on the disks."""

import asyncio
from typing import Final

from tracegen.amberio.cluster.scripting import expect, texts
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, LARGE, Incident, IncidentSite

NAME: Final = "bucket"
KEYS: Final = ("a", "a/b", "c")


async def begin_upload(site: IncidentSite, path: str) -> str:
    """Create a multipart upload, and return the URL path for requests to it, as "/bucket/key?uploadId=ID"."""
    return f"/{path}?uploadId={texts(await site.client.must(200, 'POST', f'/{path}?uploads'), 'UploadId')[0]}"


async def upload_is_left_open(site: IncidentSite) -> None:
    """All replicas keep the part of an open multipart upload, even replicas that hold no record of any upload."""
    await site.client.must(200, "PUT", f"/{NAME}")
    for path in (f"{NAME}/{key}" for key in KEYS):
        upload = await begin_upload(site, path)
        site.bodies[path] = body = site.rng.randbytes(LARGE)
        await site.client.must(200, "PUT", f"{upload}&partNumber=1", body)
        await asyncio.sleep(2 * A_WHILE_S)
        expect("the copies of the part", len(site.holders(path)), 3)
        await site.client.must(204, "DELETE", upload)
        site.bodies[path] = None


async def uploads_outlive_a_disk(site: IncidentSite) -> None:
    """A replacement disk receives the parts of all open multipart uploads, however many slots they are in."""
    await site.client.create(NAME)
    for path in (f"{NAME}/{number}" for number in range(8)):
        site.bodies[path] = body = site.rng.randbytes(LARGE)
        await site.client.must(200, "PUT", f"{await begin_upload(site, path)}&partNumber=1", body)
    await site.operator.stop("n1")
    await site.deployment.lose_disk("n1")
    await site.operator.start("n1")
    expect("the uploads whose part n1 lacks", [path for path in site.bodies if "n1" not in site.holders(path)], [])
    site.bodies.clear()


SIX: Final = ClusterShape(nodes=6, slots=16, heal_every_s=3.0, parts_grace_s=4.0, tombstone_grace_s=6.0)
INCIDENTS: Final = {
    "upload-is-left-open": Incident(upload_is_left_open, SIX),
    "uploads-outlive-a-disk": Incident(uploads_outlive_a_disk, ClusterShape(slots=256)),
}
