"""A bucket's rules keep their promises if the node that makes a change has a slow clock, or stalls."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from impl.base.errors import Overloaded
from impl.components.logtier.appender import Appender
from impl.components.logtier.log.interface import AppendRequest
from impl.node.coordinator.coordinator import Coordinator
from impl.protocol.operations import NO_CONDITION, Write
from impl.services.objects.writers import Writers
from impl.services.outbox import ABANDON_MS, Entries, Origin, Outboxes
from impl.services.rules.bucket import Bucket, Documents
from impl.services.rules.notification import NotificationConfiguration, Subscription
from integration.simulation.scripted import simulated
from tracegen.amberio.scenarios.scenario import NO_ORIGIN
from tracegen.amberio.targets.incidents.origin import THREE, THROUGH
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

pytestmark = pytest.mark.gate

DAY_S = 24 * 3600
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
LIFECYCLE = """<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>7</Days></Expiration>
<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration></Rule>
</LifecycleConfiguration>"""
PUTS = NotificationConfiguration((Subscription("id", "hook", event=("s3:ObjectCreated:*",)),))
REPORTING = Bucket("data", 0, "", "", documents=Documents(notification=PUTS))


def test_a_change_through_a_node_whose_clock_is_behind_expires_nothing_early(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.create("data", versioning=VERSIONING, lifecycle=LIFECYCLE)
        await site.client.must(201, "PUT", "data/hidden", b"body", at="n2")
        site.deployment.set_clock("n1", -30 * DAY_S)
        await site.client.must(201, "PUT", "data/new", b"body", at="n1")
        await site.client.must(200, "DELETE", "data/hidden", at="n1")
        site.deployment.set_clock("n1")
        await asyncio.sleep(A_WHILE_S)
        for node in ("n1", "n2", "n3"):
            await site.cluster.sim_node(node).run(site.deployment.inside(node).server.services.lifecycle.run_pass())
        listed = (await site.client.must(200, "GET", "/data?versions")).body
        assert (listed.count(b"<Version>"), listed.count(b"<DeleteMarker>")) == (2, 1)

    simulated(script, tmp_path, THREE)


@pytest.mark.deep
@pytest.mark.parametrize("is_logged", [False, True], ids=["register", "log"])
@pytest.mark.parametrize("is_new", [True, False], ids=["new key", "overwrite"])
def test_a_change_is_not_made_after_another_node_has_abandoned_its_announcement(
    is_new: bool, is_logged: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run, append = Coordinator.run, Appender.append

    async def script(site: IncidentSite) -> None:
        async def abandon(outboxes: Outboxes) -> Entries:
            (entry,) = await outboxes.update("data/key")
            return await outboxes.abandon("data/key", entry)

        async def stalling(coordinator: Coordinator, path: str, change: Any, *others: Any, **named: Any) -> Any:
            if isinstance(change, Write) and change.write_id == "stalled":
                await asyncio.sleep(ABANDON_MS / 1000 + A_WHILE_S)
            return await run(coordinator, path, change, *others, **named)

        async def arriving_late(appender: Appender, proposal: AppendRequest) -> int:
            if b"stalled" in proposal.payload:  # after the node's last check of the time
                await asyncio.sleep(ABANDON_MS / 1000 + A_WHILE_S)
            return await append(appender, proposal)

        def writers(node: str) -> Writers:
            return site.deployment.inside(node).server.services.buckets.writers

        async def seen() -> list[tuple[int, bytes]]:
            replies = [await site.client.ask("GET", target, at="n3") for target in ("/data/key", "/data?versions")]
            return [(reply.status, reply.body if reply.status == 200 else b"") for reply in replies]

        if is_logged:
            await site.operator.reconfigure({"log": {"backend": "redis", "url": "redis://log", "buckets": ["data"]}})
            await asyncio.sleep(A_WHILE_S)
        await site.client.create("data")
        if not is_new:
            await site.client.must(201, "PUT", "data/key", b"first", at="n1")
        before = await seen()
        assert [status for status, _ in before] == [404 if is_new else 200, 200]
        monkeypatch.setattr(Coordinator, "run", stalling)
        monkeypatch.setattr(Appender, "append", arriving_late)
        writer = writers("n1").into(REPORTING, Origin(""))
        put = writer.put("data/key", b"late", condition=NO_CONDITION, write_id="stalled", content_type="")
        writing = asyncio.create_task(site.deployment.at("n1", put))
        await asyncio.sleep(ABANDON_MS / 1000)
        assert await site.deployment.at("n2", abandon(writers("n2").outboxes)) == ()
        with pytest.raises(Overloaded, match="delayed for too long"):
            await writing
        assert await seen() == before
        await site.client.must(201, "PUT", "data/key", b"next", at="n1")

    simulated(script, tmp_path, THREE, THROUGH if is_logged else NO_ORIGIN)
