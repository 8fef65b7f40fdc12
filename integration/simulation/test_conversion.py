"""The conversion to erasure coding distinguishes evicted bodies from lost ones."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest

from impl.node.maintenance import stripe_converter
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.cluster.sim.settings import body_settings
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

pytestmark = pytest.mark.gate


def test_the_conversion_warns_about_a_lost_body_but_not_about_an_evicted_one(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.operator.reconfigure({"cache": {"size_bytes": 1}})
        await site.operator.attach("edge", "s3://cloud/edge/", mode="write_through")
        await site.put("edge/evicted", "lost")
        await until("the body is evicted", lambda: not site.holders("edge/evicted"))
        site.lose_body("lost")
        for node in site.cluster.nodes:
            site.cluster.sim_node(node).later_bodies = body_settings("rs 2+1", site.deployment.shape)
        await site.operator.restart(*site.cluster.nodes)
        await asyncio.sleep(A_WHILE_S)
        await site.read("edge/evicted")

    with patch.object(stripe_converter, "log") as log:
        simulated(script, tmp_path, ClusterShape(slots=4))
    assert {call.kwargs["path"] for call in log.warning.call_args_list} == {"lost"}
