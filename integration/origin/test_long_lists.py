"""Long lists at a store that lists from snapshots: which listings they continue, and how long they may take."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import quote

import pytest

from impl.api.s3.listing import encode_token
from impl.origin.client import cursors
from impl.services.buckets import warming
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import expect, texts
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import ExistingObject
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

PREFIX, KEYS, TTL_S = f"{KEY_PREFIX}photos/", "abcdefhijklmnopqrstuvwxy", 1
REQUEST_LIFETIME_S = 900


def hold(site: IncidentSite, keys: str) -> None:
    site.origin.hold([ExistingObject(PREFIX + key, b"x", "text/plain") for key in keys])


async def page(site: IncidentSite, position: str = "") -> tuple[str, str]:
    """Return the keys of a page of three, and the query argument for the next page, or ""."""
    response = await site.client.must(200, "GET", f"/photos?list-type=2&max-keys=3{position}")
    tokens = texts(response, "NextContinuationToken")
    return "".join(texts(response, "Key")), f"&continuation-token={quote(tokens[0])}" if tokens else ""


def play(home: Path, mode: str, script: Callable[[IncidentSite], Awaitable[None]], ttl_s: float = TTL_S) -> None:
    """Run a script on one simulated node, at whose origin a listing is long after its first response."""

    async def attach_and_play(site: IncidentSite) -> None:
        hold(site, KEYS)
        site.origin.route("n1").flaw = "lists_snapshots"
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        await site.operator.attach("photos", **location(PREFIX), mode=mode, ttl_s=ttl_s)
        await site.operator.await_transfer("photos")
        await asyncio.sleep(2 * TTL_S)
        await script(site)

    (paths := RunPaths(home)).make()
    with simulation(1, 3600) as sim, patch.object(cursors, "PASSED_MAX", 3):
        origin = OriginShape("s3", "write_through", scope="bucket", request_lifetime_s=REQUEST_LIFETIME_S)
        assert not sim.errors_of(attach_and_play(IncidentSite(SimDeployment(sim, paths, ONE, origin), "lists", 1)))


@pytest.mark.parametrize(("mode", "requests"), [("shared", 8), ("write_through", 15)])
def test_a_list_that_outlasts_the_ttl_does_not_begin_again(mode: str, requests: int, tmp_path: Path) -> None:
    """An exclusive bucket asks for one name more than its page has, which takes a second response of this store."""

    async def script(site: IncidentSite) -> None:
        site.origin.requests.clear()
        keys, position = await page(site)
        while position:
            await asyncio.sleep(2 * TTL_S)
            more, position = await page(site, position)
            keys += more
        expect("the keys and the requests", (keys, site.origin.requests["list_objects"]), (KEYS, requests))

    play(tmp_path, mode, script)


@pytest.mark.parametrize("mode", ["shared", "write_through"])
@pytest.mark.parametrize("earlier_lists", [0, 2])
def test_a_new_list_shows_a_key_that_is_older_than_the_ttl(mode: str, earlier_lists: int, tmp_path: Path) -> None:
    """The new list has begun on another node. Clients of the earlier list may share their miss for the same page."""

    async def script(site: IncidentSite) -> None:
        _, position = await page(site)
        _, position = await page(site, position)
        hold(site, "g")
        await asyncio.sleep(2 * TTL_S)
        site.origin.route("n1").faults.slow_s = 0.2
        earlier = [asyncio.create_task(page(site, position)) for _ in range(earlier_lists)]
        await asyncio.sleep(0.1)
        token = encode_token("f", site.deployment.runtime("n1").context.clock.now_ms())
        expect("the page", (await page(site, f"&continuation-token={quote(token)}"))[0], "ghi")
        await asyncio.gather(*earlier)

    play(tmp_path, mode, script)


@pytest.mark.parametrize(
    ("mode", "query"),
    [
        *((mode, query) for mode in ("shared", "write_through") for query in ("marker", "list-type=2&start-after")),
        ("write_through", "versions&key-marker"),
    ],
)
def test_a_page_without_a_token_is_within_the_ttl(mode: str, query: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await page(site, (await page(site))[1])
        hold(site, "g")
        await asyncio.sleep(2 * TTL_S)
        response = await site.client.must(200, "GET", f"/photos?max-keys=3&{query}=f")
        expect("the page", texts(response, "Key"), [*"ghi"])

    play(tmp_path, mode, script)


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_warming_continues_its_own_listing_and_no_earlier_one(mode: str, tmp_path: Path) -> None:
    """The first step of the second warming goes to another node, so this node's cursor is that of the first."""

    async def step(site: IncidentSite, cursor: str | None = None) -> Any:
        return await site.operator.call("admin:WarmCache", bucket="photos", prefix="", cursor=cursor)

    async def script(site: IncidentSite) -> None:
        await step(site)
        hold(site, "g")
        await asyncio.sleep(2 * TTL_S)
        with patch.object(cursors.Cursors, "_keep"):
            steps = [await step(site)]
        site.origin.requests.clear()
        while "next_cursor" in steps[-1]:
            await asyncio.sleep(2 * TTL_S)
            steps.append(await step(site, steps[-1]["next_cursor"]))
        expect("the warmed objects", sum(each["objects"] for each in steps), len(KEYS) + 1)
        assert site.origin.requests["list_objects"] <= 2 * len(steps) + 2

    with patch.object(warming, "STEP_OBJECTS", 3):
        play(tmp_path, mode, script)


@pytest.mark.parametrize("pause_s", [90, 1000])
def test_a_list_shows_an_object_that_is_shipped_and_evicted_between_its_pages(pause_s: int, tmp_path: Path) -> None:
    """The object is older than the list, but the origin's snapshot lacks it. No index corrects a list of versions."""

    async def versions(site: IncidentSite, marker: str) -> list[str]:
        return texts(await site.client.must(200, "GET", f"/photos?versions&max-keys=3&key-marker={marker}"), "Key")

    async def script(site: IncidentSite) -> None:
        await site.operator.reconfigure({"cache": {"size_bytes": 1}, "advanced": {"cache_metadata_bytes_min": 1}})
        site.origin.faults.throttle, site.origin.faults.only = 1.0, frozenset({"put_object"})
        await site.client.must(200, "PUT", "/photos/g", b"x")
        expect("the first page", await versions(site, ""), [*"abc"])
        site.origin.faults.throttle = 0.0
        await asyncio.sleep(pause_s)
        expect("a later page", await versions(site, "f"), [*"ghi"])

    with patch.object(cursors, "SNAPSHOT_S", 3600):  # A list that goes on keeps its cursor for as long.
        play(tmp_path, "write_back", script, ttl_s=3600)


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_a_page_may_take_minutes_if_the_origin_keeps_responding(mode: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.operator.call("admin:InvalidateCache", bucket="photos", prefix="")
        site.origin.route("n1").faults.slow_s, site.client.timeout_s = 9, 600
        response = await site.client.ask("GET", "/photos?marker=w")
        expect("the status and the page", (response.status, texts(response, "Key")), (200, [*"xy"]))

    play(tmp_path, mode, script)
