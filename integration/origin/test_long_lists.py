"""At a store that lists from snapshots, a long list continues no listing that had expired when that list began."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from unittest.mock import patch
from urllib.parse import quote

import pytest

from impl.api.s3.listing import encode_token
from impl.origin.client import cursors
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


def hold(site: IncidentSite, keys: str) -> None:
    site.origin.hold([ExistingObject(PREFIX + key, b"x", "text/plain") for key in keys])


async def page(site: IncidentSite, position: str = "") -> tuple[str, str]:
    """Return the keys of a page of three, and the query argument for the next page, or ""."""
    response = await site.client.must(200, "GET", f"/photos?list-type=2&max-keys=3{position}")
    tokens = texts(response, "NextContinuationToken")
    return "".join(texts(response, "Key")), f"&continuation-token={quote(tokens[0])}" if tokens else ""


def play(home: Path, mode: str, script: Callable[[IncidentSite], Awaitable[None]]) -> None:
    """Run a script on one simulated node, at whose origin a listing is long after its first response."""

    async def attach_and_play(site: IncidentSite) -> None:
        hold(site, KEYS)
        site.origin.route("n1").flaw = "lists_snapshots"
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        await site.operator.attach("photos", **location(PREFIX), mode=mode, ttl_s=TTL_S)
        await site.operator.await_transfer("photos")
        await asyncio.sleep(2 * TTL_S)
        await script(site)

    (paths := RunPaths(home)).make()
    with simulation(1, 600) as sim, patch.object(cursors, "PASSED_MAX", 3):
        origin = OriginShape("s3", "write_through", scope="bucket")
        assert not sim.errors_of(attach_and_play(IncidentSite(SimDeployment(sim, paths, ONE, origin), "lists", 1)))


@pytest.mark.parametrize("uses_tokens", [True, False])
@pytest.mark.parametrize(("mode", "requests"), [("shared", 8), ("write_through", 15)])
def test_a_list_that_outlasts_the_ttl_does_not_begin_again(
    mode: str, requests: int, uses_tokens: bool, tmp_path: Path
) -> None:
    """An exclusive bucket asks for one name more than its page has, which takes a second response of this store."""

    async def script(site: IncidentSite) -> None:
        site.origin.requests.clear()
        keys, position = await page(site)
        while position:
            await asyncio.sleep(2 * TTL_S)
            more, position = await page(site, position if uses_tokens else f"&start-after={keys[-1]}")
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
