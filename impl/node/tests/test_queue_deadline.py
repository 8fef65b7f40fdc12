"""A request whose deadline passes while it waits in a path's queue sends nothing to any replica."""

import asyncio
from pathlib import Path

import pytest

from impl.base.environment import RealClock
from impl.base.errors import NoQuorum
from impl.node.coordinator.coordinator import Coordinator
from impl.node.tests.coordinating import Others, run
from impl.protocol.operations import READ
from impl.tests.waiting import until


class Ahead(RealClock):
    """A clock that the test moves forward."""

    ahead_s = 0.0

    def monotonic_s(self) -> float:
        return super().monotonic_s() + self.ahead_s


def test_a_request_that_times_out_in_the_queue_of_its_path_sends_nothing(tmp_path: Path) -> None:
    clock = Ahead()

    async def scenario(coordinator: Coordinator, others: Others) -> None:
        first = asyncio.ensure_future(coordinator.run("q", READ))
        await until(lambda: len(others.requests) == 2)
        second = asyncio.ensure_future(coordinator.run("q", READ))
        await asyncio.sleep(0)
        clock.ahead_s = 3600
        first.cancel()
        with pytest.raises(NoQuorum):
            await asyncio.wait_for(second, 10)
        assert len(others.requests) == 2

    run(tmp_path, scenario, clock)
