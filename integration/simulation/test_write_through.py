"""At a write-through site, the origin has every change of a volume or a table that has been acknowledged."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from impl.base.errors import OutcomeUnknown
from impl.components.lakehouse.catalog.entries import CatalogEntry
from impl.components.lakehouse.catalog.store import IdempotencyKey, Transaction
from impl.components.lakehouse.component import RunningLakehouse
from impl.components.volumes.component import RunningVolumes
from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.log.runs import BlockRun
from impl.components.volumes.service import VolumeService
from impl.services.recovery.layout import MANIFEST
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.checkpoints import BLOCK, LAYOUT, NEVER, PREFIX, TABLES, VOLUME_BYTES
from tracegen.amberio.targets.incidents.fences import claim_origin, recover
from tracegen.amberio.targets.incidents.origin import BACK, ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.amberio.targets.incidents.transfers import BUCKET
from tracegen.core.cluster import RouteFaults

pytestmark = pytest.mark.gate


async def attach(site: IncidentSite, mode: str = "write_through", **volumes: object) -> None:
    """Attach an origin, at which the checkpoint is saved only if something waits for it."""
    await site.operator.reconfigure({"recovery": NEVER, "volumes": {"timeout_s": 2, **volumes}})
    await site.operator.attach(BUCKET, f"s3://cloud/{PREFIX}", mode=mode, access_key_id="id", secret_access_key="s")


def volumes_of(site: IncidentSite) -> VolumeService:
    return site.deployment.inside("n1").server.component(RunningVolumes).service


async def with_disk(site: IncidentSite, use: Callable[[VolumeDevice], Awaitable[object]]) -> object:
    """Return the result of `use` on the volume `v`, or "unknown" if the node does not acknowledge it."""

    async def run() -> object:
        gateway = volumes_of(site).gateway
        async with gateway.open(await gateway.find("v", None)) as disk:
            try:
                return await use(disk)
            except OutcomeUnknown:
                return "unknown"

    return await site.cluster.sim_node("n1").run(run())


async def lose_and_recover(site: IncidentSite) -> None:
    await site.deployment.lose_site()
    await site.operator.recover_site(f"s3://cloud/{PREFIX}")
    await site.operator.await_health("n1")


def test_each_durable_change_of_a_volume_waits_for_the_origin_and_survives_the_site(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await attach(site)
        operations, block = volumes_of(site).operations, b"x" * BLOCK
        await site.deployment.at("n1", operations.create("v", VOLUME_BYTES, LAYOUT))

        async def cache_and_flush(disk: VolumeDevice) -> None:
            await disk.writer.write(BlockRun(3 * BLOCK, 4 * BLOCK, block))
            await disk.flush()

        changes: list[Callable[[VolumeDevice], Awaitable[object]]] = [
            lambda disk: operations.configure("v", resizable=True),
            lambda disk: disk.write(0, 2 * block),
            lambda disk: disk.discard(0, BLOCK),
            lambda disk: disk.modify(2 * BLOCK, 3 * BLOCK, lambda _: block),
            cache_and_flush,
            lambda disk: disk.write_all([BlockRun(4 * BLOCK, 5 * BLOCK, block)]),
        ]
        for number, change in enumerate(changes):
            site.origin.failing_keys.add(PREFIX + MANIFEST)
            expect(f"the outcome of change {number} in an outage", await with_disk(site, change), "unknown")
            site.origin.failing_keys.clear()
            expect(f"whether change {number} fails afterwards", await with_disk(site, change) == "unknown", False)
        await lose_and_recover(site)
        expect("the volume", await with_disk(site, lambda disk: disk.read(0, 5 * BLOCK)), bytes(BLOCK) + 4 * block)

    simulated(script, tmp_path, ONE)


@pytest.mark.parametrize(("mode", "waits"), [("write_back", True), ("write_through", False)])
def test_a_volume_does_not_wait_for_the_origin_if_the_operator_has_chosen_so(
    mode: str, waits: bool, tmp_path: Path
) -> None:
    async def write_and_read(disk: VolumeDevice) -> bytes:
        await disk.write(0, b"x" * BLOCK)
        return await disk.read(0, BLOCK)

    async def script(site: IncidentSite) -> object:
        await attach(site, mode, waits_for_origin=waits)
        site.origin.failing_keys.add(PREFIX + MANIFEST)
        await site.deployment.at("n1", volumes_of(site).operations.create("v", VOLUME_BYTES, LAYOUT))
        return await with_disk(site, write_and_read)

    assert simulated(script, tmp_path, ONE) == b"x" * BLOCK


@pytest.mark.deep
@pytest.mark.parametrize(("mode", "waits"), [("write_back", True), ("write_through", False)])
def test_a_volume_outwaits_the_fence_of_an_origin_that_falls_silent(mode: str, waits: bool, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> object:
        await attach(site, mode, waits_for_origin=waits)
        await site.deployment.at("n1", volumes_of(site).operations.create("v", VOLUME_BYTES, LAYOUT))
        await asyncio.sleep(25)  # The last read of the fence expires.
        site.origin.route("n1").faults = RouteFaults(outage="silent")
        return await with_disk(site, lambda disk: disk.write(0, bytes(BLOCK)))

    assert simulated(script, tmp_path, ONE) != "unknown"


def test_a_replaced_write_back_site_acknowledges_no_write_to_a_volume(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> object:
        await claim_origin(site)
        await site.deployment.at("n1", volumes_of(site).operations.create("v", VOLUME_BYTES, LAYOUT))
        await recover(site, "successor", 0)
        await site.operator.restart("n1")
        return await with_disk(site, lambda disk: disk.write(0, bytes(BLOCK)))

    assert simulated(script, tmp_path, ONE, BACK) == "unknown"


@pytest.mark.deep
@pytest.mark.parametrize("count", [1, 2])
def test_neither_a_commit_to_tables_nor_its_retry_is_acknowledged_before_the_origin_has_it(
    count: int, tmp_path: Path
) -> None:
    entry = CatalogEntry("table", f"s3://{BUCKET}/t/metadata", f"s3://{BUCKET}/t")

    async def decide(transaction: Transaction[CatalogEntry]) -> None:
        for path in TABLES[:count]:
            await transaction.get(path)
            transaction.put(path, entry)

    async def script(site: IncidentSite) -> None:
        def catalog() -> RunningLakehouse:
            return site.deployment.inside("n1").server.component(RunningLakehouse)

        async def commit() -> str:
            try:
                await catalog().catalog.store.change("", decide, IdempotencyKey(1, b"key"))
            except OutcomeUnknown:
                return "unknown"
            return "acknowledged"

        await attach(site)
        await site.put(f"{BUCKET}/t/metadata", size_bytes=9)
        site.origin.failing_keys.add(PREFIX + MANIFEST)
        expect("the commit and its retry", [await site.deployment.at("n1", commit()) for _ in "12"], ["unknown"] * 2)
        site.origin.failing_keys.clear()
        expect("the retry after the outage", await site.deployment.at("n1", commit()), "acknowledged")
        await lose_and_recover(site)
        expect("the table", await site.deployment.at("n1", catalog().catalog.store.get(TABLES[count - 1])), entry)

    simulated(script, tmp_path, ONE)
