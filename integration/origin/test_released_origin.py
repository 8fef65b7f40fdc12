"""Once a bucket has left an exclusive origin, another cluster may claim it at once, so no lease may outlast that."""

from contextlib import suppress
from pathlib import Path

import pytest

from impl.base.errors import Fenced
from impl.origin.remote.bucket.fence import read_fence
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.checking import check_traces
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.origin import THREE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


@pytest.mark.deep
@pytest.mark.parametrize("transfer", ["detach", "move"])
def test_no_node_writes_to_an_origin_that_its_site_has_released(transfer: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.operator.reconfigure({"recovery": {"enabled": True, "lease_s": 60}})
        await site.operator.attach("edge", "s3://cloud/own/", mode="write_through")
        await site.put("edge/k", size_bytes=1)
        held = []
        for name in ("n1", "n2", "n3"):  # Each node keeps the origin and a lease, as its background work does.
            node = site.cluster.sim_node(name)
            (tier,) = await node.run(node.server.checkpoints.publisher.writable()) or []
            await node.run(tier.hold_fence())
            held.append((name, node, tier))
        if transfer == "detach":
            await site.operator.detach("edge")
        else:
            await site.operator.change_origin("edge", url="s3://cloud/other/")
            await site.operator.await_transfer("edge")
        for name, node, tier in held:
            fence, _ = await node.run(read_fence(tier.origin_bucket, tier.prefix)) or (None, None)
            expect("the state of the fence", fence and fence.state, "released")
            with suppress(Fenced):
                await node.run(tier.origin_bucket.put(f"own/late-{name}", b"x"))
        return [key for key in site.origin.objects() if key.startswith("own/late")]

    assert simulated(script, tmp_path, THREE) == []
    assert check_traces(tmp_path).anomalies == []
