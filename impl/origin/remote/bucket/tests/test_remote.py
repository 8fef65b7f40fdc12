"""An origin over a bucket: parts have a bounded size, no unfinished upload is left behind, and no byte is wrong."""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base import metrics
from impl.base.errors import (
    AmberioError,
    OriginChanged,
    OriginCorrupted,
    OriginUnavailable,
    TooLarge,
)
from impl.origin.remote.bucket.remote import PARTS_MAX, RemoteBucket, cut
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.tests.rig import Clock, FixedRandom, StubBucket
from impl.origin.remote.client.link import OriginLink
from impl.tests.moved import assert_moved

PART_BYTES = 10
LIMITS = OriginLimits(part_bytes=PART_BYTES, attempts_max=1)


def origin_shape_of(bucket: StubBucket, limits: OriginLimits = LIMITS) -> RemoteBucket:
    return RemoteBucket(bucket, OriginLink(Clock()), limits, Clock(), FixedRandom())


async def chunks(*pieces: bytes) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece


@given(st.lists(st.binary(max_size=3 * PART_BYTES), max_size=8), st.booleans())
def test_a_body_is_cut_into_parts_of_one_size_and_the_last_is_known_as_such(pieces: list[bytes], whole: bool) -> None:
    async def scenario() -> None:
        body = b"".join(pieces) if whole else chunks(*pieces)
        parts = [part async for part in cut(body, PART_BYTES)]
        assert b"".join(part for part, _ in parts) == b"".join(pieces)
        assert [is_last for _, is_last in parts] == [False] * (len(parts) - 1) + [True]
        assert all(len(part) == PART_BYTES for part, is_last in parts if not is_last)
        assert 0 < len(parts[-1][0]) <= PART_BYTES or parts == [(b"", True)]

    asyncio.run(scenario())


def test_a_body_is_not_read_further_than_it_is_uploaded() -> None:
    async def scenario() -> None:
        bucket = StubBucket()
        given_bytes = 0

        async def endless() -> AsyncIterator[bytes]:
            nonlocal given_bytes
            for _ in range(200):
                given_bytes += 5
                yield b"12345"

        async def before(operation: str) -> None:
            arrived = PART_BYTES * bucket.asked.count("upload_part")
            assert given_bytes <= arrived + 2 * PART_BYTES

        bucket.before = before
        await origin_shape_of(bucket).put("a", endless())
        assert len(bucket.objects["a"][1]) == 1000

    asyncio.run(scenario())


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", (PARTS_MAX, PARTS_MAX + 1, 3 * PARTS_MAX, 3 * PARTS_MAX + 1))
def test_a_huge_body_has_larger_parts_if_its_size_is_known(size_bytes: int) -> None:
    async def scenario() -> None:
        bucket = StubBucket()
        origin_bucket = origin_shape_of(bucket, replace(LIMITS, part_bytes=1))
        await origin_bucket.put("a", chunks(bytes(size_bytes)), size_bytes=size_bytes)
        assert bucket.asked.count("upload_part") <= PARTS_MAX
        assert len(bucket.objects["a"][1]) == size_bytes

    asyncio.run(scenario())


def test_a_huge_body_of_unknown_size_is_refused_and_nothing_is_left() -> None:
    async def scenario() -> None:
        bucket = StubBucket()
        with pytest.raises(TooLarge):
            await origin_shape_of(bucket, replace(LIMITS, part_bytes=1)).put("a", chunks(bytes(PARTS_MAX + 1)))
        assert not bucket.objects and not bucket.uploads

    asyncio.run(scenario())


@settings(deadline=None)
@given(st.sampled_from(("create_upload", "upload_part", "complete_upload")), st.integers(1, 4), st.booleans())
def test_an_upload_that_fails_anywhere_is_aborted(operation: str, at: int, is_cancelled: bool) -> None:
    async def scenario() -> None:
        bucket = StubBucket()
        origin_bucket = origin_shape_of(bucket)

        async def before(asked: str) -> None:
            if asked == operation and bucket.asked.count(asked) == at:
                if is_cancelled:
                    putting.cancel()
                    await asyncio.sleep(1)
                raise OriginUnavailable("out")

        bucket.before = before
        putting = asyncio.ensure_future(origin_bucket.put("a", bytes(4 * PART_BYTES)))
        try:
            await putting
            assert bucket.objects and at > bucket.asked.count(operation)
        except (OriginUnavailable, asyncio.CancelledError):
            assert not bucket.objects
        await origin_bucket.close()
        assert not bucket.uploads

    asyncio.run(scenario())


def test_an_upload_whose_completion_lost_its_response_is_found_to_be_complete() -> None:
    async def scenario() -> None:
        bucket = StubBucket()
        body = bytes(3 * PART_BYTES)

        async def after(operation: str) -> None:
            if operation == "complete_upload":
                raise OriginUnavailable("the answer was lost")

        bucket.after = after
        origin_bucket = origin_shape_of(bucket, replace(LIMITS, attempts_max=3))
        assert await origin_bucket.put("a", body, sha256=hashlib.sha256(body).hexdigest()) == "etag"
        with pytest.raises(OriginUnavailable):
            # a condition exists to tell writers apart, which equal bytes do not
            await origin_bucket.put("b", body, sha256=hashlib.sha256(body).hexdigest(), if_absent=True)
        assert bucket.objects["b"][1] == body, "it raised, and did it all the same"

    asyncio.run(scenario())


@given(
    st.integers(1, 4 * PART_BYTES).flatmap(lambda size: st.tuples(st.just(size), st.integers(0, 8 * size - 1))),
)
def test_a_flipped_bit_is_never_the_end_of_a_whole_body(where: tuple[int, int]) -> None:
    async def scenario() -> None:
        size_bytes, bit = where
        bucket = StubBucket()
        origin_bucket = origin_shape_of(bucket)
        body = bytes(size_bytes)
        await origin_bucket.put("a", body, sha256=hashlib.sha256(body).hexdigest())
        corrupt = bytearray(body)
        corrupt[bit // 8] ^= 1 << bit % 8
        bucket.objects["a"] = (bucket.objects["a"][0], bytes(corrupt))
        read = b""
        with pytest.raises(OriginCorrupted):
            async for piece in (await origin_bucket.get("a")).chunks:
                read += piece
        assert len(read) < size_bytes and origin_bucket.link.corrupted == 1
        assert_moved(origin_bucket.link, metrics.ORIGIN_CORRUPTED)

    asyncio.run(scenario())


def test_a_read_of_an_object_that_is_deleted_meanwhile_raises_origin_changed() -> None:
    async def scenario() -> None:
        bucket = StubBucket()
        origin_bucket = origin_shape_of(bucket)
        await origin_bucket.put("a", bytes(3 * PART_BYTES))
        fetched = await origin_bucket.get("a")
        await origin_bucket.delete("a")
        with pytest.raises(OriginChanged):
            assert [len(piece) async for piece in fetched.chunks] == []

    asyncio.run(scenario())


def test_a_body_that_cannot_be_read_leaves_nothing_behind() -> None:
    class Broken(AmberioError):
        pass

    async def breaking() -> AsyncIterator[bytes]:
        yield bytes(3 * PART_BYTES)
        raise Broken

    async def scenario() -> None:
        bucket = StubBucket()
        with pytest.raises(Broken):
            await origin_shape_of(bucket).put("a", breaking())
        assert not bucket.objects and not bucket.uploads and "upload_part" in bucket.asked

    asyncio.run(scenario())
