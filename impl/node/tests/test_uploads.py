"""Reading parts while disks fail: any node that has the bytes serves them, and nothing is called lost too early."""

import asyncio
from collections.abc import Sequence
from unittest.mock import Mock

import msgspec
import pytest

from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    DiskFull,
    InternalError,
    NeverWritten,
    NoQuorum,
    ReplacedMeanwhile,
)
from impl.base.model import Head, PartRef, ReplicaSet, Version
from impl.node.parts.uploads import Uploads, unless_replaced
from impl.node.tests.rig import context_of, seen_by
from impl.storage.parts import sha256

PART = b"the bytes of a part"
REF = PartRef(sha256([PART]), len(PART))
HEAD = Head(1, False, "etag", len(PART), "text/plain", 0, None, (REF,), ())
GROUP = ReplicaSet(("n1", "n2", "n3"), 2)
FAILS = InternalError("the disk failed: Input/output error")
MISSING = NeverWritten("there is no such part here")


class Parts:
    """A double of the local part store. `get` returns or raises `held`, and `put` raises `keeping` if it is set."""

    def __init__(self, held: bytes | AmberioError, keeping: AmberioError | None = None) -> None:
        self.kept: list[str] = []
        self.verified = ()
        self._held = held
        self._keeping = keeping

    async def get(self, slot: int, digest: str) -> bytes:
        if isinstance(self._held, AmberioError):
            raise self._held
        return self._held

    async def put(self, slot: int, digest: str, chunks: Sequence[bytes], *, verified: bool = False) -> bool:
        if self._keeping is not None:
            raise self._keeping
        self.kept.append(digest)
        return False


class Others:
    """A double of the other replicas, each of which returns the given bytes or raises the given error."""

    def __init__(self, **responses: bytes | AmberioError) -> None:
        self._responses = responses
        self.sent_bytes = 0

    async def get_part(self, node: str, slot: int, digest: str, timeout_s: float) -> list[bytes]:
        return [await self.get_range(node, slot, digest, range(len(PART)), timeout_s)]

    async def get_range(self, node: str, slot: int, digest: str, span: range, timeout_s: float) -> bytes:
        response = self._responses[node]
        if isinstance(response, AmberioError):
            raise response
        self.sent_bytes += len(span)
        return response[span.start : span.stop]

    def distrust(self, node: str, reason: str) -> None: ...


def read(parts: Parts, others: Others, group: ReplicaSet = GROUP, span: range = range(len(PART))) -> bytes:
    uploads = Uploads(
        context_of(parts=parts, peers=others, topology=seen_by("n1", group)), Mock(), object_bytes_max=1 << 30
    )

    async def whole() -> bytes:
        return b"".join([bytes(piece) async for piece in uploads.read(0, group, HEAD, span.start, span.stop)])

    return asyncio.run(whole())


def test_a_node_that_is_no_replica_fetches_only_its_range_from_a_replica_that_has_the_part() -> None:
    others = Others(n2=MISSING, n3=PART)
    assert read(Parts(MISSING), others, ReplicaSet(("n2", "n3"), 2), range(2, 5)) == PART[2:5]
    assert others.sent_bytes == 3


def test_a_part_that_is_missing_here_is_fetched_and_kept() -> None:
    parts = Parts(MISSING)
    assert read(parts, Others(n2=PART)) == PART
    assert parts.kept == [REF.digest]


@pytest.mark.parametrize("keeping", [DiskFull("no space"), FAILS])
def test_a_disk_that_cannot_keep_a_part_does_not_stand_in_the_way_of_serving_it(keeping: AmberioError) -> None:
    assert read(Parts(MISSING, keeping), Others(n2=PART)) == PART


def test_a_part_on_a_disk_that_fails_is_not_called_lost() -> None:
    with pytest.raises(NoQuorum, match="n1: the disk failed"):
        read(Parts(FAILS), Others(), ReplicaSet(("n1",), 1))
    with pytest.raises(NoQuorum):
        read(Parts(FAILS), Others(n2=MISSING, n3=MISSING))
    with pytest.raises(NoQuorum):
        read(Parts(MISSING), Others(n2=MISSING, n3=FAILS))


def test_a_part_without_an_intact_copy_is_reported_as_lost() -> None:
    with pytest.raises(ChecksumMismatch, match="could not be fetched"):
        read(Parts(ChecksumMismatch("corrupt")), Others(n2=MISSING, n3=b"other bytes"))


NEWER = Head(2, False, "newer", 1, "text/plain", 0, b"x", (), ())
OLDER_VERSION = Version(1, False, "etag", len(PART), "text/plain", 0, None, (REF,), ())


@pytest.mark.parametrize(
    ("now", "raises"),
    [
        (HEAD, ChecksumMismatch),
        (msgspec.structs.replace(NEWER, older=(OLDER_VERSION,)), ReplacedMeanwhile),
        (NEWER, ReplacedMeanwhile),
        (None, ReplacedMeanwhile),
    ],
)
def test_a_missing_part_of_a_replaced_object_is_not_reported_as_corruption(
    now: Head | None, raises: type[AmberioError]
) -> None:
    uploads = Uploads(
        context_of(parts=Parts(MISSING), peers=Others(), topology=seen_by("n1", ReplicaSet(("n1",), 1))),
        Mock(),
        object_bytes_max=1 << 30,
    )

    async def read_head(path: str) -> Head | None:
        return now

    async def whole() -> None:
        body = uploads.read(0, ReplicaSet(("n1",), 1), HEAD, 0, len(PART))
        async for _ in unless_replaced("p", HEAD, body, read_head):
            pytest.fail("there are no bytes")

    with pytest.raises(raises):
        asyncio.run(whole())
