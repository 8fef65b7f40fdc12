"""The cache store returns only current values, and stays within its size limit."""

import asyncio
import random
import resource
import threading
from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path

import apsw
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.environment import RealDisk
from impl.config.limits import ADVANCED_DEFAULTS
from impl.config.schema import GIB, KIB, MIB
from impl.origin.cache.disk import file as cache_file
from impl.origin.cache.disk.extents import ExtentFiles
from impl.origin.cache.disk.file import STEP_FILES_MAX, CacheFile, Name
from impl.origin.cache.disk.pins import ChangeLog, PinSpace, Reservation
from impl.origin.cache.disk.steps import STEP_BYTES_MAX, Steps
from impl.origin.cache.disk.store import OFFERS_PER_COPY, CacheStore
from impl.protocol.key_ranges import below
from impl.storage.memory import MemoryDisk, MemoryQuota

PAGE_BYTES = ADVANCED_DEFAULTS.cache_page_bytes
BODY, CONTENT = Name("origin", b"key", "etag", 0), random.Random(1).randbytes(11 * PAGE_BYTES + 7)


class Rig:
    """A cache on an in-memory disk that has `space_bytes` for its extent files."""

    def __init__(self, space_bytes: int = GIB) -> None:
        self.connection, self.disk = apsw.Connection(":memory:"), MemoryDisk(MemoryQuota(space_bytes))
        self.file = CacheFile(self.connection, ExtentFiles(Path("/"), self.disk), 2 * PAGE_BYTES, ChangeLog(1))

    def files(self) -> dict[Path, bytes]:
        return {Path("/", name): self.disk.read(Path("/", name)) for name in self.disk.names_below(Path("/"))}

    def disk_bytes(self) -> int:
        return len(self.connection.serialize("main")) + sum(map(len, self.files().values()))


def bytes_below(directory: Path) -> int:
    return sum(file.stat().st_size for file in directory.rglob("*") if file.is_file())


@pytest.mark.deep
@pytest.mark.parametrize(("key_bytes", "value_bytes"), [(8, 1), (1024, 1), (8, 4200), (8, 64 * KIB), (8, 129 * KIB)])
def test_the_cache_stays_within_its_limit_and_a_scan_does_not_evict_hot_items(key_bytes: int, value_bytes: int) -> None:
    rig, limit_bytes, value = Rig(), 512 * KIB, bytes(value_bytes)
    rig.file.change({BODY: value}, {}, limit_bytes)
    for number in range(3 * limit_bytes // (key_bytes + value_bytes + 100)):
        scanned = BODY._replace(key=b"%0*d" % (key_bytes, number))
        rig.file.change({scanned: value}, {BODY: value_bytes} if number < 2 else {}, limit_bytes)
        pages_read = {scanned.at(at): min(PAGE_BYTES, value_bytes - at) for at in range(0, value_bytes, PAGE_BYTES)}
        rig.file.change({}, pages_read, limit_bytes)
    assert rig.file.evicted_bytes and rig.disk_bytes() <= 1.2 * limit_bytes
    assert bool(rig.files()) == (value_bytes > 2 * PAGE_BYTES)
    assert rig.file.read(BODY, value_bytes) == {BODY: value}


@given(
    st.lists(st.tuples(st.booleans(), st.integers(0, 11), st.integers(1, 12)), min_size=8, max_size=20),
    st.sampled_from(("none", "missing", "empty", "short", "zeros")),
)
def test_pages_are_kept_once_however_they_overlap_and_damage_costs_only_a_refill(
    steps: list[tuple[bool, int, int]], damage: str
) -> None:
    rig, stored = Rig(), set[int]()

    def pages_found(start: int, stop: int) -> list[int]:
        pieces = rig.file.read(BODY.at(start), stop).items()
        assert all(CONTENT.startswith(piece, name.start) for name, piece in pieces)
        return sorted(name.start + at for name, piece in pieces for at in range(0, len(piece), PAGE_BYTES))

    for is_put, first, count in steps:
        start, stop = first * PAGE_BYTES, min((first + count) * PAGE_BYTES, len(CONTENT))
        if is_put:
            rig.file.change({BODY.at(start): CONTENT[start:stop]}, {}, GIB)
            stored.update(range(start, stop, PAGE_BYTES))
        assert pages_found(start, stop) == sorted(at for at in stored if start <= at < stop)
    for file, content in rig.files().items():
        rig.disk.remove(file)
        if damage != "missing":
            left = {"none": content, "empty": b"", "short": content[:PAGE_BYTES], "zeros": bytes(len(content))}
            rig.disk.write(file, left[damage])
    pages_found(0, len(CONTENT))
    rig.file.change({BODY: CONTENT}, {}, GIB)
    assert pages_found(0, len(CONTENT)) == list(range(0, len(CONTENT), PAGE_BYTES))
    assert rig.disk_bytes() <= rig.file.used_bytes + rig.file.spare_bytes <= 1.2 * len(CONTENT)


@pytest.mark.gate
def test_ranges_are_read_only_from_an_intact_extent_that_has_all_of_them() -> None:
    rig, stop = Rig(), 9 * PAGE_BYTES
    rig.file.change({BODY.at(PAGE_BYTES): CONTENT[PAGE_BYTES:stop]}, {}, GIB)

    def read(*offsets: int) -> list[bytes]:
        return rig.file.read_spans(BODY.at(offsets[0]), [range(*pair) for pair in pairwise(offsets)])

    offsets = (2 * PAGE_BYTES + 1, 4 * PAGE_BYTES, stop - 5, stop)
    assert read(0, stop) == read(PAGE_BYTES, stop + 1) == []
    assert read(*offsets) == [CONTENT[start:end] for start, end in pairwise(offsets)]
    ((file, content),) = rig.files().items()
    rig.disk.write(file, content[:-PAGE_BYTES] + bytes(PAGE_BYTES))
    assert read(*offsets) == [] and not rig.files()


@pytest.mark.gate
def test_copies_displace_only_their_share_and_a_used_one_stays() -> None:
    file, limit_bytes, value = Rig().file, 16 * MIB, bytes(3 * PAGE_BYTES)
    own, copies = ([BODY._replace(key=b"%b%d" % (kind, number)) for number in range(85)] for kind in (b"own", b"copy"))
    for name in copies:
        file.change({name: value}, {}, limit_bytes, copies=[name])
    assert 0.9 * limit_bytes < file.copies_bytes <= file.used_bytes
    assert file.usage(BODY.origin).cached_bytes == 0 and not file.extents(BODY.origin, below(""), 100)[0]
    for name in own[:78]:
        file.change({name: value}, {copies[10]: len(value)}, limit_bytes)
    for name in copies[11:]:
        file.change({name: value}, {copies[10]: len(value)}, limit_bytes, copies=[name])
    assert all(file.read(name, len(value)) for name in (*own[:78], copies[10]))
    file.change(dict.fromkeys(own, value), {}, limit_bytes)
    assert 0.03 * limit_bytes < file.copies_bytes <= 0.05 * limit_bytes


@pytest.mark.gate
def test_a_full_cache_stores_few_of_the_copies_that_it_is_offered(tmp_path: Path) -> None:
    async def stored(store: CacheStore, kind: bytes) -> int:
        count = 0
        for name in (BODY._replace(key=b"%b%d" % (kind, number)) for number in range(2 * OFFERS_PER_COPY)):
            store.offer_copy(name, CONTENT)
            count += bool(await store.read(name, len(CONTENT), is_hit=False))
        return count

    async def check() -> None:
        store = CacheStore(tmp_path / "cache.db", RealDisk(), GIB, lambda: GIB, ADVANCED_DEFAULTS)
        assert await stored(store, b"early") == 2 * OFFERS_PER_COPY
        store.reserved_bytes = GIB - store.used_bytes
        await store.put({})
        assert await stored(store, b"late") == 2
        await store.close()

    asyncio.run(check())


def test_an_extent_is_renamed_with_its_file_unless_it_is_damaged_or_would_overlap_another() -> None:
    rig, stop = Rig(), PAGE_BYTES + len(CONTENT)
    to, taken = Name("other", b"k", "v", PAGE_BYTES), Name("other", b"k", "w", PAGE_BYTES)
    rig.file.change({BODY: CONTENT, taken.at(2 * PAGE_BYTES): bytes(PAGE_BYTES)}, {}, GIB)
    files = rig.files()
    assert not rig.file.rename(BODY, taken, stop) and not rig.file.rename(BODY, to, stop + 1)
    assert rig.file.rename(BODY, to, stop) and rig.files() == files
    assert (rig.file.read(BODY, stop), rig.file.read(to, stop)) == ({}, {to: CONTENT})
    assert rig.file.usage(BODY.origin).cached_bytes == 0
    rig.connection.execute("update contents set checksum = 0")
    assert not rig.file.rename(to, BODY, len(CONTENT))


def test_an_extent_that_cannot_be_written_is_reported_and_costs_nothing_else() -> None:
    file, other = Rig(space_bytes=MIB).file, BODY._replace(key=b"other")
    file.change({BODY: CONTENT, other: CONTENT}, {}, GIB)
    assert file.trouble and file.used_bytes < MIB
    assert file.read(BODY, len(CONTENT)) and not file.read(other, len(CONTENT))


@pytest.mark.parametrize("cached", ["value", "zeroblob(length)"])
def test_a_held_block_has_the_given_bytes_even_if_its_cached_row_is_corrupt(cached: str) -> None:
    rig, block = Rig(), CONTENT[:100]
    rig.file.pins = PinSpace({}, MIB, MIB)
    rig.file.reserve("bucket", [Reservation("bucket", "origin", "", MIB)])
    rig.file.change({BODY: block}, {}, GIB)
    rig.connection.execute(f"update contents set value = (select {cached} from items)")
    assert rig.file.hold([(BODY, block)]) == [""]
    rig.file.change({}, {}, 0)
    assert rig.file.read(BODY, len(block)) == {BODY: block}


def test_a_step_is_bounded_and_no_job_overtakes_a_change_or_a_job_that_runs_alone() -> None:
    steps, is_queued, ran = Steps(), threading.Event(), list[str]()

    def change(names: Sequence[str]) -> Sequence[str]:
        ran.append("".join(names))
        return names

    async def run() -> None:
        steps.alone(is_queued.wait)
        steps.change(change, "a", 0).cancel()
        steps.query(partial(ran.append, "query"))
        steps.change(change, "b", 0)
        steps.alone(partial(ran.append, "alone"))
        results = [steps.change(change, name, STEP_BYTES_MAX // 2) for name in "cde"]
        is_queued.set()
        assert await asyncio.gather(*results) == [*"cde"]

    asyncio.run(run())
    assert ran == ["ab", "query", "alone", "cd", "e"]


def test_an_error_during_a_checkpoint_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This needs a real file, because APSW raises each error of a simulated disk, even one that SQLite ignores."""
    monkeypatch.setattr(cache_file, "LOG_BYTES", 256 * KIB)
    in_rows, limits = replace(ADVANCED_DEFAULTS, cache_row_bytes_max=GIB), resource.getrlimit(resource.RLIMIT_FSIZE)
    store = CacheStore(tmp_path / "cache.db", RealDisk(), GIB, lambda: GIB, in_rows)
    store.with_file(lambda file: file.change({BODY: bytes(8 * MIB)}, {}, GIB), None)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4 * MIB, limits[1]))  # The log can grow, but the database cannot.
    try:
        store.with_file(lambda file: file.change({BODY._replace(key=b"other"): bytes(MIB)}, {}, GIB), None)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        store.abandon()
    assert store.trouble == f"{tmp_path}/cache.db: disk I/O error"


async def fill(store: CacheStore, count: int) -> None:
    """Put `count` bodies, assert that the last one (`BODY`) stays cached, and close the store."""
    for number in reversed(range(count)):
        await store.put({BODY._replace(key=BODY.key + b"+" * number): CONTENT})
    for _ in range(8):  # each waits for one step of the store's own work
        assert await store.read(BODY, len(CONTENT)) == {BODY: CONTENT}
    await store.close()


def test_files_that_the_index_has_lost_are_removed_without_further_writes(tmp_path: Path) -> None:
    files = ExtentFiles(tmp_path / "cache", RealDisk())
    for item in range(3 * STEP_FILES_MAX):
        files.write(item, b"orphan")
    asyncio.run(fill(CacheStore(tmp_path / "cache.db", RealDisk(), GIB, lambda: GIB, ADVANCED_DEFAULTS), 1))
    assert len(list(files.items())) == 1


def test_the_cache_is_limited_by_free_space_on_a_small_disk(tmp_path: Path) -> None:
    def free_bytes() -> int:
        return 8 * MIB - bytes_below(tmp_path)

    asyncio.run(fill(CacheStore(tmp_path / "cache.db", RealDisk(), GIB, free_bytes, ADVANCED_DEFAULTS), 20))
    assert 4 * MIB < bytes_below(tmp_path) <= 8 * MIB
