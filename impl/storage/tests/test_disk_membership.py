"""A starting node identifies its disks, even after they were lost, replaced, copied or put back."""

import asyncio
import itertools
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import ConfigError
from impl.base.model import slot_of
from impl.protocol.placement import place_on_disks
from impl.storage.disk_labels import ConfiguredDisk, DiskEntry, DiskLabel, identify, renewed
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engine import Batch
from impl.storage.sqlite.database import open_database
from impl.storage.sqlite.engine import Sqlite
from impl.storage.store import Store
from impl.storage.tests.several_disks import NODE, PATHS, SLOTS, Opened, places, write
from impl.storage.watermarks import first_watermark


def refused(configured: Sequence[ConfiguredDisk]) -> str:
    with pytest.raises(ConfigError) as error:
        Opened(configured)
    return str(error.value)


@pytest.fixture
def of_two(tmp_path: Path) -> Iterator[list[ConfiguredDisk]]:
    """Yield the two disks of a stopped node that has written every path."""
    configured = places(tmp_path, "a", "b")

    async def serve() -> None:
        async with Opened(configured) as node:
            for path in PATHS:
                await write(node, path)

    asyncio.run(serve())
    yield configured


@contextmanager
def _quarantined(place: ConfiguredDisk) -> Iterator[Path]:
    """Move a disk's directory away for the duration of the context, and yield its temporary path."""
    moved = place.path.with_suffix(".removed")
    place.path.rename(moved)
    yield moved
    for file in place.path.iterdir():
        file.unlink()
    place.path.rmdir()
    moved.rename(place.path)


def test_with_a_disk_that_came_back_empty_a_node_is_uninitialised_and_knows_which_slots_it_has_lost(
    of_two: list[ConfiguredDisk],
) -> None:
    for place in of_two:
        with _quarantined(place):
            for _ in range(2):  # to try it again changes nothing
                again = Opened(of_two)
                assert (again.node.records.is_initialised, again.node.records.disk_generation) == (False, 1)
                for slot, directory in enumerate(again.directories):
                    assert again.node.records.is_lost(slot) == (directory == place.path)
                again.kill()
    whole = Opened(of_two)
    assert whole.node.records.is_initialised and not any(map(whole.node.records.is_lost, range(SLOTS)))
    whole.kill()


def test_replacing_a_disk_begins_a_disk_generation_and_loses_only_the_slots_of_that_disk(
    of_two: list[ConfiguredDisk], tmp_path: Path
) -> None:
    a, b = of_two
    old = b.path.rename(tmp_path / "old")
    again = Opened(of_two)
    lost = {slot for slot in range(SLOTS) if again.node.records.is_lost(slot)}
    again.node.records.initialise(2, lost)
    again.kill()

    async def serve() -> None:
        opened = Opened([b, a])
        node = opened.node
        assert (
            node.records.is_initialised,
            node.records.disk_generation,
            node.disks.behind,
            node.records.incarnation,
        ) == (
            True,
            2,
            frozenset(lost),
            2**20 + 1,
        )
        assert {disk.number: disk.disk_generation for disk in opened.disks} == {1: 2, 2: 2}
        async with opened:
            for path in PATHS:
                is_kept = slot_of(path, SLOTS) not in lost
                assert (await node.registers.read(path)).generation == int(is_kept)

    asyncio.run(serve())
    assert f"{old}: was replaced by another disk and is out of date" in refused([a, ConfiguredDisk(old, 1.0)])
    assert "was replaced by another disk" in refused([ConfiguredDisk(old, 1.0), b])


def test_a_new_disk_generation_does_not_raise_the_watermark_of_a_disk_with_data_which_would_hide_a_rollback(
    of_two: list[ConfiguredDisk], tmp_path: Path
) -> None:
    kept, replaced = of_two
    copy = shutil.copytree(kept.path, tmp_path / "copy")
    replaced.path.rename(tmp_path / "lost")
    again = Opened(of_two)
    before = again.node.watermarks.own[1]
    again.node.records.initialise(2, ())
    assert again.node.watermarks.own == {1: before, 2: first_watermark(2)}
    again.kill()
    shutil.rmtree(kept.path)
    copy.rename(kept.path)
    with_copy = Opened(of_two)
    assert with_copy.node.watermarks.own == {1: before, 2: first_watermark(2)}
    assert {disk.disk_generation for disk in with_copy.disks} == {2}
    with_copy.kill()


@pytest.mark.parametrize(("replaced", "is_lost_again"), [(0, False), (1, True)])
def test_an_initialisation_that_crashes_between_two_disks_leaves_an_empty_one_or_is_completed_at_the_next_start(
    of_two: list[ConfiguredDisk], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, replaced: int, is_lost_again: bool
) -> None:
    """A crash costs at most one disk generation. Every disk, even an empty one, is identified by its number."""
    of_two[replaced].path.rename(tmp_path / "old")
    again = Opened(of_two)
    lost = {slot for slot in range(SLOTS) if again.node.records.is_lost(slot)}
    real = DataDisk.write_before_start
    initialised: list[int] = []

    def once(disk: DataDisk, batch: Batch) -> None:
        if initialised:
            raise KeyboardInterrupt
        initialised.append(disk.number)
        real(disk, batch)

    with monkeypatch.context() as crashing, pytest.raises(KeyboardInterrupt):
        crashing.setattr(DataDisk, "write_before_start", once)
        again.node.records.initialise(2, lost)
    again.kill()

    after = Opened(of_two)
    assert initialised == [1] and after.node.records.disk_generation == 2
    assert {slot for slot in range(SLOTS) if after.node.records.is_lost(slot)} == (lost if is_lost_again else set())
    if not is_lost_again:
        assert after.node.disks.behind == lost and {disk.disk_generation for disk in after.disks} == {2}
    after.kill()
    both = [*of_two]
    both[replaced] = ConfiguredDisk(tmp_path / "old", 1.0)
    assert "was replaced by another disk and is out of date" in refused(both)


def test_the_configured_disks_must_match_the_first_start(of_two: list[ConfiguredDisk], tmp_path: Path) -> None:
    a, b = of_two
    assert "n1 is given 1 disk but was initialised with 2; set the list back" in refused([a])
    assert f"{tmp_path}/c is not one of them; set the list back" in refused([a, b, *places(tmp_path, "c")])
    assert f"{b.path}: weight is 3 but the node was initialised with 1; set it back" in refused(
        [a, ConfiguredDisk(b.path, 3.0)]
    )
    Opened([b, a]).kill()


def test_a_node_with_one_disk_is_not_given_a_second_one(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Opened(places(tmp_path, "a")) as node:
            await write(node, "p")

    asyncio.run(scenario())
    assert "n1 is given 2 disks but was initialised with 1" in refused(places(tmp_path, "a", "b"))
    # as the version before this one left it: nothing says that it is the only one, but there is data
    connection = open_database(tmp_path / "a" / "registers.db")
    connection.execute("DELETE FROM disks; DELETE FROM node WHERE key IN ('disk', 'is_finalized')")
    connection.close()
    assert "holds the data of a node with one disk" in refused(places(tmp_path, "a", "b"))
    Opened(places(tmp_path, "a")).kill()
    assert "n1 is given 2 disks but was initialised with 1" in refused(places(tmp_path, "a", "b"))


def test_a_disk_of_another_node_and_a_copy_of_a_disk_are_refused(of_two: list[ConfiguredDisk], tmp_path: Path) -> None:
    a, b = of_two
    copy = ConfiguredDisk(tmp_path / "copy", 1.0)
    copy.path.mkdir()
    (copy.path / "registers.db").write_bytes((a.path / "registers.db").read_bytes())
    assert f"{copy.path}: is the same disk as {a.path}, or a copy of it" in refused([a, copy])
    connection = open_database(b.path / "registers.db")
    connection.execute("UPDATE disks SET node = 'n2'")
    connection.close()
    assert f"{b.path}: holds the data of node n2, not of n1" in refused(of_two)


def test_a_first_start_that_crashes_at_any_line_is_done_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = DataDisk.write_before_start
    for count in itertools.count():
        configured = places(tmp_path, f"{count}a", f"{count}b", f"{count}c")
        left = count

        def write_or_crash(disk: DataDisk, batch: Batch) -> None:
            nonlocal left
            if left == 0:
                raise KeyboardInterrupt
            left -= 1
            real(disk, batch)

        monkeypatch.setattr(DataDisk, "write_before_start", write_or_crash)
        try:
            Opened(configured).kill()
            break
        except KeyboardInterrupt:
            left = 100
            again = Opened(configured)
            assert [store.number for store in again.disks] == [1, 2, 3]
            again.kill()
    assert count == 6


LISTED = tuple(DiskEntry(disk, NODE, 1.0) for disk in (1, 2, 3))


@given(st.permutations((1, 2, 3)), st.sets(st.sampled_from((1, 2, 3)), max_size=2), st.data())
def test_disks_keep_their_numbers_in_any_order_and_empty_disks_get_the_missing_numbers(
    order: list[int], empty: set[int], data: st.DataObject
) -> None:
    disk_generations = {disk: data.draw(st.integers(1, 3)) for disk in (1, 2, 3)}
    listed = tuple(DiskEntry(disk, NODE, 1.0, disk_generations[disk]) for disk in (1, 2, 3))
    configured = [ConfiguredDisk(Path(f"/{disk}"), 1.0) for disk in order]
    claims = [DiskLabel() if disk in empty else DiskLabel(disk, True, True, listed) for disk in order]
    membership = identify(NODE, configured, claims)
    assert membership.listed == listed and membership.fresh == empty and sorted(membership.disks) == [1, 2, 3]
    for disk, found in zip(order, membership.disks, strict=True):
        assert found == disk or disk in empty
    taken_out = {
        disk.disk
        for was, disk in zip(listed, renewed(membership), strict=True)
        if was.disk_generation < disk.disk_generation
    }
    assert taken_out == empty

    # one that was replaced before does not come back beside those that know of it
    old = data.draw(st.sampled_from(sorted({1, 2, 3} - empty)))
    if len(empty) < 2:
        newer = tuple(DiskEntry(disk, NODE, 1.0, disk_generations[disk] + (disk == old)) for disk in (1, 2, 3))
        known = [
            claim if disk == old or disk in empty else DiskLabel(disk, True, True, newer)
            for disk, claim in zip(order, claims, strict=True)
        ]
        with pytest.raises(ConfigError, match=rf"^/{old}: was replaced by another disk and is out of date"):
            identify(NODE, configured, known)


def test_the_list_of_disks_survives_a_restart(tmp_path: Path) -> None:
    options = StoreOptions(NODE, 0, SLOTS)
    files, weights = [tmp_path / "a.db", tmp_path / "b.db"], {1: 0.5, 2: 3.0}
    store = Store([DataDisk(Sqlite(files[number - 1]), options, weights[number]) for number in weights], options)
    listed = (DiskEntry(1, NODE, 0.5, 2), DiskEntry(2, NODE, 3.0))
    second = store.disks.by_number[2]
    second.write_before_start(second.labelling(listed, is_finalized=False))
    store.abandon()
    again = DataDisk(Sqlite(files[1]), options)
    assert again.label == DiskLabel(2, False, False, listed)
    again.abandon()
    assert tuple(disk.number for disk in store.disks.by_slot) == place_on_disks(NODE, weights, SLOTS)
