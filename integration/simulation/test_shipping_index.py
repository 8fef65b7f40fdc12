"""A node's list of its shipments, `GET /_/api/v1/archive/index`, while one of its disks has failed."""

import asyncio
import json
from pathlib import Path

from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite


async def index_of(site: IncidentSite, node: str) -> tuple[list[str], bool]:
    """Return the paths in a node's index, and whether the node calls that list complete."""
    page = json.loads((await site.client.must(200, "GET", "/_/api/v1/archive/index", at=node)).body)
    return [item["path"] for item in page["items"]], page["is_complete"]


def test_a_node_with_a_failed_disk_lists_the_shipments_of_its_other_disk_as_incomplete(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        disks = site.deployment.runtime("n1").context.store.disks
        site.cluster.numbered_disks("n1")[2].is_failing = True
        await site.put(*"abcdefgh", size_bytes=1, at="n2")
        await until("the disk has failed", lambda: not disks.health[2])
        await asyncio.sleep(A_WHILE_S)
        left = [path for path in "abcdefgh" if not disks.of_path(path).is_failed]
        assert 0 < len(left) < 8
        assert await index_of(site, "n1") == (left, False)
        assert await index_of(site, "n2") == ([*"abcdefgh"], True)

    simulated(script, tmp_path, ClusterShape(disks_per_node=2), OriginShape("s3", "write_back"))
