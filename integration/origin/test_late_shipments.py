"""No request is sent to the origin long after its head was read: once others assume that it is dead, it must be.

A node whose connection to the origin hangs holds back a request. Another node deletes the object, finalizes that in
the origin, and forgets it. If the first node then sent its request, the object would stay in the origin for ever.
"""

import asyncio
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from impl.base.errors import ChecksumMismatch
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.checking import check_traces
from tracegen.amberio.cluster.scripting import BrokenPromise, until
from tracegen.amberio.scenarios.operations import Listed
from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape, LoadShape, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.cluster import RouteFaults
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

KEYS = ("a", "b", "c", "d", "e", "f")


def put(at_s: float, client: str, key: str) -> Listed:
    return Listed(at_s=at_s, client=f"{client}-{key}", node="n1", kind="put", key=key, size_bytes=10)


ONCE = tuple(put(0.6, "first", key) for key in KEYS)
"""A put for each key, which waits directly for the origin."""
IN_TURN = (*ONCE, *(put(0.7, "second", key) for key in KEYS))
"""Two puts for each key, of which the second waits for the first."""
DELETES = tuple(Listed(at_s=1.0, client=f"other-{key}", node="n2", kind="delete", key=key) for key in KEYS)


@pytest.mark.deep
@pytest.mark.parametrize("puts", [ONCE, IN_TURN], ids=["once", "in-turn"])
@pytest.mark.parametrize("seed", range(1, 4))
def test_a_stalled_shipment_is_not_sent_after_its_request_lifetime(
    puts: tuple[Listed, ...], seed: int, tmp_path: Path
) -> None:
    hanging = FaultSpec("origin_down", at_s=0.4, for_s=4.0, target="n1", how="stall")
    shape, origin = ClusterShape(5, 3, 2), OriginShape(kind="s3", mode="write_through", request_lifetime_s=1.0)
    scenario = AmberioScenario(
        "late", "description", "tests", 8.0, 1, shape, LoadShape(), faults=(hanging,), path=Path("late.toml")
    )
    scenario = replace(scenario, origin=origin, operations=(*puts, *DELETES))
    report = simulate(scenario, seed, RunPaths(tmp_path / "run"))
    assert report.problems == []
    assert check_traces(tmp_path / "run").anomalies == []


WRITE_BACK = OriginShape("s3", "write_back", request_lifetime_s=900)


def test_shipping_on_demand_repairs_an_object_that_a_late_request_replaces_before_it_is_read_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(site: IncidentSite) -> list[bytes]:
        async def verify_after_the_late_request(path: str, generation: int) -> bool:
            while site.origin.late:  # noqa: ASYNC110 - the simulated origin has no event for this
                await asyncio.sleep(0.1)
            found.append(site.archived()[path][1])
            return await verify(path, generation)

        await site.client.must(201, "PUT", "k", b"A")
        await until("A is shipped", site.archived)
        site.origin.route("n1").faults = RouteFaults(late=1.0, late_s=20.0)
        unanswered = asyncio.ensure_future(site.client.ask("PUT", "k", b"B"))
        await until("B is on its way", lambda: site.origin.late)
        await site.cluster.kill("n1")
        await asyncio.gather(unanswered, return_exceptions=True)
        site.origin.route("n1").faults = RouteFaults()
        await site.operator.launch("n1")
        await site.client.must(201, "PUT", "k", b"A")
        found: list[bytes] = []
        restorer = site.cluster.sim_node("n1").server.tiering.restorer
        verify = restorer.verify
        monkeypatch.setattr(restorer, "verify", verify_after_the_late_request)
        await site.operator.call("admin:ShipToOrigin", path="k")
        return found

    assert simulated(script, tmp_path, ONE, replace(WRITE_BACK, mode="write_through")) == [b"B", b"A"]


def test_shipping_on_demand_reports_a_copy_that_stays_damaged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("k", size_bytes=1)
        restorer = site.cluster.sim_node("n1").server.tiering.restorer
        monkeypatch.setattr(restorer, "verify", AsyncMock(side_effect=ChecksumMismatch("other bytes")))
        with pytest.raises(BrokenPromise, match="500 DataCorrupted"):
            await site.operator.call("admin:ShipToOrigin", path="k")

    simulated(script, tmp_path, ONE, WRITE_BACK)
