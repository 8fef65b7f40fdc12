"""A small body that a client has read is cached once, in pages, and is not copied into the registers."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest

from impl.base.model import version_path
from impl.origin.exclusive.recovery.import_pass import ImportPass
from impl.services.objects.versions import number_in
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import versioning
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.deep
CACHE_BYTES = 4 * 1024 * 1024
BODIES = {f"photos/{number}": bytes([number]) * 64 * 1024 for number in range(24)} | {"photos/empty": b""}
"""Three eighths of the cache, which is more than its share for inline bodies."""


@pytest.mark.parametrize("scope", ["bucket", "cluster"])
def test_small_objects_that_fit_the_cache_are_fetched_once_and_outlast_an_outage(scope: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[float, int]:
        site.origin.hold([ExistingObject(KEY_PREFIX + path, body, "text/plain") for path, body in BODIES.items()])
        await site.operator.reconfigure({"cache": {"size_bytes": CACHE_BYTES}})
        if scope == "bucket":
            await site.operator.attach("photos", **location(f"{KEY_PREFIX}photos/"), mode="write_back")
            await site.operator.await_transfer("photos")
        site.bodies |= BODIES
        await site.read(*BODIES)
        await asyncio.sleep(A_WHILE_S)
        evicted_bytes = site.deployment.metric("evicted_bytes_total")
        site.origin.requests.clear()
        await site.read(*BODIES)
        fetches = site.origin.requests["get_object"]
        site.origin.faults.outage = "refuses"
        await site.operator.reconfigure({})
        await site.read(*BODIES)
        return evicted_bytes, fetches

    origin = OriginShape("s3", "write_back", evict_above_bytes=CACHE_BYTES, holds=1, scope=scope)
    assert simulated(script, tmp_path, ONE, origin) == (0, 0)


def test_the_body_in_the_record_of_a_recovered_version_goes_to_the_pages(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[bytes | None, bytes]:
        await site.operator.reconfigure({"recovery": {"enabled": True}})
        await site.client.create("photos")
        await site.client.must(200, "PUT", "/photos?versioning", versioning("Enabled").encode())
        version = (await site.client.must(200, "PUT", "/photos/cat", b"old")).headers[b"x-amz-version-id"].decode()
        await site.client.must(200, "PUT", "/photos/cat", b"new")
        await site.operator.call("admin:SaveCheckpoint")
        await site.deployment.lose_site()
        with patch.object(ImportPass, "_is_due", return_value=False):  # The client comes before the pass.
            await site.operator.recover_site("")
            await site.operator.await_health("n1")
            await site.client.must(200, "GET", target := f"/photos/cat?versionId={version}")
            site.origin.faults.outage = "refuses"
            head = await site.deployment.runtime("n1").node.head(version_path("photos/cat", number_in(version)))
            assert head is not None
            return head.body, (await site.client.must(200, "GET", target)).body

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_through")) == (None, b"old")
