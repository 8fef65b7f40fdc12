"""What a volume's flush costs in a simulated cluster: rounds of its node, and commits of all replicas."""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from prometheus_client.samples import Sample

from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.log.objects import VolumeLayout
from impl.components.volumes.service import VolumeService
from impl.components.volumes.settings import VolumeSettings
from tracegen.amberio.cluster.sim.environment import SimRandom
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.tests.sim.test_moves import Operated, run

KIB = 1024
LAYOUT = VolumeLayout(slots=24)
FLUSHES = 8
"""The number of flushes to measure, which is too small to trigger a checkpoint."""
QUIET_S = 0.2


def service_of(cluster: Operated, node: str) -> VolumeService:
    clock, rng = cluster.sim_node(node).clock, SimRandom(random.Random(node))
    return VolumeService(cluster.running(node).node, VolumeSettings(), clock, rng, AsyncMock())


def samples(cluster: Operated, node: str, name: str) -> list[Sample]:
    families = cluster.running(node).collect()
    return [sample for family in families for sample in family.samples if sample.name == f"amberio_{name}"]


def rounds_of(cluster: Operated) -> Counter[str]:
    return Counter({each.labels["phase"]: int(each.value) for each in samples(cluster, "n1", "quorum_rounds_total")})


def commits_of(cluster: Operated) -> float:
    return sum(each.value for node in cluster.nodes for each in samples(cluster, node, "commit_seconds_count"))


def with_disks(
    nodes: int, names: str, directory: Path, use: Callable[[Operated, list[VolumeDevice]], Awaitable[None]]
) -> None:
    """Open a new volume for each letter, at n1; a letter that is repeated is another connection."""

    async def script(cluster: Operated) -> None:
        async def at_node() -> None:
            service = service_of(cluster, "n1")
            for name in dict.fromkeys(names):
                await service.operations.create(name, 1024 * KIB, LAYOUT)
            async with AsyncExitStack() as stack:
                exports = [await service.gateway.find(name, None) for name in names]
                await use(cluster, [await stack.enter_async_context(service.gateway.open(each)) for each in exports])

        await cluster.sim_node("n1").run(at_node())

    factor = min(nodes, 3)
    run(ClusterShape(nodes=nodes, factor=factor, min_write_replicas=factor // 2 + 1), directory, script)


async def write_and_flush(disk: VolumeDevice, content: bytes) -> None:
    await disk.write(0, content)
    await disk.flush()


async def complete_a_lap(disk: VolumeDevice) -> None:
    for _ in range(LAYOUT.slots):
        await write_and_flush(disk, bytes(KIB))
    await disk.writer.checkpoint()
    await asyncio.sleep(QUIET_S)


@pytest.mark.deep
@pytest.mark.parametrize(("nodes", "size_bytes"), [(1, 4 * KIB), (3, 64 * KIB), (5, 4 * KIB)])
def test_a_flush_is_one_round_and_one_commit_of_each_replica(nodes: int, size_bytes: int, tmp_path: Path) -> None:
    async def use(cluster: Operated, disks: list[VolumeDevice]) -> None:
        await complete_a_lap(disks[0])
        rounds, commits = rounds_of(cluster), commits_of(cluster)
        for _ in range(FLUSHES):
            await write_and_flush(disks[0], bytes(size_bytes))
            await asyncio.sleep(QUIET_S)  # or a slow replica may commit two records together
        assert rounds_of(cluster) - rounds == {"accept": FLUSHES}
        assert commits_of(cluster) - commits == FLUSHES * min(nodes, 3)

    with_disks(nodes, "a", tmp_path, use)


def test_a_flush_in_the_first_lap_waits_for_one_round(tmp_path: Path) -> None:
    async def use(cluster: Operated, disks: list[VolumeDevice]) -> None:
        for _ in range(LAYOUT.slots + 1):
            await asyncio.sleep(QUIET_S)
            rounds = rounds_of(cluster)
            await disks[0].write(0, bytes(4 * KIB), is_durable=True)
            assert rounds_of(cluster) - rounds == {"accept": 1}

    with_disks(5, "a", tmp_path, use)


def test_connections_share_a_round_and_volumes_share_a_commit(tmp_path: Path) -> None:
    async def use(cluster: Operated, disks: list[VolumeDevice]) -> None:
        for disk in disks[::2]:
            await complete_a_lap(disk)
        rounds, commits = rounds_of(cluster), commits_of(cluster)
        await asyncio.gather(*(write_and_flush(disk, bytes(4 * KIB)) for disk in disks))
        assert (rounds_of(cluster) - rounds, commits_of(cluster) - commits) == ({"accept": 2}, 1)

    with_disks(1, "aabb", tmp_path, use)


def test_nodes_without_a_replica_can_read_the_largest_records(tmp_path: Path) -> None:
    content = bytes(range(256)) * (LAYOUT.inline_bytes // 256)

    async def read(service: VolumeService) -> bytes:
        async with service.gateway.open(await service.gateway.find("a@live", None)) as disk:
            return await disk.read(0, len(content))

    async def use(cluster: Operated, disks: list[VolumeDevice]) -> None:
        await write_and_flush(disks[0], content)
        for node in cluster.nodes:
            assert await cluster.sim_node(node).run(read(service_of(cluster, node))) == content

    with_disks(5, "a", tmp_path, use)
