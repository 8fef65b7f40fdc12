"""A simulated cluster spends a slow link only on writes that are still wanted, and sends each of them once."""

import asyncio
from pathlib import Path

import pytest

from integration.origin.test_progress import RATE, THREE, attach, status_after
from integration.simulation.scripted import simulated
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate

OBJECT_BYTES = 4 * RATE
USUAL = OriginShape(request_lifetime_s=900)


async def time_to_ship(site: IncidentSite) -> int:
    """Return the simulated seconds until no backlog is left."""
    for time_s in range(1, 300):
        if (await status_after(site, 1))["shipping"] is None:
            return time_s
    raise AssertionError("the backlog is not shipped")


def test_three_nodes_ship_a_backlog_at_nine_tenths_of_the_links_rate(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_back")
        for number in range(20):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(OBJECT_BYTES))
        return await time_to_ship(site)

    assert 0.9 <= 20 * OBJECT_BYTES / RATE / simulated(script, tmp_path, THREE, USUAL) <= 1.1


def test_objects_that_are_deleted_while_they_wait_for_the_link_are_not_sent(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site, "write_back")
        for number in range(8):
            await site.client.must(200, "PUT", f"/edge/{number}", site.rng.randbytes(OBJECT_BYTES))
        await asyncio.sleep(2)
        for number in range(8):
            await site.client.must(204, "DELETE", f"/edge/{number}")
        await site.client.must(200, "PUT", "/edge/kept", site.rng.randbytes(OBJECT_BYTES))
        return await time_to_ship(site)

    assert simulated(script, tmp_path, ClusterShape(1, 1, 1, slots=4), USUAL) < 4 * OBJECT_BYTES / RATE
