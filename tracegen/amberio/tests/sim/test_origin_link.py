"""The nodes' real S3 client reaches the simulated origin over one limited link."""

import asyncio
import random
from collections.abc import Awaitable

import pytest

from impl.origin.bucket.retries import OriginLimits
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.origin import SimBucket
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.bandwidth import SharedLink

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
