"""The status has the rate and the remaining time of a whole simulated cluster on a slow link."""

import asyncio
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from impl.config.schema import KIB, MIB
from impl.origin.remote.progress import Flow, Moved, shipping
from integration.simulation.scripted import simulated
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.gate

THREE = ClusterShape(3, 3, 2, slots=4)
RATE = 100 * KIB


async def attach(site: IncidentSite, mode: str, **settings: Any) -> None:
    await site.operator.reconfigure({"cache": {"size_bytes": 100 * MIB}})
    await site.operator.attach("edge", "s3://cloud/edge/", mode=mode, **settings)
    site.origin.share(SharedLink(RATE, RATE))


async def status_after(site: IncidentSite, time_s: float) -> Any:
    await asyncio.sleep(time_s)
    return await site.operator.call("admin:GetCacheStatus", bucket="edge")


@pytest.mark.deep
def test_the_time_counts_down_while_one_large_object_is_shipped(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[Any]:
        await attach(site, "write_back")
        await site.client.must(200, "PUT", "/edge/large", site.rng.randbytes(40 * RATE))
        return [(await status_after(site, time_s))["shipping"] for time_s in (15, 15, 20)]

    first, second, last = simulated(script, tmp_path, THREE)
    assert [first["bytes_per_s"], second["bytes_per_s"]] == pytest.approx([RATE, RATE], rel=0.15)
    assert [first["remaining_s"], second["remaining_s"]] == pytest.approx([25, 10], abs=4)
    assert (first["warning"], second["warning"], last) == (None, None, None)


@pytest.mark.deep
def test_there_is_a_warning_only_while_writes_outpace_the_link(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[Any]:
        await attach(site, "write_back")
        for number in range(10):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(10 * RATE))
            await asyncio.sleep(4)
        return [(await status_after(site, time_s))["shipping"] for time_s in (0, 35)]

    growing, draining = simulated(script, tmp_path, THREE)
    assert "grows faster" in growing["warning"]
    assert draining["warning"] is None


@pytest.mark.deep
def test_a_pin_shows_the_rate_of_all_nodes_and_when_nothing_moves(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[Any]:
        site.origin.hold([ExistingObject(f"edge/p/{at}", site.rng.randbytes(2 * RATE), "a/b") for at in range(30)])
        await attach(site, "shared")
        await site.operator.call("admin:PinCache", bucket="edge", prefix="p/")
        moving = await status_after(site, 20)
        site.origin.faults.outage = "refuses"
        return [moving["fetching"], (await status_after(site, 60))["fetching"]]

    moving, stuck = simulated(script, tmp_path, THREE)
    assert moving["bytes_per_s"] == pytest.approx(RATE, rel=0.15)
    assert 30 <= moving["remaining_s"] <= 60
    assert (stuck["bytes_per_s"], stuck["remaining_s"]) == (0, None)


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_back"])
def test_a_pins_remaining_bytes_fall_while_a_block_arrives(tmp_path: Path, mode: str) -> None:
    async def script(site: IncidentSite) -> list[Any]:
        site.origin.hold([ExistingObject("edge/p/large", site.rng.randbytes(6 * MIB), "a/b")])
        await attach(site, mode)
        await site.operator.call("admin:PinCache", bucket="edge", prefix="p/")
        return [await status_after(site, 7) for _ in range(5)]

    statuses = simulated(script, tmp_path, THREE)
    remaining = [6 * MIB, *(each["fetching"]["remaining_bytes"] for each in statuses)]
    assert all(3 * RATE < earlier - later < 15 * RATE for earlier, later in pairwise(remaining)), remaining
    assert {each["pins"][0]["reasons"][-1] for each in statuses} == {"'p/large': not fetched yet"}


def test_a_backlog_that_has_been_sent_waits_for_the_origin_and_not_for_the_link() -> None:
    found = shipping([Flow(sent=Moved(RATE, 1), share_bytes=[RATE] * 3, begun_bytes=[0, 0, RATE])], 1)
    assert found and found.summary == "everything has been sent, but the origin has not confirmed it yet"


@pytest.mark.deep
def test_there_is_no_warning_if_the_backlog_has_just_been_empty(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> Any:
        await attach(site, "write_back")
        await asyncio.sleep(5)
        for time_s, pause_s in ((15, 30), (30, 3)):
            await site.client.must(200, "PUT", f"/edge/{time_s}", site.rng.randbytes(time_s * RATE))
            await asyncio.sleep(pause_s)
        return (await status_after(site, 0))["shipping"]

    assert simulated(script, tmp_path, THREE)["warning"] is None
