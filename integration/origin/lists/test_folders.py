"""Lists with a delimiter in write-back mode: their cost at the origin, and their contents. The node is simulated."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.gate

TTL_S = 60
SEEK_PATHS = 2
Script = Callable[[IncidentSite], Awaitable[None]]


def with_origin(*keys: str) -> Callable[[Script], Callable[[Path], None]]:
    """Make a script a test of the bucket `edge`, whose origin has these keys, and of which the index knows nothing."""

    def decorate(script: Script) -> Callable[[Path], None]:
        async def main(site: IncidentSite) -> None:
            await site.operator.reconfigure({"advanced": {"seek_page_paths": SEEK_PATHS}})
            site.origin.hold([ExistingObject(f"edge/{key}", b"x", "text/plain") for key in keys])
            await asyncio.sleep(2)
            await site.operator.attach("edge", "s3://cloud/edge/", mode="write_back", ttl_s=TTL_S)
            await site.operator.await_transfer("edge")
            await site.operator.call("admin:InvalidateCache", bucket="edge", prefix="")
            site.origin.requests.clear()
            await script(site)

        return lambda tmp_path: simulated(main, tmp_path, ONE)

    return decorate


async def listed(site: IncidentSite, query: str = "delimiter=%2F") -> list[str]:
    """Return the keys and the common prefixes of one page, in order."""
    response = await site.client.must(200, "GET", f"/edge?{query}")
    return sorted(re.findall("<(?:Key|CommonPrefixes><Prefix)>([^<]*)", response.body.decode()))


async def write(site: IncidentSite, method: str, *keys: str) -> None:
    for key in keys:
        await site.client.must(200 if method == "PUT" else 204, method, f"/edge/{key}")


@with_origin(*(f"{folder:03}/{name}" for folder in range(300) for name in "abcde"))
async def test_a_page_of_folders_takes_a_few_requests_and_then_none(site: IncidentSite) -> None:
    await write(site, "PUT", *(f"{folder:03}/{name}" for folder in range(0, 300, 10) for name in "xyz"))
    site.origin.requests.clear()
    folders = [f"{folder:03}/" for folder in range(300)]
    expect("the first list", await listed(site), folders)
    expect("its requests", site.origin.requests.pop("list_objects"), 5)  # Each asks for four times as many.
    expect("the second list", await listed(site), folders)
    expect("a later page", await listed(site, "delimiter=%2F&marker=100%2Fa&max-keys=2"), ["101/", "102/"])
    expect("their requests", site.origin.requests["list_objects"], 0)


@with_origin("a/1", "b/", "b/1", "b/2", "b/3", "b/4", "c/1", "c/2", "c/3", "d", "e/")
async def test_a_folder_is_listed_until_its_last_object_is_deleted_even_if_the_origin_still_has_it(
    site: IncidentSite,
) -> None:
    await write(site, "PUT", "f/1", "f/2", "f/3", "f/4")
    site.origin.faults.throttle, site.origin.faults.only = 1.0, frozenset({"delete_object"})
    await write(site, "DELETE", "a/1", "b/", "b/1", "b/2", "b/3", "c/1", "c/2", "c/3", "e/", "f/1", "f/2", "f/3")
    expect("the list", await listed(site), ["b/", "d", "f/"])
    await write(site, "DELETE", "b/4", "f/4")
    expect("the list", await listed(site), ["d"])
    assert "edge/b/4" in site.origin.objects()


@with_origin("a/1")
async def test_a_folder_that_the_cluster_has_shipped_can_still_be_listed_in_an_outage(site: IncidentSite) -> None:
    expect("the first list", await listed(site, ""), ["a/1"])
    await write(site, "PUT", "new/1")
    await asyncio.sleep(TTL_S)
    site.origin.requests.clear()
    expect("the folders", await listed(site), ["a/", "new/"])
    assert site.origin.requests["list_objects"]
    site.origin.faults.outage = "refuses"
    expect("the keys", await listed(site, ""), ["a/1", "new/1"])


@with_origin("a/1", "b/1")
async def test_a_search_for_missing_keys_leaves_the_folders_listed_in_an_outage(site: IncidentSite) -> None:
    expect("the first list", await listed(site), ["a/", "b/"])
    await site.client.must(404, "HEAD", "/edge/a/")
    await site.client.must(404, "HEAD", "/edge/a/2")
    expect("a list inside a folder", await listed(site, "prefix=b%2F2"), [])
    site.origin.faults.outage = "refuses"
    expect("the list in the outage", await listed(site), ["a/", "b/"])


@with_origin(*(f"{folder}/{name}" for folder in range(10) for name in "ab"))
async def test_folders_with_tombstones_are_looked_into_only_once(site: IncidentSite) -> None:
    await write(site, "DELETE", *(f"{folder}/a" for folder in range(10)))
    folders = [f"{folder}/" for folder in range(10)]
    expect("the first list", await listed(site), folders)
    await asyncio.sleep(TTL_S)
    site.origin.requests.clear()
    expect("the list after the TTL", await listed(site), folders)
    expect("its requests", site.origin.requests["list_objects"], 2)
