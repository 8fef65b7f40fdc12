"""A reader of the index writes back an answer on which the replicas agree by coincidence, and no other answer."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, TypeVar, cast
from unittest.mock import AsyncMock, Mock, patch

import apsw
import msgspec
import pytest
from msgspec.structs import replace

from impl.base.environment import RealDisk, RealRandom
from impl.base.errors import PeerError
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.index import Publish, ReadEntry, ReadPage, TakeNote
from impl.origin.cache.calls.transport import CacheCall, CacheCalls, OriginCall
from impl.origin.cache.disk import file as cache_file
from impl.origin.cache.index import table
from impl.origin.cache.index.index import Index
from impl.origin.cache.index.trace import IndexTrace
from impl.origin.tests.test_index import EVERYTHING, Replica, listed
from impl.protocol.cache import ABSENT, ANY_AGE, Description, Entry, Note, Observation, PageQuery, Presumed, Term
from impl.protocol.key_ranges import below
from impl.protocol.pins import merged
from impl.tracing.tracer import SharedTrace

NODES = ("n1", "n2", "n3")
KEY = "a/1"
OBJECT = Description("etag", 1, 1000, headers=(("content-type", "a/b"),))
GROUPED = PageQuery("", "", 10, is_grouped=True)
T = TypeVar("T")


class Cluster(CacheCalls):
    """Three replicas, and an index whose calls reach only the nodes in `reachable`. `sent` counts the calls by kind."""

    def __init__(self, home: Path) -> None:
        super().__init__(Mock(topology=Mock(node_id="coordinator", others=NODES)), AsyncMock())
        self.replicas = {node: Replica(home / f"{node}.db") for node in NODES}
        self.reachable, self.refused = set(NODES), set[type]()
        self.sent, self.lost = Counter[type](), dict[str, Publish]()
        terms = Mock(current=AsyncMock(return_value=Term(1, NODES)))
        self.index = Index(terms, self, IndexTrace(SharedTrace(), RealRandom()), RealRandom())

    async def ask_other(self, node: str, call: OriginCall, response_type: type[T]) -> T:
        self.sent[type(call)] += 1
        if node not in self.reachable or type(call) in self.refused:
            if isinstance(call, Publish):
                self.lost[node] = call
            raise PeerError(f"{node} is unreachable")
        own = self.replicas[node]
        handlers: dict[type[CacheCall], Any] = {
            ReadEntry: own.read,
            ReadPage: own.scan,
            TakeNote: own.note,
            Publish: own.publish,
        }
        return cast(T, await handlers[cast(Any, type(call))](call))

    async def exchange(self, seen: Observation, *nodes: str) -> dict[str, Publish]:
        """Publish an observation at some nodes, and return the calls that the others have missed."""
        self.reachable = set(NODES)
        exchange = await self.index.note("origin", [below("")])
        self.reachable, self.lost = set(), {}
        await asyncio.gather(self.index.publish(exchange, seen), return_exceptions=True)
        missed, self.reachable = dict(self.lost), set(NODES)
        for node in nodes:
            await self.replicas[node].publish(missed.pop(node))
        return missed

    async def shows(self, query: PageQuery | None, *nodes: str) -> bool | None:
        """Return whether these nodes show anything in a list, or else for KEY. None means that they do not know."""
        self.reachable, self.sent = set(nodes), Counter()
        if query:
            page = await self.index.page("origin", query, ANY_AGE)
            return None if page is None else bool(page.objects or page.folders)
        found = await self.index.get(Key("", "origin", KEY), ANY_AGE, with_headers=True)
        return None if found is None else found.description.etag is not None


def run(script: Callable[[Cluster], Awaitable[None]], home: Path) -> None:
    async def main(cluster: Cluster) -> None:
        try:
            await script(cluster)
        finally:
            await cluster.close()
            for each in cluster.replicas.values():
                await each.store.close()

    asyncio.run(main(Cluster(home)))


def of_key(state: Description) -> Observation:
    return Observation.of_keys({KEY: state})


def of_list(state: Description, query: PageQuery = EVERYTHING) -> Observation:
    return listed({KEY: replace(state, headers=None)}, query).observation(query)


EACH_READ = pytest.mark.parametrize("query", [None, EVERYTHING, GROUPED], ids=["key", "list", "grouped"])


@EACH_READ
def test_a_deleted_key_does_not_come_back(query: PageQuery | None, tmp_path: Path) -> None:
    async def script(cluster: Cluster) -> None:
        await cluster.exchange(of_list(ABSENT), *NODES)
        slow = await cluster.exchange(of_key(OBJECT), "n1", "n2")
        assert await cluster.shows(query, "n1", "n2") is True
        await cluster.exchange(of_key(ABSENT), "n2")
        assert await cluster.shows(query, "n2", "n3") is False
        await cluster.replicas["n3"].publish(slow["n3"])
        assert await cluster.shows(query, "n1", "n3") is None

    run(script, tmp_path)


@EACH_READ
def test_a_key_that_was_created_again_does_not_vanish(query: PageQuery | None, tmp_path: Path) -> None:
    async def script(cluster: Cluster) -> None:
        await cluster.exchange(of_list(ABSENT), *NODES)
        await cluster.exchange(of_key(OBJECT), *NODES)
        slow = await cluster.exchange(of_list(ABSENT), "n1", "n2")
        await cluster.exchange(of_key(OBJECT), "n2")
        assert await cluster.shows(query, "n2", "n3") is True
        await cluster.replicas["n3"].publish(slow["n3"])
        assert await cluster.shows(query, "n1", "n3") is None

    run(script, tmp_path)


@EACH_READ
def test_an_ordinary_hit_writes_nothing_back(query: PageQuery | None, tmp_path: Path) -> None:
    async def script(cluster: Cluster) -> None:
        await cluster.exchange(of_list(ABSENT), *NODES)
        await cluster.exchange(of_key(OBJECT), *NODES)
        assert await cluster.shows(query, *NODES)
        assert cluster.sent == {ReadPage if query else ReadEntry: 2}
        for node in NODES:  # One replica has missed a renewal.
            await cluster.exchange(of_key(OBJECT), *(each for each in NODES if each != node))
            assert await cluster.shows(query, *NODES)
            assert Publish not in cluster.sent

    run(script, tmp_path)


@EACH_READ
@pytest.mark.parametrize("state", [ABSENT, OBJECT, replace(OBJECT, presumed=Presumed.TIME_AND_HEADERS)])
def test_a_write_back_needs_a_majority_and_changes_no_replica_that_agrees(
    query: PageQuery | None, state: Description, tmp_path: Path
) -> None:
    async def script(cluster: Cluster) -> None:
        for node, own in (("n1", state), ("n2", OBJECT if state.etag else state)):
            await cluster.exchange(of_list(state), node)
            await cluster.exchange(of_key(own), node)
            await cluster.exchange(Observation([], "list", ["a/"] if state.etag else []), node)
        with (
            patch.object(cache_file.CacheFile, "put_entries") as put,
            patch.object(cache_file.CacheFile, "delete_entry") as delete,
        ):
            assert await cluster.shows(query, "n1", "n2") == bool(state.etag)
        assert (cluster.sent[Publish], put.call_count, delete.call_count) == (3, 0, 0)
        cluster.refused = {Publish}
        assert await cluster.shows(query, "n1", "n2") is None

    run(script, tmp_path)


def test_a_list_writes_back_only_the_keys_whose_installers_differ(tmp_path: Path) -> None:
    async def script(cluster: Cluster) -> None:
        await cluster.exchange(of_list(OBJECT), *NODES)
        await cluster.exchange(Observation.of_keys({"b": ABSENT}), "n1")
        assert await cluster.shows(EVERYTHING, "n1", "n2")
        assert cluster.lost["n3"].observation.facts == Observation.of_keys({"b": ABSENT}).facts

    run(script, tmp_path)


@EACH_READ
def test_entries_of_cache_format_3_are_served_after_a_write_back(query: PageQuery | None, tmp_path: Path) -> None:
    def without_installer(entry: Entry) -> bytes:
        return msgspec.msgpack.encode(msgspec.to_builtins(entry)[:6])

    async def fill(cluster: Cluster) -> None:
        await cluster.exchange(of_list(OBJECT), *NODES)
        await cluster.exchange(of_key(OBJECT), *NODES)

    async def read(cluster: Cluster) -> None:
        assert await cluster.shows(query, *NODES)
        assert cluster.sent[Publish] == 3

    with patch.object(table, "_encode", without_installer):
        run(fill, tmp_path)
    for node in NODES:
        with closing(apsw.Connection(str(tmp_path / f"{node}.db"))) as connection:
            connection.pragma("user_version", 3)
    run(read, tmp_path)
    assert {cache_file.format_of(tmp_path / f"{node}.db", RealDisk()) for node in NODES} == {cache_file.FORMAT}


@pytest.mark.parametrize(("following", "wanted"), [(1, 1), (2, 0)])
def test_merged_entries_keep_only_an_installer_that_both_have(following: int, wanted: int) -> None:
    entry = partial(Entry, description=ABSENT, note=Note(1, "process", 0, 0.0, 0))
    both = merged(entry("a", "b", installer=1), entry("b", "c", installer=following))
    assert both == entry("a", "c", installer=wanted)
