"""A restore of the whole cluster notices if the membership has changed between the backups of its nodes."""

import asyncio
from pathlib import Path
from typing import Final

import pytest

from impl.storage.layout import RESTORED_EPOCH
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.errors import HarnessError

TWO: Final = ClusterShape(2, 1, 1, slots=8)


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
