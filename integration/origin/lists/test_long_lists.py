"""Long lists at a store that lists from snapshots: which listings they continue, and how long they may take."""

import asyncio
import json
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import quote, unquote

import pytest

from impl.api.s3.listing import decode_token, encode_token
from impl.origin.remote.client import cursors
from impl.origin.shared import descriptions
from impl.services.buckets import warming
from integration.origin.lists.snapshot_site import KEYS, TTL_S, hold, page, play
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender
from tracegen.amberio.cluster.scripting import expect, texts
from tracegen.amberio.scenarios.scenario import OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


@pytest.mark.deep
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


@pytest.mark.deep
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


@pytest.mark.deep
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


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_warming_continues_its_own_listing_and_no_earlier_one(mode: str, tmp_path: Path) -> None:
    """The first step of the second warming keeps no cursor, as if another node had served it."""

    async def step(site: IncidentSite, cursor: str | None = None) -> Any:
        body = json.dumps({"prefix": "", "cursor": cursor}).encode()
        response = await Sender(site.cluster, "n1", ROOT_KEY).send(
            "POST", "/_admin/v1/buckets/photos/cache/warm", {}, body
        )
        return json.loads(response.body)

    async def script(site: IncidentSite) -> None:
        await step(site)
        hold(site, "g")
        await asyncio.sleep(2 * TTL_S)
        with patch.object(cursors.Cursors, "_keep"):
            steps = [await step(site)]
        site.origin.requests.clear()
        while steps[-1]["next_cursor"]:
            await asyncio.sleep(2 * TTL_S)
            steps.append(await step(site, steps[-1]["next_cursor"]))
        expect("the warmed objects", sum(each["objects"] for each in steps), len(KEYS) + 1)
        assert site.origin.requests["list_objects"] <= 3 * len(steps), "the cost is linear"

    with patch.object(warming, "STEP_OBJECTS", 3):
        play(tmp_path, mode, script)


@pytest.mark.deep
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


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_a_page_may_take_minutes_if_the_origin_keeps_responding(mode: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.operator.call("admin:InvalidateCache", bucket="photos", prefix="")
        site.origin.route("n1").faults.slow_s, site.client.timeout_s = 9, 600
        response = await site.client.ask("GET", "/photos?marker=w")
        expect("the status and the page", (response.status, texts(response, "Key")), (200, [*"xy"]))

    play(tmp_path, mode, script)


@pytest.mark.deep
@pytest.mark.parametrize("generations_max", [10_000, 4])
def test_a_late_page_takes_nothing_away_from_later_reads_and_lists(generations_max: int, tmp_path: Path) -> None:
    """Since the first page, one list has shown a new folder, and a client has written and deleted keys."""

    async def script(site: IncidentSite) -> None:
        await site.operator.reconfigure({"advanced": {"cache_generations_max": generations_max}})
        _, position = await page(site, (await page(site))[1])
        hold(site, ["g/1"])
        response = await site.client.must(200, "GET", "/photos?prefix=g&delimiter=%2F")
        expect("the folder", "g/" in texts(response, "Prefix"), True)
        await site.client.must(204, "DELETE", "/photos/i")
        for key in ("h2", *(f"z{number}" for number in range(10))):
            await site.client.must(200, "PUT", f"/photos/{key}", b"x")
        expect("the late page", (await page(site, position))[0], "hij")
        await site.client.must(200, "HEAD", "/photos/h2")
        await site.client.must(404, "HEAD", "/photos/i")
        expect("a new list", (await page(site, "&start-after=f"))[0], "g/1hh2")

    play(tmp_path, "shared", script, ttl_s=3600)


def test_a_late_page_expires_with_the_first(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        _, position = await page(site)
        hold(site, ["d2"])
        await asyncio.sleep(50)
        expect("the late page", (await page(site, position))[0], "def")
        await asyncio.sleep(11)
        expect("a new list", (await page(site, "&start-after=c"))[0], "dd2e")

    play(tmp_path, "shared", script, ttl_s=60)


def test_a_token_continues_the_origins_listing_after_a_restart_and_only_for_its_own_list(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        _, position = await page(site, (await page(site))[1])
        await site.operator.stop("n1")
        await site.operator.launch("n1")
        hold(site, "g")
        site.origin.requests.clear()
        expect("the page of the snapshot", (await page(site, position))[0], "hij")
        expect("its requests", site.origin.requests["list_objects"], 1)
        expect("the page of another list", (await page(site, f"{position}&delimiter=%2F"))[0], "ghi")
        after, _, sealed = decode_token(unquote(position.partition("=")[2]))
        forged = encode_token(after, sealed=sealed[:-1] + bytes([sealed[-1] ^ 1]))
        expect("the page for a forged token", (await page(site, f"&continuation-token={quote(forged)}"))[0], "ghi")

    play(tmp_path, "shared", script, ttl_s=0)


def test_a_list_by_markers_begins_a_listing_only_when_its_position_has_doubled(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        site.origin.requests.clear()
        keys = ""
        while more := texts(await site.client.must(200, "GET", f"/photos?max-keys=3&marker={keys[-1:]}"), "Key"):
            keys += "".join(more)
        expect("the keys", keys, KEYS)
        return site.origin.requests["list_objects"]

    with patch.object(descriptions, "NAMES_MAX", 3):
        assert play(tmp_path, "shared", script, ttl_s=3600) == 1 + 3 + 7 + 8


@pytest.mark.deep
def test_the_trace_counts_the_age_of_a_page_from_the_start_of_its_listing(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.must(200, "GET", "/photos?versions&max-keys=3")
        await asyncio.sleep(90)
        await site.client.must(200, "GET", "/photos?versions&max-keys=3&key-marker=f")

    play(tmp_path, "write_back", script, ttl_s=3600)
    events = [
        json.loads(line) for file in tmp_path.glob("traces/**/*.ndjson") for line in file.read_text().splitlines()
    ]
    last = [each for each in events if each["event"] == "Answer"][-1]
    assert (last["age_ms"] // 1000, last["lifetime_ms"] // 1000) == (90, 960)


@pytest.mark.deep
def test_tokens_continue_a_long_listing_of_the_default_origin(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        site.origin.route("n1").flaw = "lists_snapshots"
        await site.operator.reconfigure({"init_scan": {"enabled": True}})
        await asyncio.sleep(10)  # The node tests the origin.
        await site.client.create("photos")
        hold(site, KEYS)
        site.origin.requests.clear()
        keys, position = await page(site)
        while position:
            await asyncio.sleep(61)
            more, position = await page(site, position)
            keys += more
        expect("the keys", keys, KEYS)
        return site.origin.requests["list_objects"]

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_through", request_lifetime_s=1800)) == 15
