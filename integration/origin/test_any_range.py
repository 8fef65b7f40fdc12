"""Whichever ranges are read through whichever nodes, each has the object's bytes."""

import random
from itertools import product
from pathlib import Path

import pytest

from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import KEY_PREFIX
from tracegen.amberio.targets.incidents.origin import THREE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.gate

PAGE_BYTES = 256
BODY = random.Random(1).randbytes(3 * PAGE_BYTES)
SPANS = [range(start, stop) for start, stop in product(range(0, len(BODY) + 1, PAGE_BYTES), repeat=2) if start < stop]


@pytest.mark.deep
def test_a_first_range_through_any_node_spoils_no_later_read(tmp_path: Path) -> None:
    async def read(site: IncidentSite, key: str, node: str, span: range) -> None:
        wanted = f"bytes={span.start}-{span.stop - 1}"
        response = await site.client.must(206, "GET", f"/photos/{key}", at=node, range=wanted)
        expect(f"{wanted} of {key} through {node}", response.body, BODY[span.start : span.stop])

    async def script(site: IncidentSite) -> None:
        nodes = site.deployment.shape.node_ids
        firsts = {str(number): first for number, first in enumerate([*product(nodes, SPANS)] * 2)}
        site.origin.hold([ExistingObject(f"{KEY_PREFIX}photos/{key}", BODY, "text/plain") for key in firsts])
        await site.operator.reconfigure({"advanced": {"cache_page_bytes": PAGE_BYTES, "cache_block_pages": 1}})
        await site.operator.attach("photos", **location(f"{KEY_PREFIX}photos/"), ttl_s=3600)
        for key, (node, span) in firsts.items():
            await site.client.must(200, "HEAD", f"/photos/{key}")
            await read(site, key, node, span)
            await read(site, key, node, range(len(BODY)))

    simulated(script, tmp_path, THREE)
