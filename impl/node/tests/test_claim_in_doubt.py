"""A commit whose sync fails may still be on the disk, where the next start finds it."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from impl.base.errors import DiskFailed, InternalError
from impl.base.model import ReplicaSet
from impl.node.tests.coordinating import coordinating
from impl.protocol.operations import READ
from impl.storage.sqlite.engine import Sqlite
from impl.tests.waiting import run_in_idle_time, until


@pytest.mark.parametrize(("path", "is_refused"), [("claimed", True), ("another", False)])
def test_a_node_stops_coordinating_a_path_whose_claim_may_be_on_its_failed_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, is_refused: bool
) -> None:
    async def scenario() -> None:
        async with coordinating(tmp_path, ReplicaSet(("n1", "n2", "n3"), 2)) as (coordinator, others):
            monkeypatch.setattr(coordinator, "_pinning", Mock(held=lambda *_: nullcontext()))
            monkeypatch.setattr(Sqlite, "commit", Mock(side_effect=InternalError("the sync failed")))
            with pytest.raises(InternalError):
                await coordinator.run("claimed", READ)

            running = asyncio.ensure_future(coordinator.run(path, READ))
            await until(lambda: others.requests or running.done())
            running.cancel()
            (outcome,) = await asyncio.gather(running, return_exceptions=True)
            assert isinstance(outcome, DiskFailed) == is_refused
            assert len(others.requests) == (0 if is_refused else 1)

    run_in_idle_time(scenario())
