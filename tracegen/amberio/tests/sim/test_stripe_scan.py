"""A replica's scan for references to stripes skips a failed disk, but sees the pins of the heads that are restored."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest

from impl.node.erasure.calls import StripeQuery
from impl.storage.queries import PartsPage
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import NO_ORIGIN, ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.run_paths import RunPaths


@pytest.mark.gate
def test_a_replica_whose_disk_is_replaced_during_its_scan_keeps_a_referenced_stripe(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        await site.put("coded", at="n1")
        node, runtime = site.cluster.sim_node("n1"), site.deployment.runtime("n1")
        store, topology = runtime.context.store, runtime.context.topology
        head = await node.run(runtime.node.head("coded"))
        assert head is not None
        disk, read = store.disks.of_path("coded"), store.queries.registers_with_parts
        path = (await site.operator.await_rebalancing("n1"))[disk.number - 1]["path"]
        has_begun, has_read, is_replaced = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def read_while_failed(after: str, limit: int) -> PartsPage:
            has_begun.set()
            await until("the disk has failed", lambda: disk.is_failed)
            page = await read(after, limit)
            has_read.set()
            await is_replaced.wait()
            return page

        with patch.object(store.queries, "registers_with_parts", read_while_failed):
            asks = [StripeQuery(topology.locate("coded")[0], head.parts[0])]
            scan = asyncio.ensure_future(node.run(runtime._striping._names.deny(asks, topology.epoch)))
            await has_begun.wait()
        site.deployment.unplug_disk("n1", path)
        await has_read.wait()
        await site.operator.replace_disk("n1", disk.number, path)
        await site.operator.await_rebalancing("n1")
        is_replaced.set()
        assert await scan == [None]

    (paths := RunPaths(tmp_path)).make()
    with simulation(1, 600) as sim:
        deployment = SimDeployment(sim, paths, ClusterShape(disks_per_node=2, code="rs 2+1"), NO_ORIGIN)
        assert not sim.errors_of(script(IncidentSite(deployment, "scan", 1)))
