"""Conformance tests for every implementation of `impl/storage/store.py`, as listed in `engines.py`.

Paged queries are tested in `test_conformance_pages.py`.
"""

import asyncio
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import AmberioError
from impl.base.model import (
    NO_BALLOT,
    NOTHING_AFTER,
    UNPROMISED,
    Ballot,
    Register,
    Unshipped,
    vacant,
)
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep
from impl.protocol.change import apply
from impl.protocol.operations import Delete, Put
from impl.protocol.order import Queueing
from impl.protocol.origin_fields import OriginTerms
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.storage.tests.engines import SLOTS, OpenStore, every_engine, play, scratch, serving, slot
from impl.storage.tests.rig import CACHE_BYTES, WAIT_S, Remembering, accepting, preparing

PATHS: Final = ("a", "a/b", "a/c", "b", "é", "\U0001f600")
TINY_CACHE_BYTES: Final = 1500
Burst = list[tuple[str, str, int, bytes | None]]
"""A list of concurrent steps, each as (kind, path, round, body)."""


# -- Registers

steps = st.tuples(
    st.sampled_from(("accept", "prepare", "read")),
    st.sampled_from(PATHS),
    st.integers(1, 30),
    st.sampled_from((None, b"", b"x", b"x" * 5000)),
)
programs = st.lists(st.one_of(st.lists(steps, min_size=1, max_size=12), st.none()), min_size=1, max_size=12)
"""A strategy for sequences of bursts of concurrent steps, in which None stands for a restart."""


class Numbered(Remembering):
    """An in-memory tracer that also records the numbers of the durable events of each disk."""

    def __init__(self) -> None:
        super().__init__()
        self.numbers: dict[int, list[int]] = {}

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        self.numbers.setdefault(disk, []).append(commit)
        return super().emit_durable(encoded, commit, disk)


async def burst(store: Store, model: dict[str, Register], asked: Burst) -> list[str]:
    """Submit steps concurrently, check them against `model`, and return the path of each step that was taken.

    Each step must see the results of the earlier steps on its path. `model` is updated.
    """
    responses: list[asyncio.Future[Committed | Register | AmberioError]] = []
    order: list[int] = []
    expected: list[tuple[Register, Register, bool] | None] = []
    loop = asyncio.get_running_loop()
    for index, (what, path, round, body) in enumerate(asked):
        response: asyncio.Future[Committed | Register | AmberioError] = loop.create_future()
        response.add_done_callback(lambda _, index=index: order.append(index))  # type: ignore[misc]
        responses.append(response)
        if what == "read":
            store.registers.read_then(path, response.set_result)
            expected.append(None)
            continue
        decide = accepting(path, round, body) if what == "accept" else preparing(path, round)
        store.registers.apply_then(path, slot(path), decide, response.set_result)
        found = model.get(path, UNPROMISED)
        step = decide(found)
        expected.append((found, step.register, step.taken))
        if step.taken:
            model[path] = step.register
    changed = []
    results = await asyncio.wait_for(asyncio.gather(*responses), WAIT_S)
    for (_, path, _, _), wanted, result in zip(asked, expected, results, strict=True):
        if wanted is None:
            assert isinstance(result, Register)
            continue
        assert isinstance(result, Committed), result
        assert (result.found, result.register, result.taken) == wanted
        changed += [path] * result.taken
    for path in PATHS:
        of_path = [index for index in order if asked[index][1] == path and asked[index][0] != "read"]
        assert of_path == sorted(of_path), "steps on a path are answered in order"
        assert await store.registers.read(path) == model.get(path, UNPROMISED)
    return changed


@every_engine
@settings(max_examples=30, deadline=None)
@given(program=programs, cache_bytes=st.sampled_from((TINY_CACHE_BYTES, CACHE_BYTES)))
def test_registers_answer_as_a_dict_would_over_restarts_and_evictions(
    engine: OpenStore, program: list[Burst | None], cache_bytes: int
) -> None:
    async def run(directory: Path) -> None:
        model: dict[str, Register] = {}
        left = [*program, None]
        while left:
            tracer, changed = Numbered(), list[str]()
            async with serving(engine, directory, tracer, cache_bytes) as store:
                while (asked := left.pop(0)) is not None:
                    changed += await burst(store, model, asked)
            assert sorted(str(event["path"]) for _, event in tracer.durable) == sorted(changed)
            assert all(numbers == list(range(1, len(numbers) + 1)) for numbers in tracer.numbers.values())

    with scratch() as directory:
        asyncio.run(run(directory))


@every_engine
def test_events_that_the_trace_may_lack_are_left_for_the_next_start(engine: OpenStore, tmp_path: Path) -> None:
    paths = [f"p{number}" for number in range(12)]

    async def write(store: Store) -> None:
        for path in paths:
            await store.registers.apply(path, slot(path), accepting(path, 1))

    play(engine, tmp_path, write)
    again = engine(tmp_path, CACHE_BYTES)
    left = {disk: events for disk, events in again.records.events_left()}
    assert sorted(msgspec.json.decode(event)["path"] for events in left.values() for _, event in events) == sorted(
        paths
    )
    again.records.begin()
    again.abandon()
    last = engine(tmp_path, CACHE_BYTES)
    assert not any(events for _, events in last.records.events_left()), "the start before has completed that trace"
    last.abandon()


@every_engine
def test_events_that_the_trace_has_are_deleted_with_the_next_commit(engine: OpenStore, tmp_path: Path) -> None:
    async def write(store: Store) -> None:
        for round in range(1, 6):
            await store.registers.apply("p", slot("p"), accepting("p", round))
        for disk in store.watermarks.own:
            store.disks.prune_events(4, disk)
        await store.registers.apply("p", slot("p"), accepting("p", 6))

    play(engine, tmp_path, write)
    again = engine(tmp_path, CACHE_BYTES)
    assert [number for _, events in again.records.events_left() for number, _ in events] == [5, 6]
    again.abandon()


# -- ReplicaState


@pytest.mark.deep
@every_engine
def test_slotlets_differ_exactly_where_heads_do(engine: OpenStore, tmp_path: Path) -> None:
    paths = [path for path in (f"p{number}" for number in range(400)) if slot(path) == 3]
    (tmp_path / "x").mkdir()
    (tmp_path / "y").mkdir()

    async def run() -> None:
        async with serving(engine, tmp_path / "x") as x, serving(engine, tmp_path / "y") as y:
            for path in paths:
                for store in (x, y):
                    # promises and ballots may differ between replicas that agree
                    await store.registers.apply(path, 3, preparing(path, 5 if store is x else 6))
                    await store.registers.apply(path, 3, accepting(path, 7))
            assert await x.queries.slotlets(3, 1) == await y.queries.slotlets(3, 1)
            assert sum(slotlet.objects for slotlet in await x.queries.slotlets(3, 2)) == len(paths)
            await y.registers.apply(paths[5], 3, accepting(paths[5], 8))
            pairs = zip(await x.queries.slotlets(3, 2), await y.queries.slotlets(3, 2), strict=True)
            (differing,) = [mine.prefix for mine, theirs in pairs if mine != theirs]
            assert paths[5] in [path for path, _ in await y.queries.heads(3, [differing])]
            for slotlet in await y.queries.slotlets(3, 1):
                assert len(await y.queries.heads(3, [slotlet.prefix])) == slotlet.objects
            assert await y.queries.heads(4, [differing]) == []

    asyncio.run(run())


# -- DiskGenerationRecord and Counters


@every_engine
@settings(max_examples=15, deadline=None)
@given(starts=st.lists(st.lists(st.integers(1, 1000), max_size=3), min_size=1, max_size=4))
def test_no_round_and_no_incarnation_is_ever_used_again(engine: OpenStore, starts: list[list[int]]) -> None:
    rounds: list[range] = []
    incarnations: list[int] = []

    async def scenario(store: Store, counts: list[int]) -> None:
        incarnations.append(store.records.incarnation)
        for count in counts:
            first = await store.records.reserve_rounds(count)
            rounds.append(range(first, first + count))

    with scratch() as directory:
        play(engine, directory, *(partial(scenario, counts=counts) for counts in starts))
    assert all(earlier.stop <= later.start for earlier, later in pairwise(rounds))
    assert all(earlier < later for earlier, later in pairwise(incarnations))


@every_engine
def test_disk_generations_and_counters_survive_a_restart(engine: OpenStore, tmp_path: Path) -> None:
    async def record(store: Store) -> None:
        for disk_generation in (1, 3, 2):
            await store.records.learn("n2", disk_generation)
        assert await store.records.counter("place") == 0
        await store.records.set_counter("place", 7)

    async def recall(store: Store) -> None:
        assert (store.records.disk_generation, store.records.disk_generations) == (1, {"n2": 3}), (
            "a disk generation only rises"
        )
        assert await store.records.counter("place") == 7

    play(engine, tmp_path, record, recall)


@every_engine
def test_the_watermark_of_a_disk_rises_with_the_next_commit_once_it_is_due(engine: OpenStore, tmp_path: Path) -> None:
    class Once:
        is_wanted = False
        risen = 0

        def is_due(self, disk: int) -> bool:
            return self.is_wanted

        def has_risen(self, disk: int) -> None:
            self.is_wanted, self.risen = False, disk

    async def write(store: Store) -> None:
        rising, before = Once(), dict(store.watermarks.own)
        store.watermarks.follow(rising)
        await store.watermarks.persist({"n2/1": 4})
        await store.registers.apply("p", slot("p"), accepting("p", 1))
        assert store.watermarks.own == before, "it is not due"
        rising.is_wanted = True
        await store.registers.apply("p", slot("p"), lambda register: AcceptorStep(register, False, None))
        assert store.watermarks.own == before, "nothing was written"
        for ballot in (2, 3):
            await store.registers.apply("p", slot("p"), accepting("p", ballot))
            assert store.watermarks.own == before | {rising.risen: before[rising.risen] + 1}

    async def inspect(store: Store) -> None:
        assert sum(store.watermarks.own.values()) == 1 and store.watermarks.known == {"n2/1": 4}

    play(engine, tmp_path, write, inspect)


@every_engine
@pytest.mark.parametrize(("floor", "lower"), [(9, 2), (2, 9)])
@pytest.mark.parametrize("is_read_before", [False, True])
def test_a_slot_that_is_caught_up_promises_no_less_than_was_promised_before(
    engine: OpenStore, tmp_path: Path, floor: int, lower: int, is_read_before: bool
) -> None:
    lost = slot("lost")
    other = next(path for path in (f"other/{number}" for number in range(1000)) if slot(path) == lost)
    wanted = Register(Ballot(max(floor, lower), "n2"), NO_BALLOT, vacant(4))
    store = engine(tmp_path, CACHE_BYTES)
    assert not store.records.is_initialised and store.records.is_lost(lost)
    store.records.initialise(2, (lost, (lost + 1) % SLOTS))
    store.abandon()

    async def catch_up(store: Store) -> None:
        assert store.disks.behind == {lost, (lost + 1) % SLOTS}
        await store.registers.apply("lost", lost, accepting("lost", 20))
        if is_read_before:
            assert await store.registers.read(other) == UNPROMISED
        for promised in (floor, lower):
            floors = {lost: Register(Ballot(promised, "n2"), NO_BALLOT, vacant(4))}
            await store.registers.caught_up(floors, events.Back(read="q", counted=(), slots=(lost,), total_slots=SLOTS))
        await inspect(store)

    async def inspect(store: Store) -> None:
        assert store.disks.behind == {(lost + 1) % SLOTS}
        assert await store.registers.read(other) == wanted and store.registers.floors([lost]) == [(lost, wanted)]
        assert (await store.registers.read("lost")).accepted == Ballot(20, "n1"), "a path that has a row is as it was"

    play(engine, tmp_path, catch_up, inspect)


@every_engine
def test_a_kept_head_its_place_in_the_queue_and_the_highest_stamp_survive_a_restart(
    engine: OpenStore, tmp_path: Path
) -> None:
    written = Put(
        etag="e", size_bytes=4, body=b"body", terms=OriginTerms("o", queueing=Queueing(7, is_write_back=True))
    )
    head = apply(Delete(terms=OriginTerms("o", queueing=Queueing(9))), apply(written, None).head).head
    register = Register(Ballot(1, "n1"), Ballot(1, "n1"), head)

    async def write(store: Store) -> None:
        await store.registers.apply("p", slot("p"), lambda _: AcceptorStep(register, True, None))

    async def read(store: Store) -> None:
        assert await store.registers.read("p") == register
        assert await store.queries.unshipped(NOTHING_AFTER, 9) == [Unshipped(7, "p", slot("p"), 4)]
        assert store.registers.backlog.stamp >= 9

    play(engine, tmp_path, write)
    play(engine, tmp_path, read)
