"""Replicas of the index never agree on an outdated key or folder, and keep what they are meant to keep.

Cache.tla has one key. These tests cover what it leaves out: the arithmetic of ranges, folders, pages and eviction.
"""

import asyncio
import random
import threading
from collections.abc import AsyncIterator, Iterator, Mapping
from functools import partial
from itertools import permutations, product
from pathlib import Path
from unittest.mock import AsyncMock, Mock, patch

import apsw
import msgspec
import pytest
from msgspec.structs import replace

from impl.base.environment import RealClock, RealDisk, RealRandom
from impl.base.errors import NotReady
from impl.config.limits import ADVANCED_DEFAULTS
from impl.config.schema import GIB, KIB, MIB
from impl.origin.cache.calls.common import Found, Key
from impl.origin.cache.calls.index import Publish, ReadEntry, ReadPage, Suspect, TakeNote
from impl.origin.cache.calls.operations import Drop
from impl.origin.cache.disk.file import CacheFile, Name
from impl.origin.cache.disk.pins import Reservation
from impl.origin.cache.disk.store import CacheStore
from impl.origin.cache.index import repairs
from impl.origin.cache.index.index import Exchange, Index
from impl.origin.cache.index.replica import IndexReplica, _in_disjoint_runs
from impl.origin.cache.index.trace import IndexTrace
from impl.origin.definition.origin import Location, Origin
from impl.origin.shared.bucket import SharedBucket
from impl.origin.shared.misses import denial_of
from impl.protocol import cache
from impl.protocol.cache import (
    ABSENT,
    ANY_AGE,
    Description,
    Freshness,
    Observation,
    Page,
    PageQuery,
    Presumed,
    Term,
    agreed_page,
)
from impl.protocol.key_ranges import KeyRange, only
from impl.tracing.tracer import SharedTrace

KEYS = ("a", "a.b", "a/", "a/1", "a/b/1", "a0", "c/1", "c/2", "\ud7ff", "\U0010ffff")
PREFIXES = ("", "a", "a/", "a/b/", "b/", "c/", "\ud7ff", "\U0010ffff")
QUERIES = [
    query
    for fields in product(PREFIXES, ("", "a", "a/1"), (1, 3, 100), (False, True))
    if (query := PageQuery(*fields)).keys.start < query.keys.stop
]
EVERYTHING = PageQuery("", "", 100_000)


def listed(objects: Mapping[str, Description], query: PageQuery) -> Page:
    """Return the page that S3 would return, without using the arithmetic under test."""
    cut = len(query.prefix)
    keys = [key for key, each in objects.items() if each.etag and key.startswith(query.prefix)]
    folders = {key: key[: key.index("/", cut) + 1] for key in keys if query.is_grouped and "/" in key[cut:]}
    names = sorted({name for key in keys if (name := folders.get(key, key)) > query.after})
    shown = names[: query.limit]
    grouped = [name for name in shown if name in folders.values()]
    return Page(
        {key: objects[key] for key in shown if key not in grouped}, grouped, shown[-1] if names != shown else None
    )


class Replica(IndexReplica):
    def __init__(self, file: Path, limit_bytes: int = GIB, step_keys: int = 256, ranges_max: int = 10_000) -> None:
        self.store = CacheStore(file, RealDisk(), limit_bytes, lambda: GIB, ADVANCED_DEFAULTS)
        advanced = replace(ADVANCED_DEFAULTS, job_page_rows=step_keys, cache_generations_max=ranges_max)
        super().__init__(self.store, IndexTrace(SharedTrace(), RealRandom()), RealClock(), RealRandom(), advanced)

    async def noted(self, seen: Observation) -> Publish:
        return Publish("origin", await self.note(TakeNote("origin", [], 1, "")), seen, "")

    async def learn(self, objects: Mapping[str, Description], query: PageQuery = EVERYTHING) -> None:
        await self.publish(await self.noted(listed(objects, query).observation(query)))

    async def state(self, key: str, freshness: Freshness = ANY_AGE) -> Description | None:
        found = await self.read(ReadEntry(Key("", "origin", key), 1, freshness, False, ""))
        return found.description if found else None


async def page_of(query: PageQuery, *replicas: Replica) -> Page | None:
    scans = [await each.scan(ReadPage("origin", query, 1, ANY_AGE, "")) for each in replicas]
    page = agreed_page(query, scans, len(replicas) // 2 + 1)
    return replace(page, age_s=0) if page else None


@pytest.fixture
def replica(tmp_path: Path) -> Iterator[Replica]:
    yield (small := Replica(tmp_path / "cache.db", MIB))
    asyncio.run(small.store.close())


class Cluster:
    """Three replicas, the versions of each key at their origin, and the oldest version that may still be shown."""

    def __init__(self, home: Path, rng: random.Random) -> None:
        self.rng = rng
        self._home = home
        self.replicas = self._start()
        self.versions = {key: [ABSENT] for key in KEYS}
        self.shown = dict.fromkeys(KEYS, 0)
        self.in_flight: list[tuple[list[Publish], dict[str, int]]] = []

    async def restart(self) -> None:
        for each in self.replicas:
            await each.store.close()
        self.replicas = self._start()

    def _start(self) -> list[Replica]:
        shapes = (1, 10_000), (3, 4), (256, 8)
        return [Replica(self._home / f"{step_keys}.db", GIB, step_keys, ranges_max) for step_keys, ranges_max in shapes]

    def objects(self) -> dict[str, Description]:
        return {key: versions[-1] for key, versions in self.versions.items()}

    async def ask(self) -> None:
        key, query = self.rng.choice(KEYS), self.rng.choice((*QUERIES, *[EVERYTHING] * 50))
        self.versions[key].append(self.rng.choice((ABSENT, Description(str(len(self.versions[key]))))))
        of_key, of_list = (
            Observation.of_keys({key: self.objects()[key]}),
            listed(self.objects(), query).observation(query),
        )
        seen = self.rng.choice((of_key, of_list))
        numbers = {key: len(self.versions[key]) - 1 for key in KEYS if any(key in fact for fact in seen.facts)}
        self.in_flight.append(([await each.noted(seen) for each in self.replicas], numbers))

    async def publish(self) -> None:
        calls, numbers = self.in_flight.pop(self.rng.randrange(len(self.in_flight)))
        for reached in self.rng.sample(range(3), self.rng.choice((2, 3))):
            await self.replicas[reached].publish(calls[reached])
            for key, number in numbers.items():
                assert await self.replicas[reached].state(key) in (None, *self.versions[key][number:])
        self.shown |= {key: max(number, self.shown[key]) for key, number in numbers.items()}

    async def check(self, query: PageQuery) -> bool:
        allowed = {each: self.versions[each][number:] for each, number in self.shown.items()}
        for key in KEYS:
            states = [await each.state(key) for each in self.replicas]
            assert all(state in allowed[key] for state in states if state and states.count(state) > 1)
        if (page := await page_of(query, *self.replicas)) is None:
            return False
        for each, fact in product(KEYS, page.observation(query).facts):
            assert each not in fact or fact.at(each) in allowed[each]
        for folder in page.folders:
            assert any(version.etag for each in KEYS if each.startswith(folder) for version in allowed[each])
        return True


@pytest.mark.deep
@pytest.mark.parametrize(("seed", "restarts"), [(0, 0.0), (1, 0.02), (2, 0.15)])
def test_a_majority_shows_nothing_outdated_and_after_one_list_everything(
    tmp_path: Path, seed: int, restarts: float
) -> None:
    async def run(cluster: Cluster, rng: random.Random) -> None:
        hits = 0
        for _ in range(400):
            await (cluster.publish() if len(cluster.in_flight) > rng.choice((0, 0, 3)) else cluster.ask())
            if rng.random() < restarts:
                await cluster.restart()
            if rng.random() < 0.05:
                await rng.choice(cluster.replicas).drop(Drop(Key("", "origin", rng.choice(KEYS)), with_pages=True))
            for query in (rng.choice(QUERIES), PageQuery(rng.choice("ac"), "", 100, is_grouped=True)):
                hits += await cluster.check(query)
        assert hits > 200
        for each in cluster.replicas[1:]:
            await each.learn(cluster.objects())
        for query in QUERIES:
            assert await page_of(query, *cluster.replicas) == listed(cluster.objects(), query)
        for each in cluster.replicas:
            await each.store.close()

    asyncio.run(run(Cluster(tmp_path, random.Random(seed)), random.Random(f"steps {seed}")))


def test_a_read_does_not_wait_until_a_whole_page_has_entered_the_index(replica: Replica) -> None:
    async def run() -> None:
        objects = {f"{number:04}": Description("etag") for number in range(1000)}
        publishing = asyncio.create_task(
            replica.publish(await replica.noted(listed(objects, EVERYTHING).observation(EVERYTHING)))
        )
        await asyncio.sleep(0)
        assert await replica.state("0999") is None
        await publishing
        assert await replica.state("0999") == objects["0999"]

    asyncio.run(run())


@pytest.mark.parametrize("limit_bytes", [1, MIB])
@pytest.mark.parametrize("races", [0, 3])
def test_a_repair_asks_the_origin_again_only_after_a_race(tmp_path: Path, limit_bytes: int, races: int) -> None:
    replica, asked = Replica(tmp_path / "cache.db", limit_bytes), list[Publish]()

    async def responses(calls: Mapping[str, Publish], _: type) -> AsyncIterator[tuple[str, object]]:
        yield "n1", await replica.publish(calls["n1"])

    async def ask_origin(index: Index) -> None:
        asked.append(call := await replica.noted(Observation.of_keys({"a": Description("ours")})))
        if len(asked) <= races:
            await replica.learn({"a": Description("theirs")})
        assert call.note is not None
        await index.publish(Exchange("", "origin", {"n1": call.note}), call.observation)

    async def run() -> None:
        async with asyncio.TaskGroup() as tasks:
            terms = Mock(current=AsyncMock(return_value=Term(1, ("n1",))))
            index = Index(terms, Mock(spawn=tasks.create_task, responses=responses), Mock(), RealRandom())
            index.repairs.start("a", partial(replica.state, "a"), partial(ask_origin, index))
        await replica.store.close()

    with patch.object(repairs, "DELAYS_S", [0.0] * len(repairs.DELAYS_S)):
        asyncio.run(run())
    assert len(asked) == races + 1


@pytest.mark.parametrize(("term", "state"), [(1, Description("new")), (2, None)])
def test_a_response_is_installed_only_if_the_term_of_its_note_has_lasted(
    replica: Replica, term: int, state: Description | None
) -> None:
    async def responses(calls: Mapping[str, Publish], _: type) -> AsyncIterator[tuple[str, object]]:
        yield "n1", await replica.publish(calls["n1"])

    async def read_in_the_first_term() -> Description | None:
        call = await replica.noted(Observation.of_keys({"a": Description("new")}))
        assert call.note is not None
        terms = Mock(current=AsyncMock(return_value=Term(term, ("n1",))))
        index = Index(terms, Mock(responses=responses), Mock(), RealRandom())
        await index.publish(Exchange("", "origin", {"n1": call.note}), call.observation)
        return await replica.state("a")

    assert asyncio.run(read_in_the_first_term()) == state


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_folder_that_was_listed_is_not_shown_as_empty_by_an_older_list(replica: Replica, is_overtaken: bool) -> None:
    async def run(folder: PageQuery) -> None:
        older = await replica.noted(listed({}, folder).observation(folder))
        if not is_overtaken:
            await replica.publish(older)
        await replica.learn({"a/1": Description("new")}, PageQuery("", "", 10, is_grouped=True))
        if is_overtaken:
            await replica.publish(older)
        assert await page_of(folder, replica) is None

    asyncio.run(run(PageQuery("a/", "", 10)))


def test_a_listed_folder_does_not_become_empty_when_its_last_unknown_key_is_deleted(replica: Replica) -> None:
    async def run(top: PageQuery) -> None:
        await replica.learn({})
        await replica.publish(await replica.noted(Observation.of_keys({"a/1": None})))
        await replica.learn({"a/2": Description("new")}, top)
        await replica.publish(await replica.noted(Observation.of_keys({"a/1": ABSENT})))
        assert await page_of(top, replica) is None

    asyncio.run(run(PageQuery("", "", 10, is_grouped=True)))


def test_a_slow_list_does_not_bring_back_a_folder_that_was_emptied(replica: Replica) -> None:
    async def run(objects: dict[str, Description], top: PageQuery) -> None:
        await replica.learn(objects)
        slow = await replica.noted(listed(objects, top).observation(top))
        await replica.publish(await replica.noted(Observation.of_keys({"a/1": ABSENT})))
        await replica.publish(slow)
        assert await page_of(top, replica) in (None, listed({}, top))

    asyncio.run(run({"a/1": Description("etag")}, PageQuery("", "", 10, is_grouped=True)))


def test_a_folder_that_an_exclusive_origin_no_longer_lists_stays_away(replica: Replica) -> None:
    async def run(top: PageQuery) -> None:
        for seen in (
            listed({"a/1": Description("etag")}, top).observation(top),
            listed({}, top).observation(top),
            Observation.of_keys({"a/2": ABSENT}),  # A search for folders stops at this entry.
        ):
            await replica.publish(await replica.noted(replace(seen, is_exclusive=True)))
        assert await page_of(top, replica) == listed({}, top)

    asyncio.run(run(PageQuery("", "", 10, is_grouped=True)))


def test_an_eviction_is_synced_before_its_key_changes(replica: Replica) -> None:
    """Otherwise a power cut could undo both, and bring back the old entry."""
    statements: list[str] = []

    def watch(file: CacheFile) -> None:
        file._connection.trace_v2(apsw.SQLITE_TRACE_STMT, lambda event: statements.append(event["sql"]))

    async def syncs_for(etag: str) -> int:
        statements.clear()
        await replica.publish(await replica.noted(Observation.of_keys({"a": Description(etag)})))
        return sum("user_version" in each for each in statements)

    async def run(others: dict[str, Description]) -> None:
        await replica.store.steps.alone(lambda: replica.store.with_file(watch, None))
        assert await syncs_for("old") == 0
        await replica.learn(others, PageQuery("z/", "", 1000))
        await replica.store.put({})
        assert (await replica.state("a"), await syncs_for("new")) == (None, 1)

    asyncio.run(run({f"z/{number:0500}": Description("etag") for number in range(600)}))


@pytest.mark.parametrize("keys", [range(5), range(50)])
def test_concurrent_changes_share_their_commits(replica: Replica, keys: range) -> None:
    """There is one commit each for the entries, the held blocks, and the other pages, and one for the sync."""
    store, is_queued, counted = replica.store, threading.Event(), list[None]()

    def pause(file: CacheFile) -> None:
        file._connection.set_commit_hook(lambda: bool(counted.append(None)))  # type: ignore[func-returns-value]
        is_queued.wait()

    async def run() -> None:
        await store.reserve("bucket", {Reservation("bucket", "origin", "", MIB // 2)})
        calls = [await replica.noted(Observation.of_keys({f"{key}": Description("etag")})) for key in keys]
        paused = store.steps.alone(partial(store.with_file, pause, None))
        blocks = [Name("origin", b"%d" % key, "etag", 0) for key in keys]
        pages = [store.put({name.at(4): b"page"}) for name in blocks]
        work = asyncio.gather(*map(replica.publish, calls), *(store.hold(name, b"held") for name in blocks))
        await asyncio.sleep(0)
        is_queued.set()
        await asyncio.gather(paused, work, *pages)
        assert len(counted) == 4
        assert all([await replica.state(f"{key}") for key in keys])
        assert await store.read(blocks[0], 8) == {blocks[0]: b"held", blocks[0].at(4): b"page"}

    asyncio.run(run())


def test_observations_of_the_same_key_share_no_transaction() -> None:
    seen = [*(Observation.of_keys({key: ABSENT}) for key in ("b", "a/1", "b", "a/2")), Observation([], "list", ["a/"])]
    assert [*map(len, _in_disjoint_runs([Publish("origin", None, each, "") for each in seen]))] == [2, 2, 1]


def test_keys_that_are_published_inside_one_entry_leave_the_rest_of_it(replica: Replica) -> None:
    async def run() -> None:
        await replica.learn({"a": (old := Description("old"))})
        await replica.publish(await replica.noted(Observation.of_keys(dict.fromkeys("ce", new := Description("new")))))
        assert [await replica.state(key) for key in "abcdef"] == [old, ABSENT, new, ABSENT, new, ABSENT]

    asyncio.run(run())


def test_a_suspicion_outlasts_an_older_response_and_for_the_headers_also_a_list(replica: Replica) -> None:
    async def run(described: Description) -> None:
        older = await replica.noted(Observation.of_keys({"k": described}))
        await replica.suspect(Suspect("origin", ["k"]))
        await replica.publish(older)
        await replica.learn({"k": Description("etag")})
        assert (await replica.state("k", Freshness(60)), await replica.state("k")) == (None, described)

    asyncio.run(run(Description("etag", headers=(("content-type", "text/csv"),))))


@pytest.mark.parametrize(("listed_as", "is_renewed"), [("true", True), ("false", False)])
def test_a_list_renews_headers_only_if_a_restore_is_unchanged(
    replica: Replica, listed_as: str, is_renewed: bool
) -> None:
    async def run(described: Description) -> None:
        await replica.publish(await replica.noted(Observation.of_keys({"k": described})))
        await replica.learn({"k": Description("etag", labels=f'x-amz-restore=ongoing-request="{listed_as}"\n')})
        assert bool(await replica.state("k", Freshness(60))) == is_renewed

    asyncio.run(run(Description("etag", headers=(("x-amz-restore", 'ongoing-request="true"'),))))


def test_a_list_neither_answers_nor_renews_a_read(replica: Replica) -> None:
    read, reader = Description("etag", headers=()), Freshness(60, needs_read=True)

    async def run() -> None:
        call = await replica.noted(Observation.of_keys({"old": read}))
        assert call.note
        await replica.publish(replace(call, note=replace(call.note, wall_ms=call.note.wall_ms - 61_000)))
        await replica.publish(await replica.noted(Observation.of_keys({"new": read})))
        await replica.learn(dict.fromkeys(("listed", "new", "old"), Description("etag")))
        keys = "absent", "listed", "new", "old"
        assert [await replica.state(key, reader) for key in keys] == [None, None, read, None]
        assert [await replica.state(key, Freshness(60)) for key in keys] == [ABSENT, Description("etag"), read, read]

    asyncio.run(run())


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("may_hide", [False, True])
def test_a_gap_removes_an_object_that_was_read_unless_the_store_hides_keys(
    replica: Replica, may_hide: bool, is_late: bool
) -> None:
    read, shown = Description("etag", headers=()), {"a": Description("etag")}

    async def run() -> None:
        await replica.learn(shown | {"a/listed": Description("etag")})
        seen = replace(listed(shown, EVERYTHING).observation(EVERYTHING), may_hide=may_hide)
        late = await replica.noted(seen)
        await replica.publish(await replica.noted(Observation.of_keys({"a/read": read})))
        published = await replica.publish(late if is_late else await replica.noted(seen))
        assert await replica.state("a/read") == (read if may_hide else None if is_late else ABSENT)
        assert (only("a/read") in published.lacking) == (may_hide or is_late), "the origin is asked about it"
        assert [await replica.state(key) for key in ("a/listed", "a/z")] == [ABSENT, ABSENT]

    asyncio.run(run())


def test_a_denial_removes_the_headers_for_good_but_not_the_key_from_lists(replica: Replica) -> None:
    read = Description("etag", headers=())

    async def run() -> None:
        await replica.learn({"k": Description("etag")})
        await replica.publish(await replica.noted(Observation.of_keys({"k": read})))
        slow_read = await replica.noted(Observation.of_keys({"k": read}))
        await replica.publish(await replica.noted(denial_of("k")))
        await replica.publish(slow_read)
        await replica.learn({"k": Description("etag")})
        assert await replica.state("k") == Description("etag")

    asyncio.run(run())


def test_an_entry_of_an_earlier_format_serves_lists_and_outages_but_no_other_read() -> None:
    note = cache.Note(1, "process", 0, 0, 0)
    entry = msgspec.msgpack.decode(
        msgspec.msgpack.encode(["k", "l", Description("etag", headers=()), note, 0]), type=cache.Entry
    )
    assert Freshness(60).accepts(entry, note) and not Freshness(60, needs_read=True).accepts(entry, note)


def test_a_suspicion_is_refused_if_a_failed_disk_keeps_the_unmarked_entry(replica: Replica) -> None:
    async def run() -> None:
        await replica.learn({"k": Description("etag")})
        with (
            patch.object(CacheFile, "put_entries", side_effect=apsw.IOError),
            patch.object(RealDisk, "remove", side_effect=OSError),
            pytest.raises(NotReady),
        ):
            await replica.suspect(Suspect("origin", ["k"]))

    asyncio.run(run())


@pytest.mark.parametrize("is_pinned_first", [False, True])
def test_the_index_is_evicted_down_to_the_limit_except_where_it_is_pinned(
    replica: Replica, is_pinned_first: bool
) -> None:
    async def run(objects: dict[str, Description], pinned: PageQuery) -> None:
        pins = {Reservation("bucket", "origin", "b/", 0)}
        await replica.store.reserve("bucket", pins if is_pinned_first else set())
        await replica.learn(objects)
        await replica.store.reserve("bucket", pins)
        await replica.learn(
            {f"z/{number:0500}": Description("etag") for number in range(600)}, PageQuery("z/", "", 1000)
        )
        assert await page_of(pinned, replica) == listed(objects, pinned)
        assert await replica.state("b") == Description(None)
        assert (await replica.state("a"), replica.store.used_bytes <= MIB) == (None, True)

    asyncio.run(run(dict.fromkeys(("a", "aa", "b-", "b/1", "b/2", "c"), Description("etag")), PageQuery("b/", "", 10)))


def test_pages_do_not_displace_a_small_index(replica: Replica) -> None:
    async def run(objects: dict[str, Description]) -> None:
        await replica.learn(objects)
        for number in range(40):
            await replica.store.put({Name("origin", b"%d" % number, "etag", 0): bytes(64 * KIB)})
        assert replica.store.evicted_bytes and await page_of(EVERYTHING, replica) == listed(objects, EVERYTHING)

    asyncio.run(run(dict.fromkeys(KEYS, Description("etag"))))


def test_missing_keys_below_a_pin_take_none_of_its_space(replica: Replica) -> None:
    async def run(objects: dict[str, Description]) -> None:
        await replica.store.reserve("bucket", {Reservation("bucket", "origin", "", 0)})
        await replica.learn(objects)
        for number in range(300):
            await replica.publish(await replica.noted(Observation.of_keys({f"a/{number:01000}": ABSENT})))
        assert await page_of(EVERYTHING, replica) == listed(objects, EVERYTHING)
        assert (await replica.store.usage("origin")).pinned_bytes < 16 * KIB and replica.store.used_bytes <= MIB

    asyncio.run(run(dict.fromkeys(KEYS, Description("etag"))))


@pytest.mark.parametrize("order", sorted({*permutations(2 * ("write", "HEAD"))}))
def test_a_background_request_never_hides_a_concurrent_write(replica: Replica, order: tuple[str, ...]) -> None:
    async def run() -> Description | None:
        notes = {}
        for name in order:
            if name not in notes:  # The first step of each request is its note.
                notes[name] = await replica.note(TakeNote("origin", [only("k")], 1, "", is_write=name == "write"))
                seen[name] = "new" if name == "write" or await replica.state("k") else "old"
            else:
                observation = Observation.of_keys({"k": Description(seen[name])})
                await replica.publish(Publish("origin", notes[name], observation, "", is_background=name == "HEAD"))
        return await replica.state("k")

    seen: dict[str, str] = {}
    assert asyncio.run(run()) == Description("new")


@pytest.mark.parametrize("is_race", [False, True])
@pytest.mark.parametrize("presumed", Presumed)
def test_another_time_for_the_same_bytes_keeps_the_headers_as_presumed(
    replica: Replica, presumed: Presumed, is_race: bool
) -> None:
    async def run() -> Description | None:
        relisted = listed({"k": Description("etag", 1, 9000)}, EVERYTHING).observation(EVERYTHING)
        early = await replica.noted(relisted)
        known = Description("etag", 1, 1000, headers=(("content-type", "a/b"),), presumed=presumed)
        await replica.publish(await replica.noted(Observation.of_keys({"k": known})))
        await replica.publish(early if is_race else await replica.noted(relisted))
        return await replica.state("k")

    state = asyncio.run(run())
    assert state and state.presumed
    assert state.headers == (("content-type", "a/b"), ("last-modified", "Thu, 01 Jan 1970 00:00:09 GMT"))


@pytest.mark.parametrize("depth", [100, 1000])
@pytest.mark.parametrize("is_event", [False, True])
def test_the_queries_for_a_batch_of_keys_do_not_grow_with_their_depth(
    replica: Replica, depth: int, is_event: bool
) -> None:
    keys = [f"{'/' * 40}{number}{'/' * depth}x" for number in range(20)]
    beside = ["/" * number + "!/" for number in range(40)]  # The search for the folders of any key meets all of these.
    queries: list[bool] = []

    def watch(file: CacheFile) -> None:
        file._connection.trace_v2(apsw.SQLITE_TRACE_STMT, lambda event: queries.append("by entries" in event["sql"]))

    async def run() -> None:
        await replica.publish(await replica.noted(Observation([], "list", beside)))
        await replica.store.steps.alone(lambda: replica.store.with_file(watch, None))
        deletion = await replica.noted(Observation.of_keys(dict.fromkeys(keys, ABSENT)))
        await (replica.suspect(Suspect("origin", keys)) if is_event else replica.publish(deletion))

    asyncio.run(run())
    assert len(keys) <= sum(queries) <= 6 * len(keys) + len(beside)


@pytest.mark.parametrize("count", [20, 80])
def test_an_overtaken_list_is_not_compared_with_each_change_for_each_folder(replica: Replica, count: int) -> None:
    async def run(top: PageQuery) -> None:
        seen = listed({f"{number}/a": Description("etag") for number in range(count)}, top).observation(top)
        slow = await replica.noted(seen)
        await replica.publish(await replica.noted(seen))
        with patch.object(KeyRange, "overlaps", autospec=True, side_effect=KeyRange.overlaps) as overlaps:
            await replica.publish(slow)
        assert overlaps.call_count <= 2 * count

    asyncio.run(run(PageQuery("", "", 1000, is_grouped=True)))


@pytest.mark.parametrize(("depth", "reads"), [(16, (16, 1)), (50, (0, 2)), (500, (0, 2))])
def test_a_deep_key_that_a_list_may_hide_costs_one_more_lookup(depth: int, reads: tuple[int, int]) -> None:
    get, lookup = AsyncMock(return_value=Found(ABSENT)), AsyncMock(return_value=Found(ABSENT, is_only_listed=True))
    origin = Origin("id", Location("bucket", "", "http://store"), merges_slashes=True)
    bucket = SharedBucket("bucket", origin, Mock(), Mock(get=get), Mock(lookup=lookup), Mock(), Mock())
    asyncio.run(bucket.lookup("a/" * depth + "x", None))
    assert (get.await_count, lookup.await_count) == reads


@pytest.mark.parametrize(("uptime_s", "wanted_s"), [(8600, 3600), (90, 90)], ids=["restarted", "rebooted"])
def test_a_clock_that_was_set_back_does_not_renew_the_entries_of_an_earlier_process(
    uptime_s: float, wanted_s: float
) -> None:
    stored = cache.Note(1, "earlier", 0, monotonic_s=5000, wall_ms=1000)
    assert cache.age_s(stored, cache.Note(1, "later", 0, monotonic_s=uptime_s, wall_ms=2000)) == wanted_s


@pytest.mark.parametrize("query", [query for query in QUERIES if not query.prefix], ids=str)
def test_no_entry_stays_in_memory_once_a_page_has_contradicted_it(replica: Replica, query: PageQuery) -> None:
    later = dict.fromkeys(KEYS[2::3], Description("new"))

    async def run() -> None:
        await replica.learn(dict.fromkeys(KEYS, Description("old")))
        assert [await replica.state(key) for key in KEYS] == [Description("old")] * len(KEYS)
        await replica.learn(later, query)
        for key, fact in product(KEYS, listed(later, query).observation(query).facts):
            assert key not in fact or await replica.state(key) == fact.at(key)

    asyncio.run(run())
