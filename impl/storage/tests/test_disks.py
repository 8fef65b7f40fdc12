"""A node keeps the promises on each of its disks, whatever happens to its other disks."""

import asyncio
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import DiskFailed, DiskFull, InternalError
from impl.base.model import slot_of
from impl.protocol.placement import place_on_disks
from impl.storage.disks import DataDisk
from impl.storage.engine import ALL_EVENTS, INCARNATION, ROUNDS, Batch, View
from impl.storage.sqlite.database import open_database
from impl.storage.store import Store
from impl.storage.tests.rig import Remembering
from impl.storage.tests.several_disks import PATHS, SLOTS, Opened, break_disk, places, write


def by_disk(node: Store) -> dict[int, list[str]]:
    """Return the test's paths, grouped by the number of the disk that stores them."""
    return {disk.number: paths for disk, paths in node.disks.split(PATHS, str).items()}


# -- which slot is where


@settings(max_examples=20, deadline=None)
@given(st.lists(st.sampled_from((0.5, 1.0, 2.0, 4.0)), min_size=1, max_size=6), st.sampled_from(("n1", "n2")))
def test_slots_are_placed_by_weight_and_a_further_disk_takes_slots_but_moves_none_between_others(
    weights: list[float], node: str
) -> None:
    numbered = dict(enumerate(weights, start=1))
    before = place_on_disks(node, numbered, 2048)
    assert len(before) == 2048 and set(before) <= set(numbered)
    for disk, weight in numbered.items():
        share = 2048 * weight / sum(weights)
        assert abs(before.count(disk) - share) < 5 * share**0.5 + 1
    after = place_on_disks(node, numbered | {len(weights) + 1: 1.0}, 2048)
    assert all(now in (was, len(weights) + 1) for was, now in zip(before, after, strict=True))


def test_registers_and_parts_lie_on_the_disk_of_their_slot_wherever_it_is_mounted(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Opened(places(tmp_path, "a", "b")) as node:
            for path in PATHS:
                await write(node, path)
        for name in ("a", "b"):
            connection = open_database(tmp_path / name / "registers.db")
            assert 20 < len(connection.execute("SELECT path FROM registers").fetchall()) < 100
            connection.close()
        (tmp_path / "b").rename(tmp_path / "c")
        again = Opened(places(tmp_path, "c", "a"))
        async with again as node:
            assert [(await node.registers.read(path)).generation for path in PATHS] == [1] * len(PATHS)
            assert {directory.name for directory in again.directories} == {"a", "c"}

    asyncio.run(scenario())


# -- lists and pages


def shorten_scans(view: View, bytes_max: int) -> None:
    scan = view.scan
    vars(view)["scan"] = lambda request: scan(msgspec.structs.replace(request, bytes_max=bytes_max))


@settings(max_examples=12, deadline=None)
@given(
    st.lists(st.sampled_from(PATHS), min_size=1, max_size=25, unique=True),
    st.integers(1, 9),
    st.sampled_from(("", "p/0", "p/1", "q")),
    st.sampled_from((1, 300, 1 << 20)),
)
def test_paged_queries_merge_several_disks_in_order(
    tmp_path_factory: pytest.TempPathFactory, paths: list[str], limit: int, prefix: str, bytes_max: int
) -> None:
    async def scenario() -> None:
        directory = tmp_path_factory.mktemp("pages")
        opened = Opened(places(directory, "a", "b", "c"))
        async with opened as node:
            for disk in opened.disks:  # one page ends long before another one does
                shorten_scans(disk._view, bytes_max * disk.number)
            await asyncio.gather(*(write(node, path) for path in paths))
            listed: list[str] = []
            after = None
            while True:
                page = await node.queries.scan(prefix, after, limit)
                assert page.registers or not page.has_more
                listed += [path for path, _ in page.registers]
                if not page.has_more:
                    break
                after = page.registers[-1][0]
            assert listed == sorted(path for path in paths if path.startswith(prefix))

            slots = {slot_of(path, SLOTS) for path in paths[::2]}
            accepted: list[str] = []
            after = None
            while True:
                ballots = await node.queries.accepted_page(slots, after, limit)
                accepted += [path for path, _ in ballots.ballots]
                after = ballots.next_after
                if after is None:
                    break
            assert accepted == sorted(path for path in paths if slot_of(path, SLOTS) in slots)
            assert set(node.registers.digests.all()) == {slot_of(path, SLOTS) for path in paths}

    asyncio.run(scenario())


# -- numbers of the node


def test_a_disk_that_outlives_the_loss_of_another_still_completes_the_last_trace(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Opened(places(tmp_path, "a", "b"), Remembering()) as node:
            for path in PATHS[:20]:
                await write(node, path)
        again = Opened(places(tmp_path, "a", "b"))
        again.node.records.initialise(2, ())  # a new disk generation, whose incarnations do not follow on from the last
        assert sum(len(events) for _, events in again.node.records.events_left()) == 20
        again.kill()

    asyncio.run(scenario())


def test_an_incarnation_or_a_round_is_never_used_again_though_a_crash_came_between_two_disks(tmp_path: Path) -> None:
    configured = places(tmp_path, "a", "b")

    async def scenario() -> None:
        tracer = Remembering()
        running = Opened(configured, tracer)
        async with running as node:
            assert node.records.incarnation == 1 and await node.records.reserve_rounds(10) == 1
            for path in PATHS[:20]:
                await write(node, path)
        # a start that dies when the first disk has counted it, and the second has not
        crashed = Opened(configured)
        assert sum(len(events) for _, events in crashed.node.records.events_left()) == 20
        crashed.disks[0].write_before_start(Batch(prune=ALL_EVENTS, numbers={INCARNATION: 2}))
        crashed.kill()

        again = Opened(configured)
        assert again.node.records.incarnation == 3
        # those of the second disk are of the incarnation before the last, and its trace was completed
        assert [(disk, events) for disk, events in again.node.records.events_left()] == [(1, [])]
        async with again as node:
            assert await node.records.reserve_rounds(5) == 11
            # a block that one disk knows of and the other one not
            await again.disks[0].commit(lambda _: Batch(numbers={ROUNDS: 5000}))
        async with Opened(configured) as node:
            assert node.records.incarnation == 4 and await node.records.reserve_rounds(1) == 5001

    asyncio.run(scenario())


def test_rounds_are_reserved_while_one_disk_is_full_and_not_when_all_are(tmp_path: Path) -> None:
    configured = places(tmp_path, "a", "b")

    def fill(disk: DataDisk) -> None:
        async def refuse(change: object) -> None:
            raise DiskFull("as the test wants it")

        disk.commit = refuse  # type: ignore[assignment, method-assign]

    async def scenario() -> None:
        full = Opened(configured)
        async with full as node:
            first = await node.records.reserve_rounds(10)
            fill(full.disks[0])
            second = await node.records.reserve_rounds(10)
            fill(full.disks[1])
            with pytest.raises(DiskFull):
                await node.records.reserve_rounds(10)
        async with Opened(configured) as node:
            assert first + 10 == second and await node.records.reserve_rounds(1) >= second + 10

    asyncio.run(scenario())


# -- a disk that fails


def test_a_failed_disk_refuses_requests_while_the_other_disks_keep_serving(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        async with Opened(places(tmp_path, "a", "b")) as node:
            for path in PATHS:
                await write(node, path)
            paths = by_disk(node)
            break_disk(node, 2, monkeypatch)
            with pytest.raises(InternalError):
                await write(node, paths[2][0], 2)
            assert not node.disks.failed.is_set()
            for path in paths[2]:
                slot = slot_of(path, SLOTS)
                assert node.registers.cached(path) is None and not node.disks.is_serving(slot)
                for asked in (
                    node.registers.read(path),
                    write(node, path, 3),
                    node.queries.slotlets(slot, 1),
                    node.queries.heads(slot, [""]),
                ):
                    with pytest.raises(DiskFailed):
                        await asked
            for path in paths[1]:
                assert (await write(node, path, 2)).generation == 2
            with pytest.raises(DiskFailed):
                await node.queries.scan("", None, 1000)  # a list without them would say that they are not there
            assert set(node.registers.digests.all()) == {slot_of(path, SLOTS) for path in paths[1]}
            assert await node.records.reserve_rounds(1) > 0
            assert node.disks.health == {1: True, 2: False}

            break_disk(node, 1, monkeypatch)
            with pytest.raises(InternalError):
                await write(node, paths[1][0], 3)
            assert node.disks.failed.is_set()
        async with Opened(places(tmp_path, "a", "b")) as node:
            for path in paths[1][1:]:
                assert (await node.registers.read(path)).generation == 2
            assert [(await node.registers.read(path)).generation for path in paths[2]] == [1] * len(paths[2])

    asyncio.run(scenario())
