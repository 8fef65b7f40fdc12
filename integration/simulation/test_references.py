"""The check of durability follows the references of volumes, and passes nothing that it has not followed."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import cast

import pytest

from impl.base.errors import NoQuorum
from impl.base.model import VOLUME_OBJECTS_START
from impl.components.volumes.component import RunningVolumes
from impl.node.interface import ObjectNode
from impl.node.membership.kinds import KindTotals, TotalsByKind
from impl.services.references import PASSES_MAX, REFERRING, Gaps, Referrer, check_references
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.checkpoints import BLOCK, LAYOUT, VOLUME_BYTES
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


def test_the_loss_of_any_object_that_a_volume_or_a_snapshot_needs_is_reported(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        node = site.cluster.sim_node("n1")
        volumes = node.server.component(RunningVolumes).service

        async def write() -> None:
            async with volumes.gateway.open(await volumes.gateway.find("v", None)) as disk:
                await disk.write(0, site.rng.randbytes(2 * BLOCK))
                await disk.writer.checkpoint()

        async def fill() -> list[str]:
            await volumes.operations.create("v", VOLUME_BYTES, LAYOUT)
            await write()
            await volumes.operations.snapshot("v", "kept")
            await write()
            await volumes.gateway.await_unused("v")
            await volumes.collector.collect()
            return [path async for path, _ in volumes.store.tags(VOLUME_OBJECTS_START)]

        async def totals() -> tuple[int, int]:
            found = (await site.operator.count_copies("n1"))["kinds"]["volumes"]
            return found["damaged"], found["unchecked"]

        for path in (paths := await site.deployment.at("n1", fill())):
            value = await site.deployment.at("n1", volumes.store.get(path))
            await node.run(volumes.store.delete(path))
            expect(f"the damaged and unchecked volumes without {path}", await totals(), (1, 0))
            await node.run(volumes.store.put(path, value))
        expect("the damaged and unchecked volumes", await totals(), (0, 0))
        return len(paths)

    assert simulated(script, tmp_path, ONE) == 9, "two maps of three pages, two extents, and the list of snapshots"


def test_data_whose_component_is_not_installed_is_unchecked(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> dict[str, int]:
        server, kinds = site.deployment.inside("n1").server, {kind: KindTotals() for kind in REFERRING}
        await site.deployment.at("n1", server.component(RunningVolumes).service.operations.create("v", BLOCK))
        await site.cluster.sim_node("n1").run(check_references(server.node, {}, kinds))
        return {kind: totals.unchecked for kind, totals in kinds.items()}

    assert simulated(script, tmp_path, ONE) == {"volumes": 1, "tables": 0}


@pytest.mark.parametrize(
    ("passes", "damaged", "unchecked"),
    [
        ([Gaps({"collected meanwhile"}), Gaps()], 0, 0),
        ([Gaps({"a", "b"}), Gaps({"b", "c"})], 1, 0),
        ([Gaps({str(number)}) for number in range(PASSES_MAX)], 0, 1),
        ([Gaps(unfollowed={"elsewhere"})], 0, 1),
        ([], 0, 1),
    ],
    ids=["replaced", "lost", "ever changing", "not followed", "no quorum"],
)
def test_only_what_two_passes_miss_is_damage(passes: list[Gaps], damaged: int, unchecked: int) -> None:
    async def follow() -> Gaps:
        if not passes:
            raise NoQuorum("the nodes are down")
        return passes.pop(0)

    async def one() -> AsyncIterator[Referrer]:
        yield Referrer("the table t", follow)

    async def none() -> AsyncIterator[Referrer]:
        for referrer in list[Referrer]():
            yield referrer

    kinds: TotalsByKind = {kind: KindTotals() for kind in REFERRING}
    asyncio.run(check_references(cast(ObjectNode, None), {"tables": one, "volumes": none}, kinds))
    assert (kinds["tables"].damaged, kinds["tables"].unchecked) == (damaged, unchecked)
