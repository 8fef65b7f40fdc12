"""A ready pin needs no origin, and a pin that lacks something says so and is repaired. The nodes are simulated."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from impl.config.schema import KIB, MIB
from impl.origin.pins.maintainer import REPLACE_AFTER_S
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import expect, tagging, texts
from tracegen.amberio.cluster.sim.origin import BucketFaults
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import ExistingObject, RouteFaults

pytestmark = pytest.mark.gate

THREE = ClusterShape(3, 3, 2, slots=4)
INTERVAL_S = 10
SETTINGS = {"cache": {"size_bytes": 4 * MIB}, "advanced": {"job_page_rows": 4, "cache_row_bytes_max": 64 * KIB}}


@dataclass
class Edge:
    """The bucket `edge` of a site, and the bodies that it must serve below its pin `p/`."""

    site: IncidentSite
    bodies: dict[str, bytes] = field(default_factory=dict)

    def put_at_origin(self, size_bytes: int, *keys: str) -> None:
        for key in keys:
            self.bodies[key] = self.site.rng.randbytes(size_bytes)
            self.site.origin.hold([ExistingObject(f"edge/{key}", self.bodies[key], "text/plain")])

    async def put(self, key: str, size_bytes: int) -> None:
        self.bodies[key] = self.site.rng.randbytes(size_bytes)
        await self.site.client.must(200, "PUT", f"/edge/{key}", self.bodies[key])

    async def admin(self, operation: str, **parameters: object) -> Any:
        return await self.site.operator.call(f"admin:{operation}", bucket="edge", **parameters)

    async def pin(self, **settings: object) -> None:
        await self.admin("PinCache", **{"prefix": "p/", "interval_s": INTERVAL_S} | settings)

    async def status(self) -> Any:
        return (await self.admin("GetCacheStatus"))["pins"][0]

    async def settled(self, *, is_ready: bool = True) -> Any:
        for _ in range(50):
            if not (status := await self.status())["is_fetching"]:
                break
        expect(f"the readiness in {status}", status["is_ready"], is_ready)
        return status

    async def check_outage(self) -> None:
        """Cut the uplink, and check that each running node lists and reads all objects at the first attempt."""
        self.site.origin.faults.outage = "refuses"
        await asyncio.sleep(5)
        client, keys = self.site.client, sorted(key for key in self.bodies if key.startswith("p/"))
        for node in self.site.deployment.ready():
            expect("the list", texts(await client.ask("GET", "/edge?list-type=2&prefix=p%2F", at=node), "Key"), keys)
            expect("the folder's own key", (await client.ask("HEAD", "/edge/p", at=node)).status, 404)
            for key in keys:
                response = await client.ask("GET", f"/edge/{key}", at=node)
                expect(f"{key} through {node}", (response.status, response.body == self.bodies[key]), (200, True))


Script = Callable[[Edge], Awaitable[None]]


def on(shape: ClusterShape, *modes: str) -> Callable[[Script], Callable[[Path, str], None]]:
    """Make a script a test for each mode, by default a shared and an exclusive one. `p/` has six objects."""

    def decorate(script: Script) -> Callable[[Path, str], None]:
        @pytest.mark.parametrize("mode", modes or ("shared", "write_back"))
        def test(tmp_path: Path, mode: str) -> None:
            async def main(site: IncidentSite) -> None:
                await site.operator.reconfigure(SETTINGS)
                (edge := Edge(site)).put_at_origin(200 * KIB, "p/a", "p/b", "p/c", "p/d/e")
                edge.put_at_origin(0, "p/empty")
                edge.put_at_origin(10, "p/small")
                await asyncio.sleep(2)
                await site.operator.attach(
                    "edge", "s3://cloud/edge/", mode=mode, ttl_s=1, serves_stale=mode == "shared"
                )
                await script(edge)

            simulated(main, tmp_path, shape)

        return test

    return decorate


@pytest.mark.deep
@on(THREE)
async def test_a_ready_pin_survives_pressure_a_power_cut_and_one_node_down(edge: Edge) -> None:
    await edge.pin()
    await edge.put("p/written", 100 * KIB)
    await edge.put("p/a", 1000)
    edge.put_at_origin(MIB, *(others := [f"other/{number}" for number in range(14)]))
    await edge.settled()
    await asyncio.sleep(2)  # until the TTL ends
    for key in others:
        await edge.site.client.must(200, "GET", f"/edge/{key}")
    await edge.admin("EvictCache", prefix="")
    edge.site.origin.faults.outage = "refuses"
    await edge.site.operator.cut_power("n1", "n2", "n3")
    await edge.site.operator.start("n1", "n2", "n3")
    expect("the objects", (await edge.settled())["objects"], 7)
    await edge.site.operator.stop("n2")
    await edge.check_outage()
    expect("the first reason", (await edge.settled(is_ready=False))["reasons"][0], "n2 does not answer")


@on(THREE, "shared")
async def test_a_read_turns_to_the_second_copy_as_soon_as_the_pings_miss_a_node(edge: Edge) -> None:
    await edge.pin()
    await edge.settled()
    edge.site.origin.faults.outage = "refuses"
    await edge.admin("ChangeOrigin", ttl_s=3600)
    await edge.site.deployment.cut_power("n2")
    async with asyncio.timeout(8):
        await asyncio.gather(*(edge.site.client.must(200, "GET", f"/edge/{key}", at="n1") for key in edge.bodies))


@on(THREE)
async def test_copies_are_restored_from_other_nodes_after_the_loss_of_a_disk(edge: Edge) -> None:
    await edge.pin()
    await edge.settled()
    await edge.site.operator.stop("n1")
    await edge.site.deployment.lose_disk("n1")
    fetched_bytes = edge.site.deployment.metric("cache_fetched_bytes_total", "n2", "n3")
    await edge.site.operator.start("n1")
    await edge.settled()
    expect(
        "whether bodies were fetched",
        edge.site.deployment.metric("cache_fetched_bytes_total") > fetched_bytes + 64 * KIB,
        False,
    )
    await edge.site.operator.stop("n3")
    await edge.check_outage()


@pytest.mark.deep
@on(THREE, "shared")
async def test_other_nodes_hold_the_copies_of_a_node_only_while_it_is_down(edge: Edge) -> None:
    await edge.pin()
    await edge.settled()
    edge.site.origin.faults.outage = "refuses"
    await edge.site.operator.stop("n1")
    await asyncio.sleep(REPLACE_AFTER_S + 10)
    expect("the reasons", (await edge.status())["reasons"], ["n1 does not answer"])
    await edge.site.operator.start("n1")
    await asyncio.sleep(5)
    await edge.settled()
    expect("the copies", (await edge.admin("GetCacheStatus"))["pinned_bytes"] // (200 * KIB), 2 * 4)


@on(ONE)
async def test_an_unchanged_prefix_costs_one_list_in_each_interval_and_a_new_object_is_fetched(edge: Edge) -> None:
    await edge.pin()
    await edge.settled()
    edge.site.origin.requests.clear()
    await asyncio.sleep(3.7 * INTERVAL_S)
    expect("the requests", dict(edge.site.origin.requests), {"list_objects": 3})
    edge.put_at_origin(1000, "p/new")
    await asyncio.sleep(1.5 * INTERVAL_S)
    await edge.check_outage()


@on(ONE)
async def test_small_objects_cost_one_request_each_and_share_even_a_closed_window(edge: Edge) -> None:
    edge.put_at_origin(4 * KIB, *(f"small/{number}" for number in range(40)))
    await edge.admin("InvalidateCache")
    await edge.site.operator.reconfigure({"advanced": {"job_page_rows": 64}})
    origin = edge.site.origin
    origin.requests.clear()
    origin.in_flight_most = 0
    await edge.pin(prefix="small")
    expect("the objects", (await edge.settled())["objects"], 40)
    expect("the requests for objects", (origin.requests["get_object"], origin.requests["head_object"]), (40, 0))
    expect(f"whether {origin.in_flight_most} requests are many", origin.in_flight_most >= 8, True)


@on(ClusterShape(2, 1, 1, slots=4))
async def test_every_node_releases_replaced_and_deleted_bodies(edge: Edge) -> None:
    await edge.pin()
    for _ in range(3):
        await edge.settled()
        edge.put_at_origin(200 * KIB, "p/a")
        await edge.admin("InvalidateCache", prefix="p/a")
    await edge.site.client.must(204, "DELETE", "/edge/p/b")
    del edge.bodies["p/b"]
    await edge.settled()
    expect("the copies", (await edge.admin("GetCacheStatus"))["pinned_bytes"] // (200 * KIB), 2 * 3)
    await edge.check_outage()


@pytest.mark.deep
@on(THREE, "shared")
async def test_an_old_version_is_served_in_an_outage_until_the_new_one_is_held(edge: Edge) -> None:
    await edge.pin()
    await edge.settled()
    edge.site.origin.share(SharedLink(16 * KIB, 16 * KIB))
    old = dict(edge.bodies)
    edge.put_at_origin(MIB, "p/a")
    await asyncio.sleep(2 * INTERVAL_S)
    expect("whether the pin is ready", (await edge.status())["is_ready"], False)
    await edge.pin()
    edge.site.origin.faults.outage = "refuses"
    await edge.site.operator.restart("n1")
    await Edge(edge.site, old).check_outage()
    edge.site.origin.faults.outage = None
    edge.site.origin.share(None)
    await asyncio.sleep(6 * INTERVAL_S)
    await edge.settled()
    expect("the copies", (await edge.admin("GetCacheStatus"))["pinned_bytes"] // (100 * KIB), 2 * (10 + 3 * 2))
    await edge.check_outage()


@pytest.mark.deep
@on(THREE, "shared")
async def test_an_old_version_is_not_served_in_an_outage_once_a_client_has_listed_the_new_one(edge: Edge) -> None:
    """Serving it would break NeverOlder (AnyCacheMC.tla): the reader would get other bytes than the list has named."""
    await edge.pin(interval_s=3600)
    await edge.settled()
    edge.site.origin.share(SharedLink(16 * KIB, 16 * KIB))
    edge.put_at_origin(MIB, "p/a")
    await asyncio.sleep(2)  # until the TTL ends
    listed = await edge.site.client.must(200, "GET", "/edge?list-type=2&prefix=p%2Fa")
    expect("the listed size", texts(listed, "Size"), [str(MIB)])
    edge.site.origin.faults.outage = "refuses"
    expect("the read", (await edge.site.client.ask("GET", "/edge/p/a")).status, 503)
    expect("what is missing", (await edge.status())["missing_bytes"], MIB)
    edge.site.origin.faults.outage = None
    await asyncio.sleep(120)
    await edge.check_outage()


@on(ONE, "shared")
async def test_a_new_version_that_does_not_fit_beside_the_old_one_displaces_it(edge: Edge) -> None:
    edge.put_at_origin(2 * MIB, "p/a")
    await edge.pin()
    await edge.settled()
    edge.put_at_origin(2 * MIB, "p/a")
    await asyncio.sleep(2 * INTERVAL_S)
    await edge.settled()
    await edge.check_outage()


@on(ONE)
async def test_a_pin_that_outgrows_the_cache_keeps_what_it_has_and_spares_other_pins(edge: Edge) -> None:
    edge.put_at_origin(MIB, "q/kept")
    await edge.pin()
    await edge.pin(prefix="q/")
    await edge.settled()
    edge.put_at_origin(MIB, "p/1", "p/2")
    await asyncio.sleep(2 * INTERVAL_S)
    status = await edge.settled(is_ready=False)
    expect("what is missing", (status["missing_bytes"], status["reasons"]), (MIB, ["'p/2': no space on n1"]))
    await edge.pin(prefix="q/", is_pinned=False)
    await edge.settled()
    await edge.check_outage()


@on(ONE)
async def test_the_fetch_survives_throttling_and_a_restart_within_the_bandwidth_limit(edge: Edge) -> None:
    await edge.admin("ChangeOrigin", download_bytes_per_s=64 * KIB)
    edge.site.origin.faults = BucketFaults(throttle=0.3)
    await edge.pin()
    await asyncio.sleep(5)
    expect("whether 800 KiB have arrived", (await edge.status())["is_ready"], False)
    await edge.site.operator.restart("n1")
    await asyncio.sleep(90)
    await edge.check_outage()


@on(ONE)
async def test_a_refused_object_is_reported_and_tried_again_after_the_next_comparison(edge: Edge) -> None:
    edge.site.origin.refused_keys = {"edge/p/b"}
    await edge.pin()
    (reason,) = (await edge.settled(is_ready=False))["reasons"]
    expect(reason, reason.startswith("'p/b'") and "AccessDenied" in reason, True)
    edge.site.origin.refused_keys.clear()
    await asyncio.sleep(1.5 * INTERVAL_S)
    await edge.check_outage()


@on(ONE)
async def test_a_pin_is_not_ready_if_the_object_with_the_name_of_its_folder_does_not_fit(edge: Edge) -> None:
    edge.put_at_origin(4 * MIB, "p")
    await edge.admin("InvalidateCache")
    await edge.pin()
    expect("the reasons", (await edge.settled(is_ready=False))["reasons"], ["'p': no space on n1"])


@on(ONE, "shared")
async def test_a_pin_whose_list_the_origin_refuses_has_nothing_left_to_try(edge: Edge) -> None:
    await edge.pin()
    await edge.settled()
    edge.site.origin.refused_keys = {""}  # A list names no key.
    await edge.admin("InvalidateCache")
    status = await edge.settled(is_ready=False)
    is_unlisted = status["reasons"][0].startswith("some keys are unknown: the origin answers 403")
    expect(f"the status {status}", (status["is_fetching"], is_unlisted), (False, True))


@on(ONE)
async def test_warming_reports_exactly_the_objects_that_have_not_stayed(edge: Edge) -> None:
    expect("what is missing", (await edge.admin("WarmCache", prefix="p/"))["missing"], {})
    edge.put_at_origin(5 * MIB, "q/large")
    await edge.admin("InvalidateCache", prefix="q/")
    expect("what is missing", [*(await edge.admin("WarmCache", prefix="q/"))["missing"]], ["q/large"])


@on(ONE, "write_back")
async def test_an_evicted_object_stays_pinned_if_its_tags_change_in_an_outage(edge: Edge) -> None:
    """The object takes more than half of the pin's space, so a second copy would not fit."""
    await edge.put("p/written", 1500 * KIB)
    await edge.site.operator.flush("edge")
    await asyncio.sleep(60)
    expect("whether it was evicted", (await edge.admin("EvictCache", prefix="p/w"))["size_bytes"] >= 100 * KIB, True)
    await edge.pin()
    await edge.settled()
    edge.site.origin.faults.outage = "refuses"
    await edge.site.client.must(200, "PUT", "/edge/p/written?tagging", tagging("a", "b").encode())
    expect("the next read", (await edge.site.client.ask("GET", "/edge/p/written")).status, 200)
    await edge.settled()
    await edge.check_outage()


@on(THREE, "shared")
async def test_a_put_waits_for_one_request_and_is_served_if_its_head_never_arrives(edge: Edge) -> None:
    await edge.pin(interval_s=3600)
    await edge.settled()
    for node in edge.site.cluster.nodes:
        edge.site.origin.route(node).faults = RouteFaults(slow_s=1.0, slows_responses=True)
    began_s = edge.site.deployment.now_s()
    for size_bytes in (1, 2, 3):  # Each PUT overlaps the HEAD of the one before.
        await edge.put("p/written", size_bytes)
    expect("the round trips", round(edge.site.deployment.now_s() - began_s), 3)
    await edge.check_outage()
    await edge.settled()
