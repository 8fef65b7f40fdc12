"""One simulated node whose origin lists from snapshots, three names at a time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote

import pytest

from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import texts
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import ExistingObject
from tracegen.core.run_paths import RunPaths

PREFIX, KEYS, TTL_S = f"{KEY_PREFIX}photos/", "abcdefhijklmnopqrstuvwxy", 1
REQUEST_LIFETIME_S = 900

T = TypeVar("T")


def hold(site: IncidentSite, keys: Iterable[str]) -> None:
    site.origin.hold([ExistingObject(PREFIX + key, b"x", "text/plain") for key in keys])


async def page(site: IncidentSite, position: str = "") -> tuple[str, str]:
    """Return the keys of a page of three, and the query argument for the next page, or ""."""
    response = await site.client.must(200, "GET", f"/photos?list-type=2&max-keys=3{position}")
    tokens = texts(response, "NextContinuationToken")
    return "".join(texts(response, "Key")), f"&continuation-token={quote(tokens[0])}" if tokens else ""


def play(home: Path, mode: str, script: Callable[[IncidentSite], Awaitable[T]], ttl_s: float = TTL_S) -> T:
    """Return the result of a script on the bucket `photos`. An error of the script is never an expected failure."""
    results: list[T] = []

    async def attach_and_play(site: IncidentSite) -> None:
        hold(site, KEYS)
        site.origin.route("n1").flaw = "lists_snapshots"
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        await site.operator.attach("photos", **location(PREFIX), mode=mode, ttl_s=ttl_s)
        await site.operator.await_transfer("photos")
        await asyncio.sleep(2 * TTL_S)
        results.append(await script(site))

    (paths := RunPaths(home)).make()
    with simulation(1, 3600) as sim:
        origin = OriginShape("s3", "write_through", scope="bucket", request_lifetime_s=REQUEST_LIFETIME_S)
        if errors := sim.errors_of(attach_and_play(IncidentSite(SimDeployment(sim, paths, ONE, origin), "lists", 1))):
            pytest.fail("\n".join(errors))
    return results[0]
