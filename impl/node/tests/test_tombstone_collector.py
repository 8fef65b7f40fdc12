"""A tombstone that cannot be collected does not block others, and is collected once the error has passed."""

import asyncio
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import AsyncMock

import msgspec
import pytest

from impl.base.errors import DiskFull
from impl.base.model import NO_BALLOT, Ballot, ReplicaSet
from impl.node.maintenance.tombstone_collector import TombstoneCollector
from impl.node.replica.replica import Replica
from impl.node.tests.rig import context_of, seen_by
from impl.origin.remote.bucket.tests.rig import Clock
from impl.protocol.acceptor import on_accept
from impl.protocol.messages import Accept
from impl.storage.queries import RowPage
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.storage.tests.rig import Remembering, head, opened

ALONE: Final = ReplicaSet(("n1",), 1)
PATHS: Final = ["a", "b", "c"]
GRACE_S: Final = 10.0


@pytest.mark.parametrize("error", [DiskFull("no space"), ValueError("a bug")])
def test_an_error_on_one_tombstone_does_not_stop_the_collection_of_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            for path in PATHS:
                await _delete(store, path, 1)
            clock = Clock()
            collector = _collector(store, clock)
            apply = store.registers.apply

            async def fail(path: str, *step: Any) -> Committed:
                if path == "a":
                    raise error
                return await apply(path, *step)

            monkeypatch.setattr(store.registers, "apply", fail)
            assert await collector.run_pass() == 0, "they are young"
            clock.s += GRACE_S
            assert await collector.run_pass() == 2
            monkeypatch.setattr(store.registers, "apply", apply)
            assert await collector.run_pass() == 1

    asyncio.run(scenario())


def test_a_tombstone_that_replaces_an_old_one_during_a_pass_gets_its_own_grace_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            await _delete(store, "a", 1)
            clock, scan = Clock(), store.queries.tombstones
            collector = _collector(store, clock)

            async def scan_and_delete(*bounds: Any) -> RowPage:
                rows = await scan(*bounds)
                await _delete(store, "a", 3)
                return rows

            await collector.run_pass()
            clock.s += GRACE_S
            monkeypatch.setattr(store.queries, "tombstones", scan_and_delete)
            assert await collector.run_pass() == 0

    asyncio.run(scenario())


async def _delete(store: Store, path: str, generation: int) -> None:
    deleted = msgspec.structs.replace(head(generation, None, deleted=True), content_type="")
    accept = Accept(path, Ballot(generation, "n1"), deleted, NO_BALLOT)
    await store.registers.apply(path, 0, partial(on_accept, request=accept))


def _collector(store: Store, clock: Clock) -> TombstoneCollector:
    unused: Any = None
    context = context_of(
        topology=seen_by("n1", ALONE),
        store=store,
        peers=unused,
        clock=clock,
        tracer=Remembering(),
        is_epoch_final=lambda: True,
    )
    return TombstoneCollector(
        context, Replica(context, unused, unused), grace_s=GRACE_S, may_forget=AsyncMock(return_value=True)
    )
