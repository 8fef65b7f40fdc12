"""Cold reads over a limited link flow as they would without the cache. All times are simulated."""

import asyncio
import hashlib
import random
from collections.abc import Awaitable, Callable
from itertools import pairwise
from pathlib import Path
from typing import Final

import pytest

from impl.origin.remote.bucket.interface import ALWAYS, DIGEST_NAME, ObjectLabel
from tracegen.amberio.cluster.client import admin
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.sim.http import SimRequest, Transfer
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.bandwidth import BYTES_PER_MBIT, SharedLink
from tracegen.core.cluster import Response
from tracegen.core.run_paths import RunPaths

KIB: Final = 1024
MIB: Final = 1024 * KIB
PAGE: Final = 64 * KIB
MODES: Final = ["shared", "write_back"]
HASTY: Final = OriginShape("s3", scope="bucket")
USUAL: Final = OriginShape("s3", scope="bucket", request_lifetime_s=900)


class TimedRequest(SimRequest):
    """A GET that records when it was sent, and when each piece of its response came."""

    def __init__(self, key: str, span: range | None) -> None:
        headers = [("range", f"bytes={span.start}-{span.stop - 1}")] if span else []
        super().__init__("GET", f"/data/{key}", headers, None, Transfer())
        self.times_s = [self._loop.time()]
        self.received_bytes = 0

    def write(self, chunk: bytes) -> "asyncio.Future[None]":
        self.times_s.append(self._loop.time())
        self.received_bytes += len(chunk)
        return super().write(chunk)

    def finish(self) -> None:
        self.times_s.append(self._loop.time())
        super().finish()

    @property
    def silence_s(self) -> float:
        return max(later - earlier for earlier, later in pairwise(self.times_s))

    @property
    def took_s(self) -> float:
        return self.times_s[-1] - self.times_s[0]


class Edge:
    """A cluster whose bucket `data` has the simulated origin."""

    def __init__(self, site: IncidentSite) -> None:
        self.site = site
        self.bodies: dict[str, bytes] = {}
        self.link = SharedLink(1e9, 1e9)

    def store(self, key: str, size_bytes: int, *, has_digest: bool = False) -> None:
        self.bodies[key] = body = random.Random(key).randbytes(size_bytes)
        label = ObjectLabel("text/plain", {DIGEST_NAME: hashlib.sha256(body).hexdigest()} if has_digest else {})
        self.site.origin.fake_bucket.put_object(f"cloud/{key}", body, label, ALWAYS)

    async def attach(self, mode: str, mbit: float, round_trip_s: float = 0.0) -> None:
        await self.site.operator.attach("data", "s3://simulated/cloud/", mode=mode, endpoint_url="https://simulated")
        await asyncio.sleep(5)
        self.link = SharedLink(mbit * BYTES_PER_MBIT, mbit * BYTES_PER_MBIT, round_trip_s)
        self.site.origin.share(self.link)

    def send(self, key: str, span: range | None = None, number: int = 0) -> TimedRequest:
        cluster = self.site.cluster
        cluster.sim_node(cluster.nodes[number % len(cluster.nodes)]).accept(request := TimedRequest(key, span))
        return request

    async def read(self, key: str, span: range | None = None, number: int = 0) -> TimedRequest:
        response = await (request := self.send(key, span, number)).result
        assert isinstance(response, Response) and response.status in (200, 206), response
        is_right = response.body == (self.bodies[key][span.start : span.stop] if span else self.bodies[key])
        assert is_right
        return request

    async def warm(self, prefix: str) -> None:
        sender, cursor = Sender(self.site.cluster, "n1", ROOT_KEY, timeout_s=70.0), "[]"
        while cursor:
            reply = await admin.call(sender, "WarmCache", {"bucket": "data", "prefix": prefix, "cursor": cursor})
            assert not (reply.error or reply.document["skipped"] or reply.document["missing"]), reply
            cursor = reply.document.get("next_cursor", "")


def simulate(
    script: Callable[[Edge], Awaitable[None]], root: Path, nodes: int = 3, origin: OriginShape = HASTY
) -> None:
    async def main() -> None:
        await deployment.cluster.start()
        await script(Edge(IncidentSite(deployment, "cold reads", 1)))

    (run_paths := RunPaths(root)).make()
    with simulation(1, 3000.0) as sim:
        shape = ClusterShape(nodes, nodes, nodes // 2 + 1)
        deployment = SimDeployment(sim, run_paths, shape, origin)
        problems = sim.errors_of(main())
    assert not problems, "\n".join(problems)


@pytest.mark.deep
@pytest.mark.parametrize("mode", MODES)
def test_readers_that_share_a_slow_link_are_never_left_in_silence_and_fetch_each_byte_once(
    mode: str, tmp_path: Path
) -> None:
    async def script(edge: Edge) -> None:
        for key in "abcd":
            edge.store(key, 5 * MIB)
        await edge.attach(mode, 2, round_trip_s=0.1)
        requests = await asyncio.gather(*(edge.read(key, number=at) for at, key in enumerate("abcd")))
        assert max(each.silence_s for each in requests) < 5
        assert max(each.took_s for each in requests) < 20 * MIB / (2 * BYTES_PER_MBIT) / 0.9
        assert edge.link.down.sent_bytes < 21 * MIB

    simulate(script, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize("mode", MODES)
def test_a_range_does_not_wait_for_the_rest_of_a_block_that_another_reader_fetches(mode: str, tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 4 * MIB)
        await edge.attach(mode, 2)
        whole = asyncio.ensure_future(edge.read("a"))
        await asyncio.sleep(3)
        assert (await edge.read("a", range(4 * MIB - PAGE, 4 * MIB), number=1)).took_s < 3
        await whole
        assert edge.link.down.sent_bytes < 4.2 * MIB

    simulate(script, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize("mode", MODES)
def test_a_fetch_stops_when_its_reader_leaves_and_a_retry_continues_it(mode: str, tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 5 * MIB)
        await edge.attach(mode, 2)
        request = edge.send("a")
        await asyncio.sleep(4)
        request.abort()
        await asyncio.sleep(60)
        assert edge.link.down.sent_bytes < 2.5 * MIB
        await edge.read("a", number=1)
        assert edge.link.down.sent_bytes < 5.3 * MIB

    simulate(script, tmp_path)


@pytest.mark.gate
def test_adjacent_ranges_on_a_slow_link_fetch_nothing_beyond_them(tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 4 * MIB)
        await edge.attach("shared", 2)
        for start in range(0, 2 * MIB, MIB // 2):
            await edge.read("a", range(start, start + MIB // 2))
        await asyncio.sleep(30)
        assert edge.link.down.sent_bytes < 2.1 * MIB

    simulate(script, tmp_path, nodes=1)


@pytest.mark.deep
@pytest.mark.parametrize("mode", MODES)
def test_warming_fills_a_slow_link_in_steps_that_are_shorter_than_its_transfers(mode: str, tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 10 * MIB)
        await edge.attach(mode, 1)
        began_s = asyncio.get_running_loop().time()
        await edge.warm("")
        assert asyncio.get_running_loop().time() - began_s < 10 * MIB / BYTES_PER_MBIT / 0.9

    simulate(script, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [MIB, 5 * MIB])
def test_a_corrupt_body_that_streams_is_cut_off_and_not_cached(size_bytes: int, tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", size_bytes, has_digest=True)
        edge.site.origin.flip_bit("cloud/a")
        await edge.attach("write_back", 2)
        request = edge.send("a")
        assert await request.result == "cut" and 0 < request.received_bytes < size_bytes
        edge.store("a", size_bytes, has_digest=True)
        await edge.read("a", number=1)

    simulate(script, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize("mode", MODES)
def test_a_body_that_is_replaced_while_it_streams_is_cut_off(mode: str, tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 5 * MIB)
        await edge.attach(mode, 2)
        request = edge.send("a")
        await asyncio.sleep(5)
        edge.site.origin.fake_bucket.put_object("cloud/a", bytes(5 * MIB), ObjectLabel("text/plain", {}), ALWAYS)
        assert await request.result == "cut" and 0 < request.received_bytes < 5 * MIB

    simulate(script, tmp_path)


@pytest.mark.deep
def test_a_lookup_that_another_node_makes_is_not_repeated_because_the_link_is_crowded(tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        for key in "abcdef":
            edge.store(key, PAGE)
        await edge.attach("write_back", 0.15)
        requests = await asyncio.gather(*(edge.read(key) for key in "abcdef"))
        assert max(each.took_s for each in requests) < 6 * PAGE / (0.15 * BYTES_PER_MBIT) / 0.9

    simulate(script, tmp_path, origin=USUAL)


@pytest.mark.gate
def test_a_silent_origin_costs_one_timeout_whichever_node_makes_the_lookup(tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        for key in "abcdef":
            edge.store(key, KIB)
        await edge.attach("write_back", 2)
        edge.site.origin.faults.outage = "silent"
        requests = [edge.send(key) for key in "abcdef"]
        responses = await asyncio.gather(*(each.result for each in requests))
        assert all(isinstance(each, Response) and each.status == 503 for each in responses)
        times_s = [each.took_s for each in requests]
        assert max(times_s) < min(times_s) + 5

    simulate(script, tmp_path, origin=USUAL)


@pytest.mark.deep
def test_one_reader_soon_fills_a_fast_link_with_a_long_round_trip(tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 40 * MIB)
        await edge.attach("shared", 200, round_trip_s=0.6)
        assert (await edge.read("a")).took_s < 40 * MIB / (200 * BYTES_PER_MBIT) + 4 * 0.6

    simulate(script, tmp_path, nodes=1)


ACCESS_PATTERNS: Final = {
    "a column of a table": [range(at, at + 125_000) for at in range(4, 2_000_000, 250_000)],
    "scattered records": [range(at, at + 16 * KIB) for at in range(3_000_001, 0, -200_003)],
    "a member of a zip": [range(2_999_000, 3_020_000), *map(range, (700, 730, 760), (730, 760, 300_000))],
}


@pytest.mark.deep
@pytest.mark.parametrize("pattern", ACCESS_PATTERNS)
@pytest.mark.parametrize("mode", MODES)
def test_random_ranges_on_a_slow_link_fetch_little_more_than_themselves_and_only_once(
    mode: str, pattern: str, tmp_path: Path
) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", 3_020_000)
        await edge.attach(mode, 2)
        await edge.site.client.must(200, "HEAD", "/data/a")
        for number in range(2):
            for span in ACCESS_PATTERNS[pattern]:
                await edge.read("a", span, number)
        await asyncio.sleep(10)
        assert edge.link.down.sent_bytes < 1.2 * sum(map(len, ACCESS_PATTERNS[pattern]))

    simulate(script, tmp_path)


@pytest.mark.deep
def test_a_miss_on_a_slow_link_fetches_little_more_than_its_range(tmp_path: Path) -> None:
    spans = {f"{at}-{at + size - 1}": size for at in (0, 70_001, 500_000) for size in (20_000, 100_000)}
    spans |= {"-20000": 20_000, "-100000": 100_000}

    async def script(edge: Edge) -> None:
        for key in spans:
            edge.store(key, 1_000_000)
        await edge.attach("shared", 2)
        for key, size_bytes in spans.items():
            before_bytes = edge.link.down.sent_bytes
            for _ in range(2):
                await edge.site.client.must(206, "GET", f"/data/{key}", range=f"bytes={key}")
            assert edge.link.down.sent_bytes - before_bytes < size_bytes + 6 * KIB, key

    simulate(script, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize(("mbit", "step_bytes"), [(2, 4 * KIB), (1000, 8 * KIB)], ids=["sequential", "fast"])
def test_a_sequential_reader_or_a_fast_link_gets_whole_pages(mbit: int, step_bytes: int, tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", MIB)
        edge.store("shows the speed", 4 * MIB)
        await edge.attach("shared", mbit)
        await edge.read("shows the speed")
        edge.site.origin.requests.clear()
        for at in range(0, 4 * PAGE, step_bytes):
            await edge.read("a", range(at, at + 4 * KIB))
        assert edge.site.origin.requests.total() <= 8

    simulate(script, tmp_path, nodes=1)


@pytest.mark.deep
def test_a_small_range_is_served_in_an_outage_from_the_whole_pages_of_another_node(tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        for key in "abcdef":
            edge.store(key, 3 * PAGE - 1)
        await edge.attach("shared", 2)
        await edge.site.operator.stop("n3")
        for key in edge.bodies:
            await edge.read(key)
        await edge.site.operator.start("n3")
        edge.site.origin.faults.outage = "refuses"
        for key in edge.bodies:
            await edge.read(key, range(2 * PAGE - 5000, 2 * PAGE + 5000))

    simulate(script, tmp_path)


@pytest.mark.deep
def test_overlapping_ranges_in_pages_of_both_sizes_return_the_right_bytes(tmp_path: Path) -> None:
    async def script(edge: Edge) -> None:
        edge.store("a", size_bytes := 4 * MIB + 300_001)
        await edge.attach("shared", 20, round_trip_s=0.03)
        rng = random.Random(1)
        for _ in range(10):
            starts = [rng.randrange(size_bytes - 600_000, size_bytes) for _ in range(8)]
            spans = [range(at, min(at + rng.choice((1, 3000, 20_000, 90_000)), size_bytes)) for at in starts]
            await asyncio.gather(*(edge.read("a", span, number) for number, span in enumerate(spans)))
        await edge.read("a")

    simulate(script, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [200 * KIB, 600 * KIB])
def test_lookups_on_a_slow_link_abandon_no_response_unless_the_speed_is_unknown(
    size_bytes: int, tmp_path: Path
) -> None:
    async def script(edge: Edge) -> None:
        for key in "abcdef":
            edge.store(key, size_bytes)
        edge.store("shows the speed", MIB)
        await edge.attach("write_back", 2)
        if size_bytes > 256 * KIB:
            await edge.read("shows the speed")
        before_bytes = edge.link.down.sent_bytes
        await asyncio.gather(*(edge.read(key) for key in "abcdef"))
        assert edge.link.down.sent_bytes - before_bytes < 6 * (size_bytes + 4 * KIB)

    simulate(script, tmp_path, nodes=1)
