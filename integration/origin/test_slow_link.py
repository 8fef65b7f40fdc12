"""A simulated cluster spends a slow link only on writes that are wanted, sends each once, and yields to clients."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from impl.config.schema import MIB
from integration.origin.test_progress import RATE, THREE, attach, status_after
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.client.retrying import NO_RESPONSE
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.gate

OBJECT_BYTES = 4 * RATE
SMALL = 32 * 1024
REQUESTS = 15
ONE = ClusterShape(1, 1, 1, slots=4)
USUAL = OriginShape(request_lifetime_s=900)


async def time_to_ship(site: IncidentSite) -> int:
    """Return the simulated seconds until no backlog is left."""
    for time_s in range(1, 300):
        if (await status_after(site, 1))["shipping"] is None:
            return time_s
    raise AssertionError("the backlog is not shipped")


@pytest.mark.deep
def test_three_nodes_ship_a_backlog_at_nine_tenths_of_the_links_rate(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_back")
        for number in range(20):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(OBJECT_BYTES))
        return await time_to_ship(site)

    assert 0.9 <= 20 * OBJECT_BYTES / RATE / simulated(script, tmp_path, THREE, USUAL) <= 1.1


@pytest.mark.deep
def test_versions_that_are_overwritten_while_they_wait_for_the_link_are_not_sent(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        site.origin.hold([ExistingObject(f"edge/{number}", b"old", "a/b") for number in range(8)])
        await attach(site, "write_back")
        for number in range(8):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(OBJECT_BYTES))
        await asyncio.sleep(2)
        for number in range(8):
            await site.client.must(200, "PUT", f"/edge/{number}", b"small")
        return await time_to_ship(site)

    assert simulated(script, tmp_path, ONE, USUAL) < 4 * OBJECT_BYTES / RATE


async def slowdown_of(
    site: IncidentSite, request: Callable[[int], Awaitable[object]], load: Awaitable[object]
) -> float:
    """Return the mean time of a client's requests beside a load, as a multiple of their time on the idle link."""

    async def mean_s(numbers: range) -> float:
        total_s = 0.0
        for number in numbers:
            await asyncio.sleep(2.3)
            began_s = asyncio.get_running_loop().time()
            await request(number)
            total_s += asyncio.get_running_loop().time() - began_s
        return total_s / len(numbers)

    idle_s = await mean_s(range(3))
    await load
    return await mean_s(range(3, 3 + REQUESTS)) / idle_s


@pytest.mark.deep
@pytest.mark.parametrize("shape", [ONE, THREE], ids=["one", "three"])
def test_a_small_cold_read_takes_at_most_twice_as_long_beside_a_pin(tmp_path: Path, shape: ClusterShape) -> None:
    async def script(site: IncidentSite) -> tuple[float, Any]:
        site.origin.hold([ExistingObject(f"edge/p/{at}", site.rng.randbytes(OBJECT_BYTES), "a/b") for at in range(20)])
        site.origin.hold([ExistingObject(f"edge/{at}", site.rng.randbytes(SMALL), "a/b") for at in range(3 + REQUESTS)])
        await attach(site, "shared")
        pin = site.operator.call("admin:PinCache", bucket="edge", prefix="p/")
        slowdown = await slowdown_of(site, lambda number: site.client.must(200, "GET", f"/edge/{number}"), pin)
        return slowdown, (await status_after(site, 0))["fetching"]

    slowdown, fetching = simulated(script, tmp_path, shape, USUAL)
    assert 1.5 < slowdown <= 2 and fetching["remaining_s"] > 0


@pytest.mark.deep
@pytest.mark.parametrize("shape", [ONE, THREE], ids=["one", "three"])
def test_a_small_write_through_takes_at_most_twice_as_long_beside_write_back(
    tmp_path: Path, shape: ClusterShape
) -> None:
    async def script(site: IncidentSite) -> float:
        async def fill() -> None:
            for number in range(20):
                await site.client.must(200, "PUT", f"/edge/back/{number}", site.rng.randbytes(OBJECT_BYTES))

        await attach(site, "write_back", rules=[{"prefix": "through/", "mode": "write_through"}])
        body = site.rng.randbytes(SMALL)
        return await slowdown_of(site, lambda at: site.client.must(200, "PUT", f"/edge/through/{at}", body), fill())

    assert 1.5 < simulated(script, tmp_path, shape, USUAL) <= 2


@pytest.mark.deep
def test_the_others_go_on_when_the_node_that_keeps_the_turns_is_killed(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_back")
        for number in range(20):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(OBJECT_BYTES))
        await asyncio.sleep(10)
        await site.cluster.kill("n1")
        await asyncio.sleep(1.2 * 20 * OBJECT_BYTES / RATE)
        return sum(key.removeprefix("edge/").isdigit() for key in site.origin.objects())

    assert simulated(script, tmp_path, THREE, USUAL) == 20


@pytest.mark.deep
@pytest.mark.parametrize("retry_at", ["n1", "n2"])
def test_a_retried_write_through_does_not_send_its_parts_again(tmp_path: Path, retry_at: str) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_through")
        site.origin.share(link := SharedLink(2 * RATE, 2 * RATE))
        body, impatient = site.rng.randbytes(200 * RATE), replace(site.client, timeout_s=60.0)
        put = partial(impatient.ask, "PUT", "/edge/large", body, amz_sdk_invocation_id="same")
        assert await put(at="n1") is NO_RESPONSE
        assert (await put(at=retry_at)).status == 200
        return link.up.sent_bytes

    assert simulated(script, tmp_path, THREE, USUAL) < 205 * RATE


@pytest.mark.deep
def test_a_flush_ships_one_object_after_the_other_and_each_once(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[int, int]:
        await attach(site, "write_back")
        site.origin.share(link := SharedLink(RATE, RATE))
        for number in range(10):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(OBJECT_BYTES))
        flush = asyncio.create_task(site.operator.flush("edge"))
        await asyncio.sleep(3.5 * OBJECT_BYTES / RATE)
        early = sum(key.removeprefix("edge/").isdigit() for key in site.origin.objects())
        assert await flush == {}
        await time_to_ship(site)
        return early, link.up.sent_bytes

    early, sent_bytes = simulated(script, tmp_path, THREE, USUAL)
    assert early == 3 and sent_bytes < 10.9 * OBJECT_BYTES


@pytest.mark.deep
def test_a_small_range_does_not_wait_for_the_block_that_a_pin_is_fetching(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> float:
        site.origin.hold([ExistingObject("edge/p/large", site.rng.randbytes(12 * MIB), "a/b")])
        await attach(site, "shared")
        await site.operator.call("admin:PinCache", bucket="edge", prefix="p/")
        await asyncio.sleep(50)
        began_s = asyncio.get_running_loop().time()
        for start in (7 * MIB, 11 * MIB):
            await site.client.must(206, "GET", "/edge/p/large", range=f"bytes={start}-{start + 99}")
        return (asyncio.get_running_loop().time() - began_s) / 2

    assert simulated(script, tmp_path, ONE, USUAL) < 0.5


def test_a_range_that_was_read_beside_another_is_served_in_an_outage(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        site.origin.hold([ExistingObject("edge/large", site.rng.randbytes(2 * MIB), "a/b")])
        await attach(site, "shared")
        read = partial(site.client.must, 206, "GET", "/edge/large")
        long = asyncio.create_task(read(range=f"bytes=0-{MIB}"))
        await asyncio.sleep(3.5)
        await read(range="bytes=1000000-1010000")
        await long
        site.origin.faults.outage = "refuses"
        assert len((await read(range=f"bytes=0-{MIB}")).body) == MIB + 1

    simulated(script, tmp_path, ONE, USUAL)


@pytest.mark.deep
def test_small_ranges_that_were_read_while_a_node_was_down_are_served_in_an_outage(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        async def read_all() -> None:
            for at in range(24):
                await site.client.must(206, "GET", f"/edge/{at}", at="n1", range="bytes=100000-110000")

        site.origin.hold([ExistingObject(f"edge/{at}", site.rng.randbytes(OBJECT_BYTES), "a/b") for at in range(24)])
        await attach(site, "shared", ttl_s=3600)
        await site.cluster.kill("n2")
        await asyncio.sleep(10)
        await read_all()
        await site.operator.launch("n2")
        await asyncio.sleep(10)
        site.origin.faults.outage = "refuses"
        await read_all()

    simulated(script, tmp_path, THREE, USUAL)
