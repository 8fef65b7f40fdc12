"""A change that replicas refused because their disks are full is retried only if enough others may still accept it."""

import asyncio
from pathlib import Path

import pytest

from impl.base.errors import DiskFull
from impl.node.coordinator.coordinator import Coordinator
from impl.node.tests.coordinating import Others, run
from impl.protocol.messages import Failure
from impl.protocol.operations import READ
from impl.tests.waiting import until


def test_where_too_few_disks_have_space_for_a_quorum_the_response_comes_at_once(tmp_path: Path) -> None:
    async def scenario(coordinator: Coordinator, others: Others) -> None:
        running = asyncio.ensure_future(coordinator.run("q", READ))
        await until(lambda: len(others.requests) == 2)
        for node in ("n2", "n3"):
            others.respond(node, Failure("disk_full"))
        with pytest.raises(DiskFull, match="the disks of 2 replicas of 'q' are full"):
            await asyncio.wait_for(running, 10)
        assert len(others.requests) == 2, "nobody is asked again"

    run(tmp_path, scenario)


def test_an_operation_is_retried_if_only_one_replica_has_a_full_disk(tmp_path: Path) -> None:
    async def scenario(coordinator: Coordinator, others: Others) -> None:
        running = asyncio.ensure_future(coordinator.run("q", READ))
        await until(lambda: len(others.requests) == 2)
        others.respond("n2", Failure("disk_full"))
        others.respond("n3", Failure("overloaded"))
        await until(lambda: len(others.requests) == 3)
        running.cancel()

    run(tmp_path, scenario)
