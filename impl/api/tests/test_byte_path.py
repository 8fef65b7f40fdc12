"""The cost of a body between the S3 layer and the disk: bytes hashed, hand-offs to threads, and fsyncs."""

import asyncio
import hashlib
import os
import random
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final
from unittest.mock import Mock

import pytest

from impl.access.auth import Payload, PayloadKind
from impl.api.http.body import BodyStream
from impl.api.s3.wire import checksums
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, Declared
from impl.base.environment import RealDisk
from impl.base.errors import ChecksumMismatch
from impl.base.model import Head, ReplicaSet
from impl.base.threads import Threads
from impl.base.transport import SMALL_BYTES_MAX
from impl.config.limits import AdvancedSettings
from impl.node.parts.uploads import Uploads
from impl.node.tests.rig import context_of, seen_by
from impl.storage.layout import DiskLayout
from impl.storage.parts import PartStore
from impl.storage.slot_files import SlotFiles

MIB: Final = 1024 * 1024
GROUP: Final = ReplicaSet(("n1",), 1)
BODY: Final = random.Random(1).randbytes(MIB)
sha256: Final = hashlib.sha256
DIGEST: Final = sha256(BODY).hexdigest()


@pytest.fixture
def costs(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    counts: Counter[str] = Counter()

    class Sha256:
        def __init__(self, piece: bytes = b"") -> None:
            self._hasher = sha256(piece)  # only etags, which are short, are hashed in one call
            self.digest, self.hexdigest = self._hasher.digest, self._hasher.hexdigest

        def update(self, piece: bytes) -> None:
            counts["hashed_bytes"] += len(piece)
            self._hasher.update(piece)

    def counted(name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        return lambda *arguments: counts.update([name]) or call(*arguments)

    monkeypatch.setattr(hashlib, "sha256", Sha256)
    monkeypatch.setitem(checksums._HASHERS, Algorithm.SHA256, Sha256)
    for executor in (ThreadPoolExecutor, Threads):
        monkeypatch.setattr(executor, "submit", counted("hand_offs", executor.submit))
    for name in ("fsync", "writev", "pread"):
        monkeypatch.setattr(os, name, counted(name, getattr(os, name)))
    return counts


class OneNode:
    def __init__(self, directory: Path, part_bytes: int = 8 * MIB) -> None:
        advanced = AdvancedSettings(part_bytes=part_bytes)
        self.file = DiskLayout(directory).parts(0) / DIGEST
        self.parts = PartStore(SlotFiles(DiskLayout(directory), RealDisk()), advanced=advanced)
        context = context_of(advanced, topology=seen_by("n1", GROUP), parts=self.parts, peers=None)
        self._uploads = Uploads(context, Mock(), object_bytes_max=len(BODY))

    async def put(self, body: bytes, is_signed: bool = False) -> Head:
        stream = BodyStream(len(body), len(body), lambda _: None)
        stream.feed(body[:SMALL_BYTES_MAX])  # This much arrives with the head, and the rest as one block.
        stream.feed(body[SMALL_BYTES_MAX:])
        stream.feed_end()
        payload = Payload(PayloadKind.EXACT, sha256(body).hexdigest()) if is_signed else Payload(PayloadKind.UNSIGNED)
        stored = await self._uploads.store(CheckedBody(stream, payload, {}, Declared(), Algorithm.CRC64NVME), 0, GROUP)
        return Head(1, False, stored.etag, stored.size_bytes, "text/plain", 0, None, stored.parts, ())

    async def get(self, head: Head, start: int = 0, end: int = MIB) -> bytes:
        return b"".join([piece async for piece in self._uploads.read(0, GROUP, head, start, end)])


@pytest.mark.parametrize("part_bytes", [MIB, 8 * MIB])
@pytest.mark.parametrize(("is_signed", "hand_offs"), [(False, 3), (True, 2)])
def test_a_body_of_one_part_is_hashed_once_written_once_and_synced_twice(
    tmp_path: Path, costs: Counter[str], part_bytes: int, is_signed: bool, hand_offs: int
) -> None:
    async def scenario() -> None:
        node = OneNode(tmp_path, part_bytes)
        await node.put(BODY[::-1])  # creates the slot's directories
        costs.clear()
        head = await node.put(BODY, is_signed)
        assert [ref.digest for ref in head.parts] == [DIGEST]
        assert await node.parts.missing(0, [DIGEST]) == []  # as a replica does before it accepts the head
        assert costs == {"hashed_bytes": MIB, "hand_offs": hand_offs + 1, "writev": 1, "fsync": 2}

    asyncio.run(scenario())


@pytest.mark.parametrize("part_bytes", [MIB // 2, MIB - 1, MIB])
def test_a_signature_changes_neither_the_parts_of_a_body_nor_its_etag(tmp_path: Path, part_bytes: int) -> None:
    async def scenario() -> None:
        node = OneNode(tmp_path, part_bytes)
        assert await node.put(BODY, is_signed=True) == await node.put(BODY)

    asyncio.run(scenario())


def test_reads_need_no_sha256_and_from_the_third_on_no_disk(tmp_path: Path, costs: Counter[str]) -> None:
    async def scenario() -> None:
        node = OneNode(tmp_path)
        head = await node.put(BODY)
        from_disk = {"hand_offs": 1, "pread": 4}
        for expected in (from_disk, from_disk, {}):
            costs.clear()
            assert await node.get(head) == BODY
            assert costs == expected
        assert await node.get(head, MIB // 4, MIB - 1) == BODY[MIB // 4 : -1]
        assert costs == {"hand_offs": 1, "pread": 1}, "only the piece that is cut short is read"

    asyncio.run(scenario())


def test_memory_hides_no_corruption_from_the_scrubber_nor_a_lost_part_from_readers(tmp_path: Path) -> None:
    async def scenario() -> None:
        node = OneNode(tmp_path)
        head = await node.put(BODY)
        for _ in range(2):
            await node.get(head)
        node.file.write_bytes(bytes(MIB))
        assert await node.get(head) == BODY
        with pytest.raises(ChecksumMismatch):
            await node.parts.check(0, DIGEST)
        with pytest.raises(ChecksumMismatch):
            await node.get(head)

    asyncio.run(scenario())
