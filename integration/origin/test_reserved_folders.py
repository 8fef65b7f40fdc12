"""No client changes a folder `.amberio/` at any depth of an origin, and earlier objects in one stay usable."""

import asyncio
from pathlib import Path

import msgspec
import pytest

from impl.origin.remote.bucket.fence import FENCE_KEY, FenceRecord, SiteIdentity
from integration.recovery.test_replaced_site import TAGS, is_success, with_md5
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, NO_ORIGIN, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import ExistingObject
from tracegen.core.errors import HarnessError

pytestmark = pytest.mark.gate

VERSIONED = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@pytest.mark.parametrize(
    ("mode", "is_versioned"),
    [("shared", False), ("write_through", False), ("write_back", False), ("write_back", True), ("default", False)],
)
def test_no_write_reaches_the_state_of_a_site_below_the_buckets_prefix(
    tmp_path: Path, mode: str, is_versioned: bool
) -> None:
    keys = [f"inner/{FENCE_KEY}", f"a/b/site-{FENCE_KEY}", "inner/.amberio/versions/1"]

    async def script(site: IncidentSite) -> list[str]:
        site.origin.hold([ExistingObject(f"{KEY_PREFIX}edge/{key}", b"theirs", "a/b") for key in keys])
        if mode == "default":
            await site.operator.reconfigure({"init_scan": {"enabled": True}})
            await site.client.must((200, 409), "PUT", "/edge")
        else:
            await site.operator.attach("edge", f"s3://cloud/{KEY_PREFIX}edge/", mode=mode)
        if is_versioned:
            await site.client.must(200, "PUT", "/edge?versioning", VERSIONED.encode())
        await site.client.must(200, "PUT", "/edge/source", b"x")
        succeeded = []
        for key in keys:
            expect("the body", (await site.client.must(200, "GET", path := f"/edge/{key}")).body, b"theirs")
            responses = {
                "put": await site.client.ask("PUT", path, b"x"),
                "copy": await site.client.ask("PUT", path, x_amz_copy_source="/edge/source"),
                "tag": await with_md5(site, "PUT", f"{path}?tagging", TAGS),
                "delete": await site.client.ask("DELETE", path),
                "delete a version": await site.client.ask("DELETE", f"{path}?versionId=null"),
                "batch delete": await with_md5(
                    site, "POST", "/edge?delete", f"<Delete><Object><Key>{key}</Key></Object></Delete>".encode()
                ),
                "native put": await site.client.ask("PUT", path[1:], b"x"),
                "native delete": await site.client.ask("DELETE", path[1:]),
            }
            succeeded += [f"{name} {key}" for name, response in responses.items() if is_success(response)]
        await asyncio.sleep(4 * A_WHILE_S)
        bodies = [site.origin.objects().get(f"{KEY_PREFIX}edge/{key}", (None, b""))[1] for key in keys]
        expect("the objects at the origin", bodies, [b"theirs"] * len(keys))
        return succeeded

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_back") if mode == "default" else NO_ORIGIN) == []


def test_a_bucket_is_attached_above_the_origin_of_another_site_only_for_reading(tmp_path: Path) -> None:
    other = SiteIdentity("other", "other")
    held, released = (msgspec.json.encode(FenceRecord(other, state, 10)) for state in ("held", "released"))

    async def script(site: IncidentSite) -> None:
        fences = {"one/site-7/": held, "two/a/b/site-": held, "free/site-7/": released}
        site.origin.hold([ExistingObject(prefix + FENCE_KEY, fence, "a/b") for prefix, fence in fences.items()])
        for top, mode in (("one", "shared"), ("two", "write_back")):
            with pytest.raises(HarnessError, match="belongs to another Amberio site"):
                await site.operator.attach(top, f"s3://cloud/{top}/", mode=mode)
        await site.operator.attach("free", "s3://cloud/free/", mode="shared")
        await site.operator.attach("one", "s3://cloud/one/", mode="shared", is_read_only=True)
        with pytest.raises(HarnessError, match="belongs to another Amberio site"):
            await site.operator.change_origin("one", is_read_only=False)

    simulated(script, tmp_path, ONE)


@pytest.mark.deep
def test_an_earlier_object_in_a_nested_folder_is_shipped_read_and_deleted(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        key = f"backup/{FENCE_KEY}"
        await site.client.create("edge")
        await site.client.must(200, "PUT", f"/edge/{key}", b"mine")  # as an earlier release accepted in any bucket
        await site.operator.reconfigure({"cache": {"size_bytes": 1}, "advanced": {"cache_metadata_bytes_min": 1}})
        await site.operator.attach("edge", "s3://cloud/edge/", mode="write_back")
        await site.operator.await_transfer("edge")
        await asyncio.sleep(90)
        expect("the evicted registers", site.deployment.metric("evicted_registers_total"), 1)
        expect("whether it is listed", key.encode() in (await site.client.must(200, "GET", "/edge")).body, True)
        expect("the body", (await site.client.must(200, "GET", f"/edge/{key}")).body, b"mine")
        await site.client.must(200, "PUT", "/edge/renamed", x_amz_copy_source=f"/edge/{key}")
        await site.client.must(204, "DELETE", f"/edge/{key}")
        await until("the deletion is shipped", lambda: f"edge/{key}" not in site.origin.objects())

    simulated(script, tmp_path, ONE)


def test_a_bucket_cannot_be_attached_within_a_reserved_folder(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        with pytest.raises(HarnessError, match="reserved folder"):
            await site.operator.attach("edge", "s3://cloud/inner/.amberio/site", mode="shared")

    simulated(script, tmp_path, ONE)
