"""The cost of the commonest requests cannot creep: each has a budget of function calls in ci/budgets.toml.

The simulator with a fixed seed makes the same calls on every machine, so this notices what a benchmark's noise hides.
It does not see time that is spent in libraries, such as SQLite and the hash functions, or in a real node's sockets.
"""

import asyncio
import sys
import tomllib
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Final

import pytest

from checker.support.resources import package_directory
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.gate

SERVER: Final = package_directory("impl")
BUDGETS: Final = tomllib.loads((SERVER.parent / "ci/budgets.toml").read_text())
SHAPES: Final = {"1 node": ClusterShape(1, 1, 1, slots=4), "3 nodes": ClusterShape(3, 3, 2, slots=4)}
AUDIT: Final = "_keep_watch"
"""The function in which the simulator inspects the nodes 25 times a second. Its calls are not the server's work."""
ROOM: Final = 0.05
BODY: Final = bytes(4096)
REPEATS: Final = 30
"""The number of times that each request is sent. The listed bucket therefore has twice as many objects."""


async def calls_for(work: Callable[[int], Awaitable[object]]) -> int:
    """Return the mean number of calls in the server for some work, after a round that fills its caches.

    `work` gets a new number each time. The resumption of a coroutine or a generator counts as a call.
    """
    calls, start, is_auditing = 0, f"{SERVER}/", False

    def count(frame: FrameType, event: str, _: object) -> None:
        nonlocal calls, is_auditing
        if frame.f_code.co_name == AUDIT and event in ("call", "return"):
            is_auditing = event == "call"
        calls += event == "call" and not is_auditing and frame.f_code.co_filename.startswith(start)

    for number in range(REPEATS):
        await work(number)
    sys.setprofile(count)
    try:
        for number in range(REPEATS, 2 * REPEATS):
            await work(number)
    finally:
        sys.setprofile(None)
    return round(calls / REPEATS)


async def measure(site: IncidentSite) -> dict[str, int]:
    """Return the calls for each entry of the budgets. Requests are signed, and go to the first node."""
    sender = Sender(site.cluster, "n1", ROOT_KEY, via="sigv4", now_s=site.deployment.now_s)

    async def send(method: str, target: str, body: bytes, number: int) -> None:
        expect(f"the status of {target}", (await sender.send(method, target.format(number), {}, body)).status, 200)

    await send("PUT", "/own", b"", 0)
    calls = {"idle_second": await calls_for(lambda _: asyncio.sleep(1))}
    calls["put"] = await calls_for(partial(send, "PUT", "/own/{}", BODY))
    calls["get"] = await calls_for(partial(send, "GET", "/own/0", b""))
    calls["list"] = await calls_for(partial(send, "GET", "/own?list-type=2", b""))
    site.origin.hold([ExistingObject("edge/hot", BODY, "text/plain")])
    await site.operator.attach("edge", "s3://cloud/edge/", ttl_s=3600)
    # A round of hits is so short that one pass of a background job adds a tenth.
    calls["cache_hit"] = min([await calls_for(partial(send, "GET", "/edge/hot", b"")) for _ in range(4)])
    await site.operator.call("admin:PinCache", bucket="edge", prefix="")
    calls["idle_second_with_pin"] = await calls_for(lambda _: asyncio.sleep(1))
    return calls


@pytest.mark.skipif(not sys.version.startswith(BUDGETS["python"] + "."), reason="the budgets are for another Python")
@pytest.mark.parametrize("shape", SHAPES)
def test_each_request_makes_about_as_many_calls_as_its_budget_says(shape: str, tmp_path: Path) -> None:
    """A count far below its budget fails too, because the cost could then creep back unnoticed."""
    calls = simulated(measure, tmp_path, SHAPES[shape])
    assert calls == pytest.approx(BUDGETS["calls"][shape], rel=ROOM), f"measured: {calls}"
