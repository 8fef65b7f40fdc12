"""The right behaviour for the known defects of volumes. Each test's `reason` is a heading in docs/known-issues.md."""

import asyncio
import struct
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from impl.base.model import VOLUME_OBJECTS_START
from impl.components.volumes.block.iscsi.login import Login
from impl.components.volumes.block.iscsi.target import IscsiServer
from impl.components.volumes.block.tests.test_wire import Client, client_of, log_in
from impl.components.volumes.component import RunningVolumes
from impl.components.volumes.settings import ChapAccount, VolumeSettings
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A removed iSCSI host keeps its reservation while it is idle"
)
def test_a_host_can_reserve_a_volume_whose_idle_holder_was_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Login, "_response", lambda *_: b"")  # Every CHAP challenge has the empty response.
    settings = VolumeSettings(chap=tuple(ChapAccount(user, f"secret-of-{user}") for user in ("alice", "bob")))

    async def reserve(client: Client, user: str) -> int:
        """Make `user` the volume's only host, log in, send RESERVE(6), and return its SCSI status."""
        await client.rig.operations.configure("v", hosts=(f"chap:{user}",))
        for keys in ("AuthMethod=CHAP", "CHAP_A=5", f"CHAP_N={user} CHAP_R=0x"):
            expect(f"the status after {keys}", (await log_in(client, 0x83, keys, f"iqn.{user}"))[0], 0)
        client.send(struct.pack(">BB30xB15x", 1, 0x80, 0x16))
        return (await client.take(">3xB44x"))[0]

    async def second_status() -> int:
        async with client_of(lambda rig: IscsiServer(rig.gateway, settings, {}).serve) as first:
            expect("the status of the first reservation", await reserve(first, "alice"), 0)
            reader, writer = await asyncio.open_connection("127.0.0.1", first.port)
            with closing(writer):
                return await reserve(replace(first, reader=reader, send=writer.write), "bob")

    assert asyncio.run(second_status()) == 0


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
