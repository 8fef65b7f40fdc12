"""Fencing, limits, space and races, one scenario each; and the defects that earlier block stores have had."""

import asyncio
import random
from collections.abc import Awaitable, Callable

import pytest

from impl.base.errors import AmberioError, ChecksumMismatch, InvalidArgument, NoQuorum
from impl.base.model import VOLUME_CATALOG, VOLUME_OBJECTS_START
from impl.components.volumes.catalog import Qos
from impl.components.volumes.disk import VolumeDevice
from impl.components.volumes.errors import VolumeConflict, VolumeDenied, VolumeLost
from impl.components.volumes.gateway import LINGER_S
from impl.components.volumes.log.journal import Journal
from impl.components.volumes.log.objects import MIB, PIECE_BYTES
from impl.components.volumes.tests.rig import SECTOR, SIZE, TINY, Rig, filled


def scenario(test: Callable[[Rig, VolumeDevice], Awaitable[None]]) -> Callable[[], None]:
    """Decorate a test so that it runs with an open volume that has a write cache, and a checkpoint of ones."""

    async def run() -> None:
        rig = Rig()
        await rig.operations.create("v", SIZE, TINY, write_through=False)
        async with rig.open(client="chap:alice") as disk, asyncio.timeout(60):
            await disk.write(0, filled(1))
            await disk.writer.checkpoint()
            await test(rig, disk)

    return lambda: asyncio.run(run())


def before_first(rig: Rig, step: tuple[str, str], interfere: Callable[[], Awaitable[object]]) -> None:
    """Run `interfere` once, before the next store access that matches `step`: ("get" or "put", path prefix)."""
    usual = rig.store.before

    async def before(verb: str, path: str) -> None:
        if verb == step[0] and path.startswith(step[1]):
            rig.store.before = usual
            await interfere()

    rig.store.before = before


async def no_quorum() -> None:
    raise NoQuorum("the nodes are down")


def stored_bytes(rig: Rig) -> int:
    return sum(len(value.body) for path, value in rig.registers.items() if path.startswith(VOLUME_OBJECTS_START))


@scenario
async def test_a_write_survives_a_crash_once_it_is_flushed(rig: Rig, disk: VolumeDevice) -> None:
    await disk.write(0, filled(2))
    assert await rig.after_crash().read() == filled(1)
    await disk.flush()
    assert await rig.after_crash().read() == filled(2)


@scenario
async def test_a_read_error_is_not_answered_as_zeros(rig: Rig, disk: VolumeDevice) -> None:
    await rig.collector.collect()
    for path in [path for path in rig.registers if path.startswith(VOLUME_OBJECTS_START)]:
        damaged = rig.after_crash()
        del damaged.registers[path]
        with pytest.raises(ChecksumMismatch):
            await damaged.read()
    before_first(rig, ("get", VOLUME_OBJECTS_START), no_quorum)
    with pytest.raises(NoQuorum):
        await disk.read(0, SIZE)
    with pytest.raises(ChecksumMismatch, match="journal"):
        await Rig({VOLUME_CATALOG: rig.registers[VOLUME_CATALOG]}).read()


@scenario
async def test_a_partial_write_to_an_uncached_chunk_does_not_destroy_the_rest(rig: Rig, disk: VolumeDevice) -> None:
    await disk.write(SECTOR, filled(2, 1))
    await disk.writer.checkpoint()
    assert await rig.after_crash().read() == filled(1, 1) + filled(2, 1) + filled(1, 14)


@scenario
async def test_a_snapshot_and_its_clone_have_the_data_from_the_time_of_the_snapshot(
    rig: Rig, disk: VolumeDevice
) -> None:
    await disk.write(0, filled(2), is_durable=True)
    await rig.operations.snapshot("v", "s")
    await disk.write(0, filled(3), is_durable=True)
    await rig.operations.clone("v", "s", "c")
    assert await rig.read("v@s") == await rig.read("c") == filled(2)


@scenario
async def test_the_id_of_a_volume_does_not_change_at_a_restart_or_a_rollback(rig: Rig, disk: VolumeDevice) -> None:
    await rig.operations.snapshot("v", "s")
    assert (await rig.after_crash().operations.roll_back("v", "s")).id == disk.volume.id == disk.uid.hex()


@scenario
async def test_qos_limits_are_enforced_and_a_change_applies_to_a_waiting_request(rig: Rig, disk: VolumeDevice) -> None:
    for qos, wanted_s in ((Qos(iops=10, burst_s=2), 1), (Qos(bytes_per_s=5 * SECTOR, burst_s=0), 6), (Qos(), 0)):
        await rig.operations.configure("v", qos=qos)
        began_s = rig.clock.now_s
        await asyncio.gather(*(disk.read(0, SECTOR) if at % 2 else disk.write(0, filled(2, 1)) for at in range(30)))
        assert rig.clock.now_s - began_s == pytest.approx(wanted_s)
    await rig.operations.configure("v", qos=Qos(bytes_per_s=1))
    waiting = asyncio.create_task(disk.read(0, SIZE))
    while rig.clock.now_s < 10:
        await rig.clock.sleep(0)
    await rig.operations.configure("v", qos=Qos())
    await waiting
    assert rig.clock.now_s < 20


@scenario
async def test_a_late_write_of_a_fenced_writer_is_refused_even_after_the_journal_wraps_around(
    rig: Rig, disk: VolumeDevice
) -> None:
    async def take_over() -> None:
        async with Rig(rig.registers, "n2").open() as other:
            for _ in range(3 * TINY.slots):
                await other.write(0, filled(3), is_durable=True)

    before_first(rig, ("put", ""), take_over)
    with pytest.raises(VolumeLost):
        await disk.write(0, filled(2, 1), is_durable=True)
    assert await rig.read() == filled(3)


@scenario
async def test_a_live_holder_keeps_its_volume_until_it_is_detached_and_then_reads_nothing(
    rig: Rig, disk: VolumeDevice
) -> None:
    other = Rig(rig.registers, "n2")
    other.alive.add("n1")
    for refused in (other.read, other.operations.delete, rig.operations.delete):
        with pytest.raises(VolumeConflict, match="attached to n1"):
            await refused("v")
    await other.gateway.detach("v")
    with pytest.raises(VolumeLost):
        await disk.read(0, SIZE)


@scenario
async def test_a_reader_beside_the_writer_sees_every_flush(rig: Rig, disk: VolumeDevice) -> None:
    async with Rig(rig.registers, "n2").open("v@live") as reader:
        for behind in range(1, 3 * TINY.slots):
            for _ in range(behind):
                await disk.write(0, filled(behind), is_durable=True)
            await rig.collector.collect()
            assert await reader.read(0, SIZE) == filled(behind)
        with pytest.raises(VolumeDenied):
            await reader.discard(0, SIZE)


@scenario
async def test_no_flush_succeeds_after_one_has_failed(rig: Rig, disk: VolumeDevice) -> None:
    await disk.write(0, filled(2))
    before_first(rig, ("put", ""), no_quorum)
    for _ in range(2):
        with pytest.raises(VolumeLost):
            await disk.flush()
        assert await rig.read() == filled(1)


@scenario
async def test_reads_and_snapshots_survive_concurrent_garbage_collection(rig: Rig, disk: VolumeDevice) -> None:
    async def replace_all() -> None:
        await disk.write(0, filled(2))
        await disk.writer.checkpoint()
        await rig.collector.collect()

    before_first(rig, ("get", VOLUME_OBJECTS_START), replace_all)
    assert await disk.read(0, SIZE) == filled(2)
    before_first(rig, ("put", VOLUME_CATALOG), replace_all)
    await rig.operations.snapshot("v", "s")
    assert await rig.read("v@s") == filled(2)


@scenario
async def test_the_collector_notices_a_snapshot_that_is_taken_while_it_marks(rig: Rig, disk: VolumeDevice) -> None:
    async def snapshot_and_replace() -> None:
        await rig.operations.snapshot("v", "s")
        await disk.write(0, filled(2))
        await disk.writer.checkpoint()

    before_first(rig, ("get", "/v/j/"), snapshot_and_replace)
    await rig.collector.collect()
    assert await rig.read("v@s") == filled(1)


@scenario
async def test_a_damaged_volume_keeps_its_objects_while_others_are_collected(rig: Rig, disk: VolumeDevice) -> None:
    home = (await rig.catalog.read())["v"].home
    root = (await Journal(rig.catalog.backing, home).last()).root
    assert root is not None
    del rig.registers[f"{VOLUME_OBJECTS_START}{home.family}/{root.name}"]
    kept = set(rig.registers)
    await rig.operations.create("deleted", SIZE, TINY)
    await rig.operations.delete("deleted")
    with pytest.raises(ChecksumMismatch):
        await rig.collector.collect()
    assert set(rig.registers) == kept


@scenario
async def test_concurrent_modifications_lose_no_update(rig: Rig, disk: VolumeDevice) -> None:
    await asyncio.gather(*(disk.modify(0, SECTOR, lambda old: filled(old[0] + 1, 1)) for _ in range(10)))
    assert (await rig.after_crash().read())[0] == 11


@scenario
async def test_a_host_that_is_removed_is_shut_out_at_once_and_of_clones_too(rig: Rig, disk: VolumeDevice) -> None:
    await rig.operations.snapshot("v", "s")
    await rig.operations.configure("v", hosts=("chap:bob",))
    await rig.operations.clone("v", "s", "c")
    for attempt in (
        disk.read(0, SIZE),
        *(rig.gateway.find(name, "chap:alice") for name in ("v", "v@s", "v@live", "c")),
    ):
        with pytest.raises(VolumeDenied):
            await attempt


@scenario
async def test_bad_sizes_names_and_ranges_change_nothing(rig: Rig, disk: VolumeDevice) -> None:
    before, operations = dict(rig.registers), rig.operations
    for attempt in (operations.configure("v", size_bytes=SECTOR), operations.create("a/b", SIZE), disk.write(1, b"x")):
        with pytest.raises(InvalidArgument):
            await attempt
    for refused in (operations.create("v", SIZE), operations.snapshot("v", "live"), disk.write(SIZE, filled(2, 1))):
        with pytest.raises(AmberioError):
            await refused
    assert rig.registers == before


def test_discards_free_space_by_themselves_and_an_idle_volume_is_detached() -> None:
    async def inspect(rig: Rig) -> None:
        await rig.gateway.maintain()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    async def check() -> None:
        rig = Rig()
        await rig.operations.create("v", 64 << 40)
        async with rig.open() as disk:
            await disk.write(0, b"x" * (4 * MIB), is_durable=True)
            for start in range(0, 4 * MIB, MIB):
                await disk.discard(start + 4096, start + MIB)
            await disk.discard(4 * MIB, disk.size_bytes)
            await inspect(rig)
            await rig.collector.collect()
            assert stored_bytes(rig) < 5 * 4096 and await disk.read(MIB, MIB + 8192) == b"x" * 4096 + bytes(4096)
        await rig.clock.sleep(LINGER_S)
        await inspect(rig)
        assert (await rig.catalog.read())["v"].holder is None

    asyncio.run(check())


@pytest.mark.parametrize(("start", "pieces"), [(5 * PIECE_BYTES, 1), (PIECE_BYTES - SECTOR, 2), (MIB - SECTOR, 2)])
def test_a_small_read_fetches_only_the_pieces_that_it_touches_and_only_once(start: int, pieces: int) -> None:
    async def check() -> None:
        writer, content = Rig(), random.Random(1).randbytes(2 * MIB)
        await writer.operations.create("v", 4 * MIB)
        async with writer.open() as disk:
            await disk.write(0, content, is_durable=True)
            await disk.writer.checkpoint()
        rig = Rig(writer.registers, "n2", cache_bytes=10 * MIB)
        async with rig.open() as disk:
            await disk.allocated(0, len(content))  # loads the map
            rig.store.read_bytes = 0
            for _ in range(2):
                assert await disk.read(start, start + 4096) == content[start : start + 4096]
            assert rig.store.read_bytes == pieces * PIECE_BYTES

    asyncio.run(check())


def test_sequential_reads_find_their_extents_read_ahead_in_a_bounded_cache() -> None:
    async def check() -> None:
        rig = Rig(cache_bytes=10 * MIB)
        await rig.operations.create("v", 16 * MIB)
        cache = rig.catalog.backing.extents
        async with rig.open() as disk:
            await disk.write(0, b"x" * disk.size_bytes, is_durable=True)
            for start in range(0, disk.size_bytes, MIB):
                hits = cache.hits
                await disk.read(start, start + MIB)
                assert start < 2 * MIB or cache.hits > hits
                await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
        assert cache.size_bytes <= 10 * MIB

    asyncio.run(check())
