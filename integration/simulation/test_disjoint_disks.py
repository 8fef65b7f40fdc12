"""A node whose databases have copies on several disks never takes writes on two disjoint sets of those disks."""

from pathlib import Path
from typing import Final

import pytest

from impl.storage.layout import DISKS_LOST
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import IncidentSite

SIX: Final = ClusterShape(1, 1, 1, slots=8, disks_per_node=6, code="rs 4+2")
TWO: Final = ClusterShape(1, 1, 1, slots=2, disks_per_node=2, code="rs 1+1")
PATHS: Final = "abcdefgh"
TOO_FEW: Final = "may have newer data"


def plug_in_only(disks: dict[int, SimDisk], *numbers: int) -> None:
    for number, disk in disks.items():
        if number in numbers:
            disk.is_failing = False
        else:
            disk.unplug()


async def until_failed(site: IncidentSite, count: int) -> None:
    statuses = site.deployment.runtime("n1").node.disks
    await until("the loss is noticed", lambda: list(statuses().values()).count("failed") == count)


def test_of_two_mirrored_disks_only_the_one_that_ran_last_starts_alone(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        disks = dict(site.cluster.numbered_disks("n1"))
        await site.put("a", size_bytes=1)
        plug_in_only(disks, 1)
        await until_failed(site, 1)
        await site.put("a", size_bytes=2)
        await site.cluster.kill("n1")
        plug_in_only(disks, 2)
        await site.must_not_start("n1", TOO_FEW)
        plug_in_only(disks, 1)
        await site.operator.launch("n1")
        await site.read("a")

    simulated(script, tmp_path, TWO)


@pytest.mark.parametrize("present", [(1, 3, 5), (2, 5)], ids=["half", "fewer"])
def test_a_node_starts_without_half_of_its_disks_only_once_they_are_declared_lost(
    present: tuple[int, ...], tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> int | None:
        disks = dict(site.cluster.numbered_disks("n1"))
        file = site.deployment.runtime("n1").context.directories.by_number[5].path / DISKS_LOST
        await site.put(*PATHS, size_bytes=1)
        await site.operator.stop("n1")
        plug_in_only(disks, *present)
        await site.must_not_start("n1", TOO_FEW)
        disks[5].write_durably(file, [])
        await site.operator.launch("n1")
        await site.put(*PATHS, size_bytes=2)
        await site.read(*PATHS)
        return disks[5].size_bytes(file)

    assert simulated(script, tmp_path, SIX) is None


def test_a_node_that_loses_most_disks_while_it_serves_acknowledges_no_write_that_they_lack(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> set[int]:
        disks = dict(site.cluster.numbered_disks("n1"))
        await site.put(*PATHS, size_bytes=1)
        plug_in_only(disks, 1, 4)
        await until_failed(site, 4)
        statuses = {(await site.client.ask("PUT", path, b"new")).status for path in PATHS}
        await site.cluster.kill("n1")
        plug_in_only(disks, 2, 3, 5, 6)
        await site.operator.launch("n1")
        await site.read(*PATHS)
        return statuses

    assert simulated(script, tmp_path, SIX) == {503}
