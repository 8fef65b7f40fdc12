"""A node that counts replies ignores those from before a disk was lost, and starts again (spec: FenceDisk, Gather)."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from impl.base.errors import AmberioError
from impl.base.model import Ballot
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.node.replica.replica import Replica
from impl.node.tests.coordinating import GROUP, Others, Silent, run
from impl.node.tests.rig import context_of, seen_by
from impl.protocol.messages import Accept, Prepare, State
from impl.protocol.operations import READ, Change
from impl.tests.waiting import until


def test_a_promise_from_before_a_disk_was_lost_is_not_counted_with_one_from_after(tmp_path: Path) -> None:
    async def scenario(coordinator: Coordinator, others: Others) -> None:
        others.promise("n2")
        coordinator._fence.advance()
        others.promise("n3")
        await until(lambda: len(others.requests) == 2)
        assert isinstance(others.requests[1], Prepare)
        assert others.requests[1].ballot > cast(Prepare, others.requests[0]).ballot

    run(tmp_path, scenario)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_read_is_not_decided_by_a_report_from_before_a_disk_was_lost(is_lost: bool) -> None:
    """The reported vote may be lost with the disk, so a later ballot may overwrite the other replica's vote."""
    claimed, found = Ballot(0, "n2"), Ballot(1, "n1")

    async def in_full_round(path: str, change: Change) -> Any:
        return SimpleNamespace(result=SimpleNamespace(head=None), ballot=found, event="")

    async def main() -> None:
        others, coordinator = Others(), SimpleNamespace(run=in_full_round)
        reader = Reader(
            context_of(topology=seen_by("n1", GROUP), peers=others),
            cast(Replica, Silent()),
            cast(Coordinator, coordinator),
            Mock(),
        )
        reading = asyncio.ensure_future(reader.known("p"))
        await until(lambda: others.requests)
        others.respond("n2", State(claimed, claimed, None))
        if is_lost:
            reader._fence.advance()
        others.respond("n3", State(claimed, claimed, None))
        assert (await reading).accepted == (found if is_lost else claimed)

    asyncio.run(main())


def test_a_node_that_must_not_coordinate_yet_gives_the_reason(tmp_path: Path) -> None:
    async def scenario(coordinator: Coordinator, others: Others) -> None:
        others.not_ready = "n3 must learn of it first"
        with pytest.raises(AmberioError, match="n3 must learn of it first"):
            await coordinator.run("q", READ)

    run(tmp_path, scenario)


def test_a_deletion_is_reported_once_a_write_quorum_has_accepted_it(tmp_path: Path) -> None:
    """Lists skip paths reported as deleted, so from then on every read must find the deletion (spec: Learn)."""

    async def scenario(coordinator: Coordinator, others: Others) -> None:
        reported = others.deletions
        others.promise("n2")
        others.promise("n3")
        await until(lambda: len(others.requests) == 2)
        request = cast(Accept, others.requests[1])
        for node in ("n2", "n3"):
            await asyncio.sleep(0.01)
            assert reported == []
            others.respond(node, State(request.next, request.ballot, None))
        await until(lambda: reported)
        assert reported == [("p", request.ballot)]

    run(tmp_path, scenario)
