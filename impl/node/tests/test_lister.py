"""Listings show every object, but no system registers (buckets, uploads) and no object that a read would miss."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from hypothesis import example, given
from hypothesis import strategies as st

from impl.base.errors import NotReady
from impl.base.model import Ballot, Head, Register, ReplicaSet, Rows, slot_of
from impl.cluster.handshake import NodeIdentity
from impl.cluster.wire import Scan
from impl.node.coordinator.lister import Lister
from impl.node.tests.rig import context_of, seen_by
from impl.node.topology import Topology
from impl.protocol.placement import Site, place

NODE = "n1"
HEAD = Head(1, False, "e", 0, "text/plain", 0, b"", (), ())
PATHS = st.lists(st.sampled_from("!./0ab/é\U0010ffff"), min_size=1, max_size=4).map("".join)


class OneStore:
    """The store of a single node, with the `scan` of `Store`."""

    behind: frozenset[int] = frozenset()

    def __init__(self, paths: Sequence[str]) -> None:
        self._paths = sorted(set(paths), key=str.encode)

    async def scan(
        self,
        prefix: str,
        after: str | None,
        limit: int,
        with_older: bool,
        with_tombstones: bool,
        with_heads: bool = True,
    ) -> Rows:
        register = Register(Ballot(1, NODE), Ballot(1, NODE), HEAD)
        found = [
            path
            for path in self._paths
            if path.startswith(prefix) and (after is None or path.encode() > after.encode())
        ]
        return Rows([(path, register) for path in found[:limit]], has_more=len(found) >= limit)


def lister(paths: Sequence[str]) -> Lister:
    unused: Any = SimpleNamespace()
    store: Any = OneStore(paths)
    return Lister(context_of(topology=seen_by(NODE, ReplicaSet((NODE,), 1)), queries=store, peers=unused), unused)


async def every_path(of: Lister, prefix: str, limit: int) -> list[str]:
    listed: list[str] = []
    after: str | None = None
    while True:
        page = await of.page(prefix, limit, after, include_deleted=False)
        listed += [path for path, _ in page.items]
        after = page.next_after
        if after is None:
            return listed


@example(["/\U0010ffffa", "/\U0010ffff!", "\xe9"], 1)  # a page that ended there was once read for ever
@given(st.lists(PATHS, max_size=30), st.integers(1, 5))
def test_a_list_of_everything_has_all_objects_and_no_system_path(paths: list[str], limit: int) -> None:
    expected = sorted({path for path in paths if not path.startswith("/")}, key=str.encode)
    assert asyncio.run(every_path(lister(paths), "", limit)) == expected


@given(st.lists(PATHS, max_size=30), st.integers(1, 5))
def test_system_paths_are_listed_only_on_request(paths: list[str], limit: int) -> None:
    expected = sorted({path for path in paths if path.startswith("/")}, key=str.encode)
    assert asyncio.run(every_path(lister(paths), "/", limit)) == expected


def test_a_page_of_a_large_cluster_is_one_round_trip_with_little_more_than_its_own_rows() -> None:
    nodes = [f"n{number}" for number in range(1, 17)]
    groups = [ReplicaSet(holders, 2) for holders in place([Site(node, node) for node in nodes], 3, 256)]
    paths = [f"{number:04}" for number in range(6000)]
    stores = {node: OneStore([path for path in paths if node in groups[slot_of(path, 256)].nodes]) for node in nodes}
    sent: list[int] = []

    async def scan(node: str, scan: Scan, timeout_s: float) -> Rows:
        rows = await stores[node].scan(scan.prefix, scan.after, scan.limit, scan.with_older, scan.with_tombstones)
        sent.append(len(rows.registers))
        return rows

    store: Any = stores[NODE]
    peers: Any = SimpleNamespace(scan=scan)
    topology = Topology(NodeIdentity(NODE, 1, "c0ffee"), nodes, groups)
    listing = Lister(context_of(topology=topology, queries=store, peers=peers), peers)
    page = asyncio.run(listing.page("", 1000, None, include_deleted=False))
    assert [path for path, _ in page.items] == paths[:1000]
    assert len(sent) == len(nodes) - 1
    assert sum(sent) < 1.5 * 3 * 1000


def test_a_list_ignores_a_response_from_before_a_disk_was_lost() -> None:
    here, others_first, others_then = OneStore(["a", "b"]), OneStore(["a", "b"]), OneStore(["a"])
    before = [others_first]

    async def scan(node: str, scan: Scan, timeout_s: float) -> Rows:
        if node == "n3":
            raise NotReady("it is down")
        store = before.pop() if before else others_then
        rows = await store.scan(scan.prefix, scan.after, scan.limit, scan.with_older, scan.with_tombstones)
        if store is others_first:
            listing._fence.advance()
        return rows

    async def head(path: str) -> None:
        """A read finds nothing at any path that the replicas do not agree on."""

    store: Any = here
    peers: Any = SimpleNamespace(scan=scan)
    reader: Any = SimpleNamespace(head=head)
    group = ReplicaSet((NODE, "n2", "n3"), 2)
    listing = Lister(context_of(topology=seen_by(NODE, group), queries=store, peers=peers), reader)
    page = asyncio.run(listing.page("", 10, None, include_deleted=True))
    assert [path for path, _ in page.items] == ["a"]
