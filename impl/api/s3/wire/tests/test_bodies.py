"""A checked body is either exactly what its client sent, however it was split, or an error.

The oracles are hashlib, zlib and botocore's own checksums.
"""

import asyncio
import base64
import hashlib
from collections.abc import Sequence
from itertools import pairwise

import pytest
from botocore.httpchecksum import (
    CrtCrc32cChecksum,
    CrtCrc32Checksum,
    CrtCrc64NvmeChecksum,
    Sha1Checksum,
    Sha256Checksum,
)
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.access.auth import Payload, PayloadKind
from impl.api.s3.wire import bodies
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, Checksum, Declared
from impl.api.s3.wire.tests.test_chunked import PAYLOADS, encode
from impl.base.errors import BodyCutShort
from impl.base.s3_errors import (
    BadDigest,
    EntityTooLarge,
    InvalidChunkSizeError,
    MaxMessageLengthExceeded,
    MissingContentLength,
    S3Error,
    XAmzContentSHA256Mismatch,
)

UNSIGNED = Payload(PayloadKind.UNSIGNED)
ORACLES = {
    Algorithm.CRC32: CrtCrc32Checksum,
    Algorithm.CRC32C: CrtCrc32cChecksum,
    Algorithm.CRC64NVME: CrtCrc64NvmeChecksum,
    Algorithm.SHA1: Sha1Checksum,
    Algorithm.SHA256: Sha256Checksum,
}
algorithms = st.sampled_from(Algorithm)
wholes = st.binary(max_size=300)
cuts = st.lists(st.integers(0, 300), max_size=8)


class Arriving:
    """A body that arrives in pieces. If `error` is set, it is raised instead of the end."""

    def __init__(self, pieces: Sequence[bytes], size_bytes: int | None, error: Exception | None = None) -> None:
        self.size_bytes = size_bytes
        self.reads = 0
        self._left = list(pieces)
        self._error = error

    async def read(self) -> bytes:
        self.reads += 1
        await asyncio.sleep(0)
        if self._left:
            return self._left.pop(0)
        if self._error is not None:
            raise self._error
        return b""


def cut(whole: bytes, places: Sequence[int]) -> list[bytes]:
    ends = sorted({0, len(whole), *(place % (len(whole) + 1) for place in places)})
    return [whole[start:end] for start, end in pairwise(ends)]


def oracle(algorithm: Algorithm, whole: bytes) -> Checksum:
    return Checksum(algorithm, ORACLES[algorithm]().handle(whole))


def md5(whole: bytes) -> bytes:
    return hashlib.md5(whole).digest()


def exact(whole: bytes) -> Payload:
    return Payload(PayloadKind.EXACT, hashlib.sha256(whole).hexdigest())


def read_to_end(body: CheckedBody) -> bytes:
    async def read() -> bytes:
        pieces = []
        while piece := await body.read():
            pieces.append(piece)
        assert await body.read() == b"", "the end stays the end"
        return b"".join(pieces)

    return asyncio.run(read())


def refused_twice(body: CheckedBody, error: type[Exception]) -> bool:
    """Assert that reading the body raises `error` twice, and return whether it then exposes no digest."""

    async def read() -> bool:
        with pytest.raises(error):
            while await body.read():
                pass
        with pytest.raises(error):
            await body.read()
        return body.md5 == "" and body.checksum is None

    return asyncio.run(read())


@pytest.fixture(params=[1, 64, 1024 * 1024], autouse=True)
def hashed_at_once(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the size thresholds so that bodies are hashed on a thread always, sometimes or never."""
    monkeypatch.setattr(bodies, "HASHED_INLINE_BYTES", request.param)
    monkeypatch.setattr("impl.base.threads.ON_LOOP_BYTES_MAX", request.param // 2)


def without_deadline(examples: int = 60) -> settings:
    return settings(max_examples=examples, deadline=None)


@without_deadline()
@given(wholes, cuts, algorithms, st.booleans())
def test_a_body_comes_out_as_it_came_in_with_its_digests(
    whole: bytes, places: list[int], algorithm: Algorithm, is_declared: bool
) -> None:
    checksum = oracle(algorithm, whole)
    declared = Declared(md5(whole), checksum if is_declared else None)
    arriving = Arriving(cut(whole, places), len(whole))
    body = CheckedBody(arriving, exact(whole), {}, declared, None if is_declared else algorithm)
    assert body.size_bytes == body.announced_bytes == len(whole)
    assert read_to_end(body) == whole
    assert (body.md5, body.checksum) == (md5(whole).hex(), checksum)


@without_deadline()
@given(wholes, st.sampled_from(list(PAYLOADS.values())), st.lists(st.integers(0, 70_000), max_size=8), cuts, algorithms)
def test_a_chunked_body_comes_out_decoded_with_its_trailer_checked(
    whole: bytes, payload: Payload, places: list[int], chunk_places: list[int], algorithm: Algorithm
) -> None:
    chunks = cut(whole, chunk_places)
    chunks[:-1] = [bytes(8191) + chunk for chunk in chunks[:-1]]
    whole = b"".join(chunks)
    has_trailer = payload.kind is not PayloadKind.SIGNED_CHUNKS
    checksum = oracle(algorithm, whole)
    trailer = {algorithm.header: checksum.value} if has_trailer else {}
    wire = encode(chunks, trailer, payload)
    headers = {b"x-amz-decoded-content-length": str(len(whole)).encode(), b"x-amz-trailer": algorithm.header.encode()}
    if not has_trailer:
        del headers[b"x-amz-trailer"]
    declared = Declared(md5(whole), None, algorithm if has_trailer else None)
    body = CheckedBody(Arriving(cut(wire, places), len(wire)), payload, headers, declared)
    assert body.size_bytes == len(whole)
    assert read_to_end(body) == whole
    assert (body.md5, body.checksum) == (md5(whole).hex(), checksum if has_trailer else None)


@without_deadline()
@given(wholes, cuts, algorithms, st.integers(0, 299), st.integers(0, 7))
def test_one_wrong_bit_fails_every_declared_digest_and_reading_on_does_not_help(
    whole: bytes, places: list[int], algorithm: Algorithm, at: int, bit: int
) -> None:
    sent = bytearray(whole or b"x")
    meant = bytes(sent)
    sent[at % len(sent)] ^= 1 << bit
    for payload, declared, error in (
        (UNSIGNED, Declared(md5(meant)), BadDigest),
        (UNSIGNED, Declared(None, oracle(algorithm, meant)), BadDigest),
        (exact(meant), Declared(), XAmzContentSHA256Mismatch),
    ):
        for arriving in (bytes(sent), Arriving(cut(bytes(sent), places), len(sent))):
            assert refused_twice(CheckedBody(arriving, payload, {}, declared), error)


@without_deadline()
@given(wholes, algorithms, algorithms)
def test_a_trailer_that_is_wrong_or_missing_is_refused(whole: bytes, announced: Algorithm, sent: Algorithm) -> None:
    wrong = Checksum(sent, base64.b64encode(bytes(len(oracle(sent, whole).raw))).decode())
    payload = PAYLOADS[PayloadKind.UNSIGNED_CHUNKS_TRAILER]
    headers = {b"x-amz-decoded-content-length": str(len(whole)).encode(), b"x-amz-trailer": announced.header.encode()}
    chunks = [whole] if whole else []
    for trailer in ({}, {sent.header: wrong.value}):
        if trailer and wrong == oracle(sent, whole):
            continue  # the CRC of an empty body is all zeros
        body = CheckedBody(encode(chunks, trailer, payload), payload, headers, Declared(None, None, announced))
        assert refused_twice(body, S3Error)


@without_deadline()
@given(wholes, cuts)
def test_a_truncated_body_fails_on_every_further_read(whole: bytes, places: list[int]) -> None:
    body = CheckedBody(Arriving(cut(whole, places), len(whole) + 1, BodyCutShort("gone")), UNSIGNED, {}, Declared())
    assert refused_twice(body, BodyCutShort)


@without_deadline()
@given(wholes, st.integers(0, 300))
def test_an_oversized_body_is_refused_before_it_is_read(whole: bytes, bytes_max: int) -> None:
    arriving = Arriving([whole] if whole else [], len(whole))
    body = CheckedBody(arriving, UNSIGNED, {}, Declared())
    if len(whole) <= bytes_max:
        body.check_size(bytes_max)
        assert asyncio.run(body.read_all(bytes_max)) == whole
        return
    with pytest.raises(EntityTooLarge):
        body.check_size(bytes_max)
    with pytest.raises(MaxMessageLengthExceeded):
        asyncio.run(body.read_all(bytes_max))
    assert arriving.reads == 0


def test_a_body_without_a_declared_length_is_refused_before_it_is_read() -> None:
    arriving = Arriving([b"x"], None)
    with pytest.raises(MissingContentLength):
        CheckedBody(arriving, UNSIGNED, {}, Declared())
    assert arriving.reads == 0


@pytest.mark.parametrize("payload", PAYLOADS.values())
@pytest.mark.parametrize(("chunk_bytes", "count"), [(8191, 2), (1, 10), (1, 100)])
def test_a_body_is_refused_at_the_chunk_that_follows_one_below_8_kib(
    payload: Payload, chunk_bytes: int, count: int
) -> None:
    wire = encode([bytes(chunk_bytes)] * count, {}, payload)
    lines = Arriving(wire.splitlines(keepends=True), len(wire))
    body = CheckedBody(lines, payload, {b"x-amz-decoded-content-length": b"%d" % (chunk_bytes * count)}, Declared())
    assert refused_twice(body, InvalidChunkSizeError) and lines.reads == 3
