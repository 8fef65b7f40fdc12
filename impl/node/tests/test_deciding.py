"""A quorum wait gives late replicas extra time, but not a replica that has already been silent for that long.

The timeouts here are an hour or zero, so the machine's speed does not matter.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, cast

from impl.cluster.peers import Peers
from impl.node.coordinator.attempts import QuorumWait
from impl.tests.waiting import run_in_idle_time

LONG_S = 3600.0
"""A duration that is longer than any test waits."""


class Others:
    """The other nodes, each silent for the given time."""

    def __init__(self, **silent_s: float) -> None:
        self._silent_s = silent_s

    def silent_s(self, node: str) -> float:
        return self._silent_s.get(node, 0.0)


def deciding_among(peers: Others) -> QuorumWait:
    return QuorumWait(cast(Peers, peers), ("n1", "n2", "n3"), quorum=2, last_s=LONG_S)


def run(scenario: Coroutine[Any, Any, None]) -> None:
    async def main() -> None:
        async with asyncio.timeout(10):
            await scenario

    run_in_idle_time(main())


def test_where_two_disagree_a_third_that_was_silent_before_is_not_waited_for() -> None:
    async def scenario() -> None:
        deciding = deciding_among(Others(n3=LONG_S))
        deciding.count("n1", has_responded=True, agreed=None)
        deciding.count("n2", has_responded=True, agreed=None)
        assert not await deciding.decided(LONG_S)

    run(scenario())


def test_a_responsive_third_replica_is_awaited_when_two_disagree() -> None:
    async def scenario() -> None:
        deciding = deciding_among(Others(n1=LONG_S, n2=LONG_S))
        deciding.count("n1", has_responded=True, agreed=None)
        deciding.count("n2", has_responded=True, agreed=None)
        waiting = asyncio.ensure_future(deciding.decided(LONG_S))
        await asyncio.sleep(0.01)
        assert not waiting.done()
        deciding.count("n3", has_responded=True, agreed=True)
        assert await waiting

    run(scenario())


def test_silent_replicas_are_awaited_until_a_quorum_has_responded() -> None:
    async def scenario() -> None:
        deciding = deciding_among(Others(n2=LONG_S, n3=LONG_S))
        deciding.count("n1", has_responded=True, agreed=None)
        deciding.count("n2", has_responded=False, agreed=None)  # it is down, and has not disagreed
        waiting = asyncio.ensure_future(deciding.decided(LONG_S))
        await asyncio.sleep(0.01)
        assert not waiting.done()
        deciding.count("n3", has_responded=True, agreed=True)
        assert await waiting

    run(scenario())


def test_the_response_of_the_local_replica_counts_towards_the_quorum() -> None:
    async def scenario() -> None:
        peers = cast(Peers, Others(n3=LONG_S))
        deciding = QuorumWait(peers, ("n2", "n3"), quorum=2, last_s=LONG_S, responded=1)
        deciding.count("n2", has_responded=True, agreed=None)
        assert not await deciding.decided(LONG_S)

    run(scenario())
