"""A limited link shares its rate fairly, and wastes none of it."""

import asyncio
from collections.abc import Coroutine
from typing import Any

import pytest

from tracegen.backends.sim.loop import SimLoop
from tracegen.core.bandwidth import Channel, SharedLink


def simulated(main: Coroutine[Any, Any, list[float]]) -> list[float]:
    loop = SimLoop()
    try:
        return loop.run_until_complete(main)
    finally:
        loop.let_go()


async def end_of(channel: Channel, *pieces: int, after_s: float = 0.0) -> float:
    clock = asyncio.get_running_loop().time
    began_s = clock()
    await asyncio.sleep(after_s)
    for size_bytes in pieces:
        await channel.carry(size_bytes)
    return clock() - began_s


def test_transfers_share_the_rate_equally_whatever_the_size_of_their_pieces() -> None:
    async def main() -> list[float]:
        up = Channel(100)
        return list(await asyncio.gather(end_of(up, 1000), end_of(up, *[10] * 20), end_of(up, 50, after_s=6)))

    assert simulated(main()) == pytest.approx([12.5, 4, 7])


def test_a_flow_with_many_queued_pieces_gets_only_one_share() -> None:
    async def main() -> list[float]:
        up = Channel(100)
        for _ in range(10):
            up.send("greedy", 100, lambda: None)
        return [await end_of(up, 100)]

    assert simulated(main()) == pytest.approx([2])


def test_a_cancelled_transfer_leaves_its_share_to_the_others() -> None:
    async def main() -> list[float]:
        up = Channel(100)
        asyncio.get_running_loop().call_later(2, asyncio.ensure_future(up.carry(10_000)).cancel)
        return [await end_of(up, 300), up.sent_bytes]

    assert simulated(main()) == pytest.approx([4, 300])


def test_each_direction_has_its_own_rate_until_the_limits_are_lifted() -> None:
    async def main() -> list[float]:
        link = SharedLink(1, 100)
        asyncio.get_running_loop().call_later(5, link.lift)
        return list(await asyncio.gather(end_of(link.up, 100, 100), end_of(link.down, 100)))

    assert simulated(main()) == pytest.approx([5, 1])
