"""A part is served only if it matches its digest, whichever way the disk fails."""

import asyncio
import hashlib
import os
import random
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.environment import RealDisk
from impl.base.errors import ChecksumMismatch, DigestMismatch, DiskFull, InternalError, NeverWritten
from impl.base.model import Code, PartRef
from impl.bodies import shard
from impl.config.limits import ADVANCED_DEFAULTS
from impl.config.storage import RS_BACKEND
from impl.storage.layout import DiskLayout
from impl.storage.parts import BlockChecksums, PartStore, ShardStore
from impl.storage.slot_files import SlotFiles
from impl.storage.tests.rig import BadSectors

PART = b"the bytes of a part" * 1000
DIGEST = hashlib.sha256(PART).hexdigest()
SLOT = 3


def parts_of(directory: Path) -> PartStore:
    return PartStore(SlotFiles(DiskLayout(directory), RealDisk()))


def file_of(directory: Path) -> Path:
    return DiskLayout(directory).parts(SLOT) / DIGEST


@settings(max_examples=40, deadline=None)
@given(st.lists(st.binary(max_size=300), max_size=5))
def test_a_part_comes_back_as_it_was_in_whatever_chunks_it_came(
    tmp_path_factory: pytest.TempPathFactory, chunks: Sequence[bytes]
) -> None:
    async def scenario() -> None:
        parts = parts_of(tmp_path_factory.getbasetemp() / "parts")
        digest = hashlib.sha256(b"".join(chunks)).hexdigest()
        await parts.put(SLOT, digest, chunks)
        assert await parts.get(SLOT, digest) == b"".join(chunks)
        assert await parts.put(SLOT, digest, chunks), "storing it again finds it there"
        await parts.close()

    asyncio.run(scenario())


def test_bytes_without_their_digest_are_refused_and_not_stored(tmp_path: Path) -> None:
    async def scenario() -> None:
        parts = parts_of(tmp_path)
        with pytest.raises(DigestMismatch):
            await parts.put(SLOT, DIGEST, [PART[:-1]])
        with pytest.raises(NeverWritten):
            await parts.get(SLOT, DIGEST)

    asyncio.run(scenario())
    assert not [file for file in tmp_path.rglob("*") if file.is_file()]


@pytest.mark.parametrize("damage", ["a bit flipped", "cut short", "longer"])
def test_a_corrupt_part_is_never_served_and_quarantined_and_can_be_rewritten(tmp_path: Path, damage: str) -> None:
    async def scenario() -> None:
        parts = parts_of(tmp_path)
        await parts.put(SLOT, DIGEST, [PART])
        corrupt = {"a bit flipped": bytes([PART[0] ^ 1]) + PART[1:], "cut short": PART[:-1], "longer": PART + b"x"}[
            damage
        ]
        file_of(tmp_path).write_bytes(corrupt)
        with pytest.raises(ChecksumMismatch):
            await parts.get(SLOT, DIGEST)
        assert (tmp_path / "corrupt" / DIGEST).read_bytes() == corrupt
        with pytest.raises(NeverWritten):
            await parts.get(SLOT, DIGEST)
        assert not await parts.put(SLOT, DIGEST, [PART])
        assert await parts.get(SLOT, DIGEST) == PART
        counted = {family.name: family.samples[0].value for family in parts.collect()}
        assert counted["amberio_parts_corrupt"] == 1

    asyncio.run(scenario())


def test_storing_a_part_over_one_that_cannot_be_read_heals_it(tmp_path: Path) -> None:
    async def scenario() -> None:
        disk = BadSectors()
        parts = PartStore(SlotFiles(DiskLayout(tmp_path), disk))
        await parts.put(SLOT, DIGEST, [PART])
        disk.unreadable.add(file_of(tmp_path))
        with pytest.raises(InternalError, match="the disk failed"):
            await parts.get(SLOT, DIGEST)
        assert not await parts.put(SLOT, DIGEST, [PART]), "nobody knows whether it was whole"
        assert await parts.get(SLOT, DIGEST) == PART

    asyncio.run(scenario())


def test_a_write_that_was_torn_by_a_power_cut_is_no_part(tmp_path: Path) -> None:
    async def scenario() -> None:
        parts = parts_of(tmp_path)
        file_of(tmp_path).parent.mkdir(parents=True)
        file_of(tmp_path).with_name(f"{DIGEST}.0123abcd.tmp").write_bytes(PART[:100])
        with pytest.raises(NeverWritten):
            await parts.get(SLOT, DIGEST)
        assert not await parts.put(SLOT, DIGEST, [PART])
        assert await parts.get(SLOT, DIGEST) == PART

    asyncio.run(scenario())


class BrokenDisk(RealDisk):
    """A disk on which every write of a file fails with the given error number."""

    def __init__(self, number: int) -> None:
        self._error = OSError(number, os.strerror(number))

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        raise self._error


@pytest.mark.parametrize(("number", "error"), [(28, DiskFull), (122, DiskFull), (5, InternalError)])
def test_a_failed_write_of_a_part_raises_the_error_for_its_errno(
    tmp_path: Path, number: int, error: type[Exception]
) -> None:
    async def scenario() -> None:
        parts = PartStore(SlotFiles(DiskLayout(tmp_path), BrokenDisk(number)))
        with pytest.raises(error):
            await parts.put(SLOT, DIGEST, [PART])

    asyncio.run(scenario())


def test_storing_an_existing_part_succeeds_on_a_full_disk(tmp_path: Path) -> None:
    async def scenario() -> None:
        await parts_of(tmp_path).put(SLOT, DIGEST, [PART])
        parts = PartStore(SlotFiles(DiskLayout(tmp_path), RealDisk(), has_free_space=lambda _: False))
        assert await parts.put(SLOT, DIGEST, [PART]), "a retry on a disk that has filled up since"
        with pytest.raises(DiskFull):
            await parts.put(SLOT + 1, DIGEST, [PART])

    asyncio.run(scenario())


def test_a_part_is_durable_before_it_has_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[str] = []
    real_fsync, real_replace = os.fsync, Path.replace

    def fsync(descriptor: int) -> None:
        synced = Path(f"/proc/self/fd/{descriptor}").readlink()
        if synced.is_relative_to(tmp_path):  # else it is above, and durable once a process
            steps.append(f"fsync {synced.relative_to(tmp_path)}" if synced.is_dir() else "fsync file")
        real_fsync(descriptor)

    def replace(self: Path, target: Path) -> Path:
        steps.append("rename")
        return real_replace(self, target)

    monkeypatch.setattr(os, "fsync", fsync)
    monkeypatch.setattr(Path, "replace", replace)
    RealDisk().write_durably(tmp_path / "slots/7/part", [PART])
    # a new directory is durable once its parent is
    assert steps == ["fsync .", "fsync slots", "fsync file", "rename", "fsync slots/7"]


@pytest.mark.parametrize("taken_bytes", [1, 7, 10**6])
def test_a_file_is_whole_however_little_each_write_takes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, taken_bytes: int
) -> None:
    def writev(descriptor: int, views: list[memoryview]) -> int:
        assert len(views) <= os.sysconf("SC_IOV_MAX")
        return os.write(descriptor, b"".join(views)[:taken_bytes])

    monkeypatch.setattr(os, "writev", writev)
    chunks = [PART[at : at + at % 3] for at in range(1800)]
    RealDisk().write_durably(tmp_path / "part", chunks)
    assert (tmp_path / "part").read_bytes() == b"".join(chunks)


LONG = random.Random(1).randbytes(3 * ADVANCED_DEFAULTS.checksum_block_bytes + 17)
PLACES = st.integers(0, len(LONG) - 1) | st.sampled_from(
    (
        ADVANCED_DEFAULTS.checksum_block_bytes - 1,
        ADVANCED_DEFAULTS.checksum_block_bytes,
        3 * ADVANCED_DEFAULTS.checksum_block_bytes,
    )
)


@settings(deadline=None)
@given(st.tuples(PLACES, PLACES).map(sorted), PLACES, st.booleans())
def test_a_span_is_served_unless_one_of_its_own_blocks_is_damaged(
    tmp_path_factory: pytest.TempPathFactory, ends: list[int], damaged: int, is_cut_off: bool
) -> None:
    directory, digest = tmp_path_factory.getbasetemp() / "spans", hashlib.sha256(LONG).hexdigest()
    span = range(ends[0], ends[1] + 1)
    rest = b"" if is_cut_off else bytes([LONG[damaged] ^ 1]) + LONG[damaged + 1 :]
    blocks = BlockChecksums(ADVANCED_DEFAULTS).covering(span)
    is_hit = damaged < blocks.stop if is_cut_off else damaged in blocks

    async def scenario() -> None:
        parts = parts_of(directory)
        await parts.put(SLOT, digest, [LONG[: ends[0]], LONG[ends[0] : ends[1]], LONG[ends[1] :]])
        (DiskLayout(directory).parts(SLOT) / digest).write_bytes(LONG[:damaged] + rest)
        assert await parts.get_pieces(SLOT, digest, [span]) == (None if is_hit else {span: LONG[ends[0] : span.stop]})
        await parts.close()

    asyncio.run(scenario())


SHARD = shard.split(PartRef("0" * 64, 2 * len(LONG), Code(2, 0, 1, RS_BACKEND)), [LONG, LONG])[0]
SPAN = range(70_000, 74_096)
PIECE = shard.Piece(SHARD.digests, LONG[SPAN.start : SPAN.stop])


class CountingDisk(RealDisk):
    read_bytes = 0

    def read(self, file: Path, span: range | None = None) -> bytes:
        self.read_bytes += len(content := super().read(file, span))
        return content

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        self.read_bytes += sum(map(len, spans))
        return super().read_spans(file, spans)


def shards_on(disk: RealDisk, directory: Path) -> ShardStore:
    return ShardStore(SlotFiles(DiskLayout(directory), disk), Mock(serving={}), disk, ADVANCED_DEFAULTS)


def test_a_range_for_a_peer_takes_its_own_block_and_is_refused_if_that_is_damaged(tmp_path: Path) -> None:
    async def scenario() -> None:
        disk, digest = CountingDisk(), hashlib.sha256(LONG).hexdigest()
        parts = PartStore(SlotFiles(DiskLayout(tmp_path), disk))
        await parts.put(SLOT, digest, [LONG])
        assert await parts.get_range(SLOT, digest, SPAN) == PIECE.content
        assert disk.read_bytes == ADVANCED_DEFAULTS.checksum_block_bytes
        (DiskLayout(tmp_path).parts(SLOT) / digest).write_bytes(LONG[::-1])
        with pytest.raises(ChecksumMismatch):
            await parts.get_range(SLOT, digest, SPAN)

    asyncio.run(scenario())


def test_a_range_of_a_shard_takes_its_own_block_and_the_header_once_the_shard_is_verified(tmp_path: Path) -> None:
    async def read_bytes(shards: ShardStore) -> int:
        disk.read_bytes = 0
        assert await shards.get_piece(SLOT, SHARD.name, SPAN) == PIECE
        return disk.read_bytes - shard.header_bytes(SHARD.name)

    async def scenario() -> list[int]:
        writer, restarted = shards_on(disk, tmp_path), shards_on(disk, tmp_path)
        await writer.put(SLOT, SHARD.name, [*map(bytes, SHARD.chunks())])
        return [await read_bytes(shards) for shards in (writer, restarted, restarted)]

    disk, block_bytes = CountingDisk(), ADVANCED_DEFAULTS.checksum_block_bytes
    assert asyncio.run(scenario()) == [block_bytes, len(SHARD.content), block_bytes]


@pytest.mark.parametrize("damaged", [0, 150, SPAN.start + 1000])
def test_a_shard_is_quarantined_if_its_header_or_the_range_is_damaged_later(tmp_path: Path, damaged: int) -> None:
    async def scenario() -> None:
        shards, content = shards_on(RealDisk(), tmp_path), bytearray().join(SHARD.chunks())
        await shards.put(SLOT, SHARD.name, [bytes(content)])
        content[damaged] ^= 1
        (DiskLayout(tmp_path).parts(SLOT) / SHARD.name).write_bytes(content)
        with pytest.raises(ChecksumMismatch):
            await shards.get_piece(SLOT, SHARD.name, SPAN)
        assert await shards.missing(SLOT, [SHARD.name]) == [SHARD.name]

    asyncio.run(scenario())
