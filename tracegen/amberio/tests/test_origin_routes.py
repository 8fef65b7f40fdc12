"""The nodes' real S3 client reaches the simulated origin over routes with a limited link and with S3's faults."""

import asyncio
import random
from collections.abc import Awaitable

import pytest

from impl.origin.remote.bucket.interface import ALWAYS, ObjectLabel
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.client.transport import HttpRequest
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.origin import SimBucket
from tracegen.amberio.cluster.sim.transport import DEFAULT_ENDPOINT, SimTransport, open_bucket
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.bandwidth import SharedLink
from tracegen.faults.registry import NEMESES
from tracegen.faults.s3 import ALL_FAULTS, AS_NEMESES, ON_ROUTES

NODES = ("n1", "n2")


def test_nodes_share_the_link_and_see_progress_in_transfers_that_outlast_their_timeout() -> None:
    loop, body = SimLoop(), bytes(1_000_000)
    origin = SimBucket(loop, random.Random(1), NODES)
    origin.share(SharedLink(50_000, 100_000, round_trip_s=0.6))
    limits = OriginLimits(attempts_max=1, attempt_s=5.0)
    buckets = {node: open_bucket(origin, node, SimClock(loop), random.Random(1), limits) for node in NODES}

    async def took_s(*requests: Awaitable[object]) -> float:
        began_s = loop.time()
        await asyncio.gather(*requests)
        return loop.time() - began_s

    async def main() -> list[float]:
        return [
            await took_s(*(bucket.put(node, body) for node, bucket in buckets.items())),
            await took_s(*(bucket.get(node) for node, bucket in buckets.items())),
            await took_s(buckets["n1"].head("n1")),
        ]

    try:
        assert loop.run_until_complete(main()) == pytest.approx([40.7, 20.7, 0.7], abs=0.1)
    finally:
        loop.let_go()


def test_a_node_can_meet_every_fault_of_the_table() -> None:
    assert {name for names in ON_ROUTES.values() for name in names} | AS_NEMESES.keys() == ALL_FAULTS.keys()
    assert ON_ROUTES.keys() <= {getattr(nemesis, "setting", "") for nemesis in NEMESES.values()}
    assert set(AS_NEMESES.values()) <= NEMESES.keys()


COPY = HttpRequest("PUT", "/c", {"x-amz-copy-source": "bucket/a", "if-none-match": "*"}, b"")
BATCH = b"<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>"


@pytest.mark.parametrize(
    ("setting", "sent", "status", "text", "outcomes"),
    [
        ("conflict", COPY, 409, "ConditionalRequestConflict", {"ab"}),
        ("error_in_200", COPY, 200, "<Error><Code>InternalError", {"ab", "abc"}),
        ("abort", HttpRequest("PUT", "/c?partNumber=1&uploadId=ID", {}, b"part"), 404, "NoSuchUpload", {"ab"}),
        ("short_page", HttpRequest("GET", "/?list-type=2", {}, b""), 200, "<IsTruncated>true", {"ab"}),
        ("partial_delete", HttpRequest("POST", "/?delete", {}, BATCH), 200, "<Error><Key>a<", {"a"}),
    ],
)
def test_a_fault_gives_its_response_and_leaves_the_keys_that_it_should(
    setting: str, sent: HttpRequest, status: int, text: str, outcomes: set[str]
) -> None:
    loop, label = SimLoop(), ObjectLabel("text/plain", {})

    async def keys_after(seed: int) -> str:
        origin = SimBucket(loop, random.Random(seed), NODES)
        for key in "ab":
            origin.fake_bucket.put_object(key, b"body", label, ALWAYS)
        url = f"{DEFAULT_ENDPOINT}/bucket{sent.url}".replace("ID", origin.fake_bucket.create_upload("c", label))
        setattr(origin.route("n1").faults, setting, 1.0)
        transport = SimTransport(origin, "n1", random.Random(seed))
        response, body = await transport.send(HttpRequest(sent.method, url, sent.headers, sent.body)), b""
        while piece := await response.read():
            body += piece
        assert response.status == status and text in body.decode()
        return "".join(sorted(origin.objects()))

    try:
        assert {loop.run_until_complete(keys_after(seed)) for seed in range(8)} == outcomes
    finally:
        loop.let_go()
