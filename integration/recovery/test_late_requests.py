"""Nothing reports that an origin has a change while a late request could still undo that change."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.client.sender import ROOT_KEY
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.cluster.sim import origin
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE, THREE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.cluster import RouteFaults

pytestmark = pytest.mark.gate
LATE_S, LIFETIME_S = 23.0, 24.0
ORIGIN = OriginShape("s3", "write_back", request_lifetime_s=LIFETIME_S)
PATH = "edge/deleted"
Mishap = Callable[[IncidentSite, str], Awaitable[None]]


@pytest.fixture(autouse=True)
def _requests_are_as_late_as_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(origin, "FASTEST_LATE", 1.0)


async def crash(site: IncidentSite, node: str) -> None:
    await site.cluster.kill(node)
    await site.operator.launch(node)


async def restart(site: IncidentSite, node: str) -> None:
    await site.operator.stop(node)
    await site.operator.launch(node)


async def crash_and_restart(site: IncidentSite, node: str) -> None:
    await crash(site, node)
    await restart(site, node)


async def stay_down(site: IncidentSite, node: str) -> None:
    await site.cluster.kill(node)


async def stop_waiting(site: IncidentSite, node: str) -> None:
    await asyncio.sleep(LIFETIME_S / 2 + 1)


async def attach(site: IncidentSite) -> None:
    await site.operator.attach("edge", "s3://cloud/edge/", mode="write_back")
    await site.operator.await_transfer("edge")


async def delete_behind_a_late_put(site: IncidentSite, mishap: Mishap) -> None:
    await attach(site)
    await site.put("edge/kept", size_bytes=1)
    await site.until_shipped()
    node = site.deployment.runtime("n1").node.locate(PATH)[1].nodes[0]
    site.origin.route(node).faults = RouteFaults(late=1.0, late_s=LATE_S)
    await site.put(PATH, size_bytes=1)
    await until("the shipment is on its way", lambda: site.origin.late)
    site.origin.route(node).faults = RouteFaults()
    await mishap(site, node)
    await site.delete(PATH)
    await asyncio.sleep(5)
    expect("whether the request is still on its way", bool(site.origin.late), True)


async def flush(site: IncidentSite) -> int:
    target, bearer = "/_admin/v1/buckets/edge/origin/flush", f"Bearer the-bearer-token-of-{ROOT_KEY.id}"
    return (await site.client.ask("POST", target, b"{}", authorization=bearer)).status


async def held_in_the_end(site: IncidentSite) -> list[str]:
    await until("the late request has arrived", lambda: not site.origin.late)
    return [key for key in site.origin.objects() if key.startswith("edge/") and ".amberio/" not in key]


async def unknown_losses(site: IncidentSite) -> int:
    return sum("late request" in each["text"] for each in (await site.operator.call("admin:GetExposure"))["losses"])


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mishap", "shape"),
    [(crash, ONE), (restart, ONE), (crash_and_restart, ONE), (stop_waiting, ONE), (stay_down, THREE)],
)
def test_a_deleted_object_does_not_appear_at_the_origin_after_a_flush(
    mishap: Mishap, shape: ClusterShape, tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> tuple[int, int, list[str], int]:
        await delete_behind_a_late_put(site, mishap)
        first, losses = await flush(site), await unknown_losses(site)
        expect("the failures", await site.operator.flush("edge"), {})
        return first, losses, await held_in_the_end(site), await unknown_losses(site)

    assert simulated(script, tmp_path, shape, ORIGIN) == (503, 1, ["edge/kept"], 0)


def test_a_deleted_object_does_not_appear_at_a_detached_origin(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await delete_behind_a_late_put(site, crash)
        await site.operator.detach("edge")
        return await held_in_the_end(site)

    assert simulated(script, tmp_path, ONE, ORIGIN) == ["edge/kept"]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mishap", "sizes_bytes", "status"),
    [(restart, (1, 2, None), 200), (crash, (1, 2), 200), (crash, (1, 2, 1), 503), (crash, (1, 1), 503)],
)
def test_a_flush_waits_only_after_a_crash_and_for_a_change_that_can_be_undone(
    mishap: Mishap, sizes_bytes: tuple[int | None, ...], status: int, tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> int:
        await attach(site)
        for size_bytes in sizes_bytes:
            await (site.client.must((200, 201), "PUT", PATH, bytes(size_bytes)) if size_bytes else site.delete(PATH))
            await site.until_shipped()
        await mishap(site, "n1")
        await asyncio.sleep(2)
        return await flush(site)

    assert simulated(script, tmp_path, ONE, ORIGIN) == status
