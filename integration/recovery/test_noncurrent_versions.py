"""No version depends on the noncurrent versions of an origin, which a lifecycle rule there may expire."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from impl.origin.exclusive.shipping import links
from impl.origin.remote.bucket import labels, records
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender
from tracegen.amberio.cluster.deployment.simulated_cloud import SimCloud
from tracegen.amberio.cluster.procedures.operator import eventually
from tracegen.amberio.cluster.scripting import expect, texts
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.model.rules.origins import ORIGIN_KEY
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.system import simulated_deployment
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import Response
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate
BODY = bytes(range(256)) * 1000


def play(script: Callable[[IncidentSite, SimCloud], Awaitable[None]], home: Path) -> None:
    async def main(site: IncidentSite, cloud: SimCloud) -> None:
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        await send(site, "PUT", "/data", headers={"x-amz-bucket-object-lock-enabled": "true"})
        await site.operator.attach("data", "s3://cloud/", mode="write_through", **ORIGIN_KEY)
        await site.operator.await_transfer("data")
        await script(site, cloud)

    (paths := RunPaths(home)).make()
    with simulation(1, 600) as sim:
        deployment = simulated_deployment(Setup.named(1, 1, "native_versions,evicted_bodies,restarts"), sim, paths)
        assert deployment.cloud is not None
        assert sim.errors_of(main(IncidentSite(deployment, "noncurrent", 1), deployment.cloud)) == []


async def keys(cloud: SimCloud, prefix: str) -> list[str]:
    return texts(await cloud.send("GET", f"/cloud?prefix={quote(prefix)}", {}, b""), "Key")


async def expire_noncurrent(cloud: SimCloud) -> int:
    """Delete the noncurrent versions that the origin's own locks do not protect, and return how many there were."""
    listed, deleted = (await cloud.send("GET", "/cloud?versions", {}, b"")).body.decode(), 0
    for entry in re.findall("<Version>(.*?)</Version>", listed):
        fields = dict(re.findall(r"<(\w+)>([^<]*)</", entry))
        if fields["IsLatest"] == "false":
            target = f"/cloud/{quote(fields['Key'])}?versionId={fields['VersionId']}"
            deleted += (await cloud.send("DELETE", target, {}, b"")).status == 204 and fields["Key"] == "k"
    return deleted


async def link_as_before(cloud: SimCloud) -> None:
    """Make the only version at the origin look as if a release before 1.5 had shipped it."""
    (key,), (body_key,) = await keys(cloud, ".amberio/versions/"), await keys(cloud, ".amberio/bodies/")
    link = (await cloud.send("HEAD", "/cloud/k", {}, b"")).headers[b"x-amz-version-id"].decode()
    found = await cloud.send("GET", f"/cloud/{key}", {}, b"")
    metadata = {name.decode(): value.decode() for name, value in found.headers.items() if b"-meta-" in name}
    metadata = {name: value for name, value in metadata.items() if not name.endswith(("sha256", "md5"))}
    content = records.encode(replace(records.decode(key, found.body)[0], link=link))
    await cloud.send("PUT", f"/cloud/{key}", metadata | {f"x-amz-meta-{labels.LINK}": link}, content)
    await cloud.send("DELETE", f"/cloud/{body_key}", {}, b"")
    await cloud.send("PUT", f"/cloud/{records.LINKED}", {}, b"")


async def send(
    site: IncidentSite, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None
) -> Response:
    response = await Sender(site.cluster, "n1", ROOT_KEY).send(method, target, headers or {}, body)
    expect(f"the status of {method} {target} ({response.body[:300]!r})", response.status, 200)
    return response


async def put(site: IncidentSite, body: bytes) -> str:
    return (await send(site, "PUT", "/data/k", body)).headers[b"x-amz-version-id"].decode()


async def evict(site: IncidentSite) -> None:
    async def cached_bytes() -> object:
        await site.operator.call("admin:EvictCache", bucket="data", prefix="")
        return (await site.operator.call("admin:GetCacheStatus", bucket="data"))["cached_bytes"]

    await eventually("the cached bytes", cached_bytes, 0)


async def expect_at_origin(site: IncidentSite, version: str) -> None:
    await evict(site)
    expect("whether the body is intact", (await send(site, "GET", f"/data/k?versionId={version}")).body == BODY, True)


@pytest.mark.deep
def test_a_version_survives_the_expiry_of_noncurrent_versions(tmp_path: Path) -> None:
    async def script(site: IncidentSite, cloud: SimCloud) -> None:
        version = await put(site, BODY)
        await put(site, b"overwritten")
        await evict(site)
        await expire_noncurrent(cloud)
        await expect_at_origin(site, version)

    play(script, tmp_path)


@pytest.mark.parametrize("is_locked_later", [False, True])
def test_a_linked_body_is_read_and_then_copied(is_locked_later: bool, tmp_path: Path) -> None:
    async def script(site: IncidentSite, cloud: SimCloud) -> None:
        version = await put(site, BODY)
        await evict(site)
        await link_as_before(cloud)
        await site.operator.restart("n1")
        await put(site, b"overwritten")
        await expect_at_origin(site, version)
        expect("the separate bodies", await keys(cloud, ".amberio/bodies/"), [])
        if is_locked_later:
            hold = b"<LegalHold><Status>ON</Status></LegalHold>"
            await send(site, "PUT", f"/data/k?legal-hold&versionId={version}", hold)
            (key,) = await keys(cloud, ".amberio/bodies/")
            headers = (await cloud.send("HEAD", f"/cloud/{key}", {}, b"")).headers
            expect("the hold of the copy", headers.get(b"x-amz-object-lock-legal-hold"), b"ON")
        else:
            await asyncio.sleep(links.EVERY_S)
            expect("the markers", await keys(cloud, records.LINKED), [])
        expect("the expired versions of the object", await expire_noncurrent(cloud), 1)
        await expect_at_origin(site, version)

    play(script, tmp_path)
