"""Listings that count the replicas' summaries must match the general merge.

Counting is used in clusters where no node holds every slot.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace
from typing import Any
from unittest import mock

from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.errors import NotReady
from impl.base.model import Head, ReplicaSet, Rows
from impl.base.summary import abridged_head
from impl.cluster import wire
from impl.cluster.handshake import NodeIdentity
from impl.node.coordinator.lister import Lister, summarised
from impl.node.replica.replica import respond_to_scan
from impl.node.tests.rig import context_of
from impl.node.tests.test_packed_lists import STEPS
from impl.node.topology import Topology
from impl.protocol.placement import Site, place
from impl.storage import listing
from impl.storage.store import Store
from impl.storage.tests.engines import ENGINES, scratch, serving, slot
from impl.tracing.tracer import NoTrace

NODES = ("n1", "n2", "n3", "n4", "n5")
GROUPS = [ReplicaSet(holders, 2) for holders in place([Site(node, node) for node in NODES], 3, 32)]
ALL, OLD_ROWS = (0, 1, 2), (3, 4)
Write = tuple[str, str, tuple[int, ...]]
"""A write as (kind of step, path, indexes of the nodes that apply it). The path's replicas are numbered first."""


class Cluster:
    """Five stores, and the lister of n1; the node `down` does not answer. The membership has changed before."""

    def __init__(self, stores: dict[str, Store], down: str) -> None:
        self.responses: list[Rows] = []
        self._stores = stores
        self._down = down
        self._topology = Topology(NodeIdentity("n1", 1, "c0ffee"), NODES, GROUPS)
        self._topology.epoch = 1
        peers = SimpleNamespace(scan=self._scan, at=self._at, lacking=self._lacking)
        reader: Any = SimpleNamespace(head=self._read)
        self.lister = Lister(context_of(topology=self._topology, queries=stores["n1"].queries, peers=peers), reader)

    async def write(self, writes: Iterable[Write]) -> None:
        for round, (what, path, takers) in enumerate(writes, start=1):
            nodes = tuple(dict.fromkeys(self._topology.locate(path)[1].nodes + NODES))
            for taker in takers:
                await self._stores[nodes[taker]].registers.apply(path, slot(path), STEPS[what](path, round))

    def _store(self, node: str) -> Store:
        if node == self._down:
            raise NotReady("it is down")
        return self._stores[node]

    async def _scan(self, node: str, scan: wire.Scan, timeout_s: float) -> Rows:
        self.responses.append(rows := await respond_to_scan(self._store(node).queries, NoTrace(), scan))
        return wire.decode(wire.encode(rows), type=Rows)

    async def _at(self, node: str, paths: list[str], timeout_s: float) -> Rows:
        return await self._store(node).queries.at(paths)

    async def _lacking(self, node: str, deletions: Sequence[Any], timeout_s: float) -> list[str]:
        return await self._store(node).queries.lacking(deletions)

    async def _read(self, path: str) -> Head | None:
        nodes = (node for node in self._topology.locate(path)[1].nodes if node != self._down)
        registers = [await self._stores[node].registers.read(path) for node in nodes]
        return max(registers, key=lambda register: register.accepted).head


@asynccontextmanager
async def cluster_after(writes: Iterable[Write], down: str) -> AsyncIterator[Cluster]:
    async with AsyncExitStack() as stack:
        directories = {node: stack.enter_context(scratch()) for node in NODES}
        engine = ENGINES["sqlite"]
        stores = {node: await stack.enter_async_context(serving(engine, directories[node])) for node in NODES}
        cluster = Cluster(stores, down)
        await cluster.write(writes)
        yield cluster


writes = st.tuples(
    st.sampled_from(("put", "put", "put", *STEPS)),
    st.sampled_from(("b/1", "b/2", "b/3", "b/4", 'b/"\n', "b/é", "c/1")),
    st.sampled_from((ALL, ALL, (0, 1), (1, 2), (0,), (2,), OLD_ROWS)),
)
SOME: list[Write] = [("put", f"b/{number}", ALL) for number in range(1, 5)]


@settings(max_examples=25, deadline=None)
@example([*SOME, *(("put", path, (0,)) for _, path, _ in SOME)], "n5")
@example([*SOME, *(("delete", path, (0, 1)) for _, path, _ in SOME[:2])], "n5")
@example([("put", path, OLD_ROWS) for _, path, _ in SOME], "n5")
@given(st.lists(writes, max_size=12), st.sampled_from(NODES[1:]))
def test_counted_list_pages_match_the_general_merge(steps: list[Write], down: str) -> None:
    async def scenario() -> None:
        async with cluster_after(steps, down) as cluster:
            for limit, after in ((1, None), (2, "b/1"), (10, None)):
                general = await cluster.lister.page("b/", limit, after, include_deleted=False)
                assert await cluster.lister.objects("b/", limit, after) == summarised(general)

    asyncio.run(scenario())


def test_each_node_is_asked_once_and_only_a_path_in_dispute_is_decoded_into_heads() -> None:
    async def scenario() -> None:
        agreed: list[Write] = [("put", f"b/{number:02}", ALL) for number in range(30)]
        disputed: list[Write] = [("put", "b/07", (taker,)) for taker in ALL]
        async with cluster_after(agreed + disputed, "n5") as cluster:
            with mock.patch.object(listing, "abridged_head", wraps=abridged_head) as decoded:
                page = await cluster.lister.objects("b/", 20, None)
            assert [each.path for each in page.items] == [path for _, path, _ in agreed[:20]]
            assert {call.args[0].path for call in decoded.call_args_list} == {"b/07"}
            assert [rows.packed and rows.packed.ballots for rows in cluster.responses] == [b""] * 3

    asyncio.run(scenario())
