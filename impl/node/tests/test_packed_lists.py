"""Listings that skip decoding the replicas' packed responses must match the general merge."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.errors import NotReady
from impl.base.model import Head, ReplicaSet, Rows
from impl.cluster.wire import Scan
from impl.node.coordinator.lister import Lister, summarised
from impl.node.interface import Listing, ObjectListing
from impl.node.replica.replica import respond_to_scan
from impl.node.tests.rig import context_of, seen_by
from impl.node.tests.test_lister import NODE
from impl.storage.sqlite import scans as sqlite_scans
from impl.storage.store import Store
from impl.storage.tests.engines import ENGINES, scratch, serving, slot
from impl.storage.tests.rig import accepting, preparing
from impl.storage.tests.test_conformance_pages import deleting
from impl.tracing.tracer import NoTrace

STEPS = {"put": accepting, "delete": deleting, "promise": preparing}
writes = st.tuples(
    st.sampled_from(("put", "put", "put", *STEPS)),
    st.sampled_from(("b/1", "b/2", 'b/"\\', "b/é", "c/1")),
    st.sampled_from(((0, 1), (0, 1), (0, 1), (0, 1), (0,), (1,))),
)


async def lists(stores: list[Store], limit: int, forgets: bool = False) -> tuple[ObjectListing, Listing, int]:
    """List at the first store's node in both ways, while a third node is down.

    If `forgets` is true, the loss of a disk is signalled during the first scan.

    Returns:
        The object listing, the general listing, and the number of remote scans that the object listing made.
    """
    scans: list[Scan] = []

    async def scan(node: str, scan: Scan, timeout_s: float) -> Rows:
        if node == "n3":
            raise NotReady("it is down")
        scans.append(scan)
        if forgets and len(scans) == 1:
            lister._fence.advance()
        rows = await respond_to_scan(stores[1].queries, NoTrace(), scan)
        return msgspec.msgpack.decode(msgspec.msgpack.encode(rows), type=Rows)

    async def read(path: str) -> Head | None:
        return max([await store.registers.read(path) for store in stores], key=lambda register: register.accepted).head

    peers: Any = SimpleNamespace(
        scan=scan,
        at=lambda _, paths, __: stores[1].queries.at(paths),
        lacking=lambda _, asked, __: stores[1].queries.lacking(asked),
    )
    reader: Any = SimpleNamespace(head=read)
    topology = seen_by(NODE, ReplicaSet((NODE, "n2", "n3"), 2))
    lister = Lister(context_of(topology=topology, queries=stores[0].queries, peers=peers), reader)
    objects = await lister.objects("b/", limit, None)
    count = len(scans)
    return objects, await lister.page("b/", limit, None, include_deleted=False), count


async def after(
    steps: list[tuple[str, str, tuple[int, ...]]], limit: int, other: str = "sqlite", forgets: bool = False
) -> tuple[ObjectListing, Listing, int]:
    async with AsyncExitStack() as stack:
        directories: list[Path] = [stack.enter_context(scratch()) for _ in range(2)]
        engines = ENGINES["sqlite"], ENGINES[other]
        stores = [await stack.enter_async_context(serving(*each)) for each in zip(engines, directories, strict=True)]
        for round, (what, path, replicas) in enumerate(steps, start=1):
            for replica in replicas:
                await stores[replica].registers.apply(path, slot(path), STEPS[what](path, round))
        return await lists(stores, limit, forgets)


@settings(max_examples=40)
@example([("put", "b/1", (0, 1)), ("put", "b/1", (1,))], 1, "sqlite")
@example([("put", "b/1", (0, 1)), ("put", "b/2", (0, 1))], 1, "sqlite")
@example([("promise", "b/1", (0, 1)), ("put", "b/2", (0, 1))], 1, "sqlite")
@example([("put", "b/1", (0, 1)), ("delete", "b/1", (0,))], 1, "sqlite")
@given(st.lists(writes, max_size=8), st.integers(1, 4), st.sampled_from(("sqlite", "sqlite", "memory")))
def test_a_packed_list_matches_the_general_merge(
    steps: list[tuple[str, str, tuple[int, ...]]], limit: int, other: str
) -> None:
    objects, page, _ = asyncio.run(after(steps, limit, other))
    assert objects == summarised(page)


@pytest.mark.parametrize("replicas", [(0, 1), (1,)])
def test_replicas_are_asked_once_and_read_no_head_whether_they_agree_or_not(replicas: tuple[int, ...]) -> None:
    with mock.patch.object(sqlite_scans, "_bulk_heads", wraps=sqlite_scans._bulk_heads) as with_heads:
        objects, _, scans = asyncio.run(after([("put", "b/1", (0, 1)), ("put", "b/1", replicas)], 5))
    assert len(objects.items) == 1 and scans == 1
    assert with_heads.call_count == 1, "that is for the general list"


def test_packed_responses_from_before_a_disk_was_lost_are_not_counted() -> None:
    assert asyncio.run(after([("put", "b/1", (0, 1))], 5, forgets=True))[2] == 2
