"""The right behaviour for the server's known defects. Each test's `reason` is a heading in docs/known-issues.md."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from impl.base.errors import InternalError
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.errors import HarnessError

pytestmark = pytest.mark.gate
TWO_DISKS = ClusterShape(1, 1, 1, slots=8, disks_per_node=2)


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A disk that fails during a recovery can block a key at one node"
)
def test_a_node_whose_disk_fails_during_the_recovery_of_a_key_takes_the_next_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(site: IncidentSite) -> int:
        context, path = site.deployment.runtime("n1").context, "lost"
        disk = context.store.disks.of_path(path)
        await site.put(path, size_bytes=1, at="n1")
        site.deployment.corrupt_rows("n1", path)
        monkeypatch.setattr(disk.engine, "commit", Mock(side_effect=InternalError("the sync failed")))
        await site.client.ask("PUT", path, b"first", at="n1")
        expect("the paths that the failed disk may have", disk.in_doubt, {path})
        return (await site.client.ask("PUT", path, b"second", at="n1")).status

    assert simulated(script, tmp_path, ClusterShape(disks_per_node=2)) == 201


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A hanging disk delays its node")
def test_a_disk_whose_sync_hangs_for_minutes_is_taken_out_of_service(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        disk = site.cluster.disk("n1")
        disk.delay_s, disk.delays_only_syncs = 3600, True
        await asyncio.gather(*(site.client.ask("PUT", path, b"x") for path in "abcdefgh"))
        expect("whether a sync hangs", disk.slowed > 0, True)
        await asyncio.sleep(180)
        return sorted(site.deployment.runtime("n1").node.disks().values())

    assert simulated(script, tmp_path, TWO_DISKS) == ["failed", "healthy"]


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A disk cannot be added while another has lost its reserve"
)
def test_a_disk_can_be_added_beside_a_full_disk_without_a_reserve(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        context, disks = site.deployment.runtime("n1").context, site.cluster.numbered_disks("n1")
        full, spare = (each.path for each in context.settings.node("n1").disks)
        await site.operator.drain_disk("n1", 2)
        await site.operator.await_rebalancing("n1")
        disks[2].empty()
        context.environment.space_at(full).shrink(0)
        disks[1].leave_free_space(0)
        try:
            await Operator(site.deployment, retry_for_s=0).add_disk("n1", str(spare), weight=3)
        except HarnessError as refusal:
            expect(f"whether `{refusal}` names the cause", "disk table cannot be written" in str(refusal), True)
        return len((await site.operator.call("admin:GetNode", node="n1"))["disks"])

    assert simulated(script, tmp_path, TWO_DISKS) == 2
