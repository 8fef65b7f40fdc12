"""A coordinator that is not a replica reuses the promises of its last write, after checking that they still hold.

A node whose disk has failed coordinates in the same way.
"""

import asyncio
from pathlib import Path

import pytest

from impl.base.errors import AmberioError, PeerError
from impl.base.model import NO_BALLOT, Ballot, ReplicaSet
from impl.node.tests.coordinating import GROUP, coordinating
from impl.protocol.messages import Accept, Prepare, Read, Reply, State
from impl.protocol.operations import READ
from impl.storage.engine import FilesRemoved
from impl.storage.sqlite.engine import SqliteView
from impl.tests.waiting import run_in_idle_time, until

ELSEWHERE = ReplicaSet(("n2", "n3", "n4"), 2)
HIGHER = Ballot(10**9, "n5")


@pytest.mark.parametrize(
    ("n3", "then"), [("agrees", Accept), ("has promised more", Prepare), ("fails", Prepare), ("hangs", Prepare)]
)
def test_the_next_write_skips_prepare_only_if_all_replicas_confirm_their_promises(
    tmp_path: Path, n3: str, then: type
) -> None:
    async def scenario() -> None:
        async with coordinating(tmp_path, ELSEWHERE) as (coordinator, others):
            first = asyncio.ensure_future(coordinator.run("p", READ))
            await until(lambda: others.requests)
            others.promise("n2")
            others.promise("n3")
            await until(lambda: len(others.requests) == 2)
            accept = others.requests[-1]
            assert isinstance(accept, Accept)
            accepted = State(accept.next, accept.ballot, None)
            others.respond("n2", accepted)
            others.respond("n3", accepted)
            await first

            second = asyncio.ensure_future(coordinator.run("p", READ))
            await until(lambda: len(others.requests) == 3)
            replies: dict[str, Reply | AmberioError] = {
                "agrees": accepted,
                "has promised more": State(HIGHER, NO_BALLOT, None),
                "fails": PeerError("the connection is gone"),
            }
            others.respond("n2", accepted)
            if n3 in replies:
                others.respond("n3", replies[n3])
            await until(lambda: len(others.requests) == 4)
            second.cancel()
            await asyncio.gather(second, return_exceptions=True)
            assert list(map(type, others.requests[2:])) == [Read, then]

    run_in_idle_time(scenario())


def test_an_operation_continues_on_other_replicas_if_the_local_disk_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise FilesRemoved("the database is gone")

    async def scenario() -> None:
        async with coordinating(tmp_path, GROUP) as (coordinator, others):
            monkeypatch.setattr(SqliteView, "read_all", fail)
            running = asyncio.ensure_future(coordinator.run("p", READ))
            await until(lambda: others.requests or running.done())
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            assert list(map(type, others.requests)) == [Prepare]

    run_in_idle_time(scenario())
