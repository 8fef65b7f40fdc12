"""A path keeps its write ids for `healing.tombstone_grace_s`, however full the cache is."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path

import pytest

from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite

WINDOW_S = 40.0


@pytest.mark.deep
@pytest.mark.parametrize("is_deleted", [False, True])
def test_metadata_is_evicted_only_after_the_window_for_retries(is_deleted: bool, tmp_path: Path) -> None:
    async def put(site: IncidentSite) -> int:
        response = await site.client.must((200, 201), "PUT", "edge/k", b"body", x_amberio_write_id="first")
        return int(json.loads(response.body)["generation"])

    async def script(site: IncidentSite) -> tuple[int, int]:
        await site.operator.reconfigure({"cache": {"size_bytes": 1}, "advanced": {"cache_metadata_bytes_min": 1}})
        await site.operator.attach("edge", "s3://cloud/edge/", mode="write_through")
        await site.operator.await_transfer("edge")
        first = await put(site)
        if is_deleted:
            await site.delete("edge/k")
        await asyncio.sleep(WINDOW_S - 10)
        await site.operator.reconfigure({})  # The coordinator may still have the old head in memory.
        retried = await put(site)
        await asyncio.sleep(WINDOW_S)
        expect("the evicted registers", site.deployment.metric("evicted_registers_total"), 1)
        return first, retried

    shape, origin = replace(ONE, tombstone_grace_s=WINDOW_S), OriginShape("s3", "write_back", request_lifetime_s=2)
    first, retried = simulated(script, tmp_path, shape, origin)
    assert retried == first
