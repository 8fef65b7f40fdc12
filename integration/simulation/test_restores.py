"""A restore of the whole cluster refuses backups between which the membership changed or a deletion was forgotten."""

import asyncio
from pathlib import Path
from typing import Final

import pytest

from impl.storage.layout import RESTORED_EPOCH
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.errors import HarnessError

TWO: Final = ClusterShape(2, 1, 1, slots=8)
GRACE_S: Final = 8.0
FORGETTING: Final = ClusterShape(slots=2, heal_every_s=1.0, tombstone_grace_s=GRACE_S)
TOO_FAR_APART: Final = "deleted objects could reappear"


def test_backups_from_before_and_after_a_move_are_refused_or_have_all_objects(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.put(*"abcdefgh", size_bytes=1)
        await site.deployment.back_up("n2")
        await site.membership.follow("weight n2 3; finalize")
        await asyncio.sleep(A_WHILE_S)
        await site.deployment.back_up("n1")
        try:
            await site.operator.restore("n1", "n2")
        except HarnessError as refusal:
            expect(f"whether `{refusal}` names the cause", "membership" in str(refusal), True)
            return []
        await asyncio.sleep(A_WHILE_S)
        return [path for path in site.bodies if (await site.client.must((200, 404), "GET", path)).status == 404]

    assert simulated(script, tmp_path, TWO) == []


@pytest.mark.deep
@pytest.mark.parametrize(("first", "second"), [("n1", "n2"), ("n2", "n1")])
def test_the_node_that_starts_later_refuses_until_the_operator_accepts_the_loss(
    tmp_path: Path, first: str, second: str
) -> None:
    async def script(site: IncidentSite) -> None:
        directory = site.deployment.runtime(second).context.first_directory
        await site.deployment.back_up("n2")
        await site.membership.follow("weight n2 3; finalize")
        await site.deployment.back_up("n1")
        await site.operator.restore(first)
        for _ in range(2):
            await site.must_not_start(second, "the membership changed between the backups")
        directory.disk.remove_all(directory.path / RESTORED_EPOCH)
        await site.operator.start(second)
        await site.operator.stop(first)
        await site.operator.start(first)

    simulated(script, tmp_path, TWO)


@pytest.mark.deep
def test_a_change_of_membership_before_the_backups_or_after_the_restore_is_no_obstacle(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put(*"abcdefgh", size_bytes=1)
        await site.membership.follow("weight n2 3; finalize")
        await site.operator.back_up()
        await site.operator.stop(*site.cluster.nodes)
        for node in site.cluster.nodes:
            site.deployment.roll_back_disks(node)
            assert site.deployment.declare_restored(node) == ""
        await site.operator.start("n1", "n2")
        await site.membership.follow("weight n1 2")
        await site.operator.start("n3")
        for path in site.bodies:
            await site.client.must(200, "GET", path, at="n3")

    simulated(script, tmp_path, ClusterShape(slots=8))


async def delete(site: IncidentSite, path: str) -> None:
    await site.client.must(200, "DELETE", path, at="n2")
    site.bodies[path] = None


async def until_forgotten(site: IncidentSite, path: str) -> None:
    def is_forgotten() -> bool:
        return all(path not in site.deployment.rows(node) for node in site.cluster.nodes)

    await until(f"{path} is forgotten", is_forgotten, timeout_s=10 * GRACE_S)


@pytest.mark.deep
@pytest.mark.parametrize(("first", "second"), [("n1", "n2"), ("n2", "n1")])
def test_backups_between_which_a_deletion_was_forgotten_are_refused(tmp_path: Path, first: str, second: str) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a")
        await site.deployment.back_up("n1")
        await delete(site, "a")
        await until_forgotten(site, "a")
        await site.deployment.back_up("n2", "n3")
        await site.operator.restore(first)
        await site.must_not_start(second, TOO_FAR_APART)
        site.deployment.declare_restored(second)
        await site.must_not_start(second, TOO_FAR_APART)

    simulated(script, tmp_path, FORGETTING)


@pytest.mark.gate
def test_a_backup_of_a_node_that_had_missed_an_old_deletion_is_refused_until_its_disk_is_emptied(
    tmp_path: Path,
) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a", "b")
        await asyncio.sleep(A_WHILE_S)
        await site.operator.stop("n1")
        await delete(site, "a")
        await asyncio.sleep(2 * GRACE_S)
        await site.deployment.back_up("n1")
        await site.operator.start("n1")
        await until("n2 has forgotten", lambda: "a" not in site.deployment.rows("n2"))
        await site.deployment.back_up("n2", "n3")
        await site.operator.restore("n2", "n3")
        await site.must_not_start("n1", TOO_FAR_APART)
        await site.deployment.lose_disk("n1")
        await site.operator.start("n1")
        await site.read("a", "b")

    simulated(script, tmp_path, FORGETTING)


def test_backups_that_all_have_a_deletion_are_accepted_although_it_is_forgotten_between_them(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.put("a")
        await delete(site, "a")
        await asyncio.sleep(0.75 * GRACE_S)
        await site.deployment.back_up("n1")
        await site.put("b", at="n1")
        await until_forgotten(site, "a")
        await site.deployment.back_up("n2", "n3")
        await site.operator.restore(*site.cluster.nodes)
        await asyncio.sleep(A_WHILE_S)
        await site.read("a")

    simulated(script, tmp_path, FORGETTING)
