"""The right behaviour for the known defects of volumes. Each test's `reason` is a heading in docs/known-issues.md."""

from pathlib import Path

import pytest

from impl.base.model import VOLUME_OBJECTS_START
from impl.components.volumes.component import RunningVolumes
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="The check of durability does not follow references")
def test_the_check_of_durability_reports_a_volume_whose_data_is_missing(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        volumes = site.deployment.inside("n1").server.component(RunningVolumes).service

        async def write_and_lose() -> None:
            await volumes.operations.create("v", 2**20)
            async with volumes.gateway.open(await volumes.gateway.find("v", None)) as disk:
                await disk.write(0, site.rng.randbytes(4096), is_durable=True)
            await volumes.operations.snapshot("v", "kept")
            paths = [path async for path, _ in volumes.store.tags(VOLUME_OBJECTS_START)]
            expect("whether the volume has stored objects", bool(paths), True)
            for path in paths:
                await volumes.store.delete(path)

        await site.cluster.sim_node("n1").run(write_and_lose())
        report = await site.operator.count_copies("n1")
        expect("the trouble of the count", report["trouble"], "")
        return sum(kind["damaged"] for kind in report["kinds"].values())

    assert simulated(script, tmp_path, ONE) > 0
