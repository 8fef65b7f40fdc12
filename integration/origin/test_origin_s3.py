"""S3 on a real socket, whose server fails, throttles, lies or goes away: the errors, the objects left, the cost."""

import asyncio
import hashlib
import itertools
from collections.abc import Iterator
from dataclasses import replace
from threading import Event
from typing import Any

import pytest

from impl.base import metrics
from impl.base.errors import (
    NotAtOrigin,
    OriginCorrupted,
    OriginError,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
)
from impl.origin.remote.bucket.interface import OriginBucket
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.tests.moved import assert_moved
from impl.tests.waiting import WAIT_S, until
from integration.origin.buckets import bucket_of, open_moto, open_s3
from integration.support.moto_server import Fault, Moto, running

pytestmark = pytest.mark.gate

PART_BYTES = 100
LIMITS = OriginLimits(part_bytes=PART_BYTES, backoff_s=0.001, backoff_max_s=0.01, attempt_s=20)
ONCE = replace(LIMITS, attempts_max=1)
LARGE = bytes(range(250)) * 2
LARGE_PARTS = 5


@pytest.fixture(scope="module")
def server() -> Iterator[Moto]:
    with running() as moto:
        yield moto


@pytest.fixture
def moto(server: Moto) -> Moto:
    server.reset()
    return server


def in_turn(*faults: Fault | None, of: str = "") -> Any:
    """Apply these faults in turn to requests with `of` in their query; the last one applies for ever."""
    left = itertools.chain(faults[:-1], itertools.repeat(faults[-1]))
    return lambda environ: next(left) if of in environ["QUERY_STRING"] else None


async def read(origin_bucket: OriginBucket, key: str) -> bytes:
    return b"".join([piece async for piece in (await origin_bucket.get(key)).chunks])


def there(moto: Moto, origin_bucket: RemoteBucket, key: str) -> bytes | None:
    """Turn off moto's faults, and return the body that it stores under a key, or None."""
    moto.trouble = lambda _: None
    try:
        return moto.client.get_object(Bucket=bucket_of(origin_bucket), Key=key)["Body"].read()
    except moto.client.exceptions.NoSuchKey:
        return None


def uploads(moto: Moto, origin_bucket: RemoteBucket) -> list[Any]:
    moto.trouble = lambda _: None
    return moto.client.list_multipart_uploads(Bucket=bucket_of(origin_bucket)).get("Uploads", [])


@pytest.mark.deep
@pytest.mark.parametrize("fault", ("throttle", "fail", "cut", "lose"))
def test_transient_failures_are_retried(fault: Fault, moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, LIMITS)
        for work in (
            lambda: origin_bucket.put("a", b"body"),
            lambda: origin_bucket.put("large", LARGE),
            lambda: read(origin_bucket, "a"),
        ):
            moto.trouble = in_turn(fault, fault, None)
            await work()
        assert (await read(origin_bucket, "a"), await read(origin_bucket, "large")) == (b"body", LARGE)
        moto.trouble = in_turn(fault, None)
        assert [each.key for each in (await origin_bucket.list()).objects] == ["a", "large"]
        moto.trouble = in_turn(fault, None)
        await origin_bucket.delete("a")
        assert there(moto, origin_bucket, "a") is None
        await origin_bucket.close()

    asyncio.run(scenario())


@pytest.mark.deep
@pytest.mark.parametrize(
    ("fault", "kind"),
    (
        ("throttle", OriginThrottled),
        ("fail", OriginUnavailable),
        ("cut", OriginUnavailable),
        ("lose", OriginUnavailable),
        ("refuse", OriginRefused),
    ),
)
def test_a_permanent_failure_is_named_after_a_few_attempts(fault: Fault, kind: type[OriginError], moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, LIMITS)
        attempts = 1 if fault == "refuse" else LIMITS.attempts_max
        for work in (
            origin_bucket.put("a", b"body"),
            origin_bucket.get("a"),
            origin_bucket.head("a"),
            origin_bucket.delete("a"),
            origin_bucket.list(),
            origin_bucket.put("a", LARGE),
        ):
            moto.seen.clear()
            moto.trouble = lambda _: fault
            with pytest.raises(kind):
                await work
            asks_why = fault == "refuse" and moto.seen[0].startswith("HEAD")
            assert len(moto.seen) == attempts + asks_why
        moto.trouble = lambda _: None
        await origin_bucket.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("body", (b"body", LARGE), ids=("whole", "in parts"))
def test_a_response_that_is_lost_leaves_the_object_though_put_raised(body: bytes, moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, ONCE)
        moto.trouble = lambda environ: "lose" if is_last_of_put(environ) else None
        with pytest.raises(OriginUnavailable):
            await origin_bucket.put("a", body)
        assert there(moto, origin_bucket, "a") == body and uploads(moto, origin_bucket) == []
        await origin_bucket.close()

    asyncio.run(scenario())


def is_last_of_put(environ: dict[str, Any]) -> bool:
    """Return whether a request creates the object, as PutObject and CompleteMultipartUpload do."""
    query = environ["QUERY_STRING"]
    return (environ["REQUEST_METHOD"] == "PUT" and not query) or (
        environ["REQUEST_METHOD"] == "POST" and "uploadId" in query
    )


def test_a_retried_conditional_put_that_finds_its_own_object_has_an_unknown_outcome(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, LIMITS)
        moto.trouble = in_turn("lose", None)
        with pytest.raises(OriginUnavailable):
            await origin_bucket.put("a", b"body", if_absent=True)
        assert there(moto, origin_bucket, "a") == b"body"
        await origin_bucket.close()

    asyncio.run(scenario())


@pytest.mark.deep
@pytest.mark.parametrize("fault", ("throttle", "fail", "cut", "refuse"))
@pytest.mark.parametrize("part", range(1, LARGE_PARTS + 1))
def test_a_part_that_fails_makes_no_object_and_leaves_no_upload(fault: Fault, part: int, moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, ONCE)
        moto.trouble = in_turn(fault, of=f"partNumber={part}")
        with pytest.raises(OriginError):
            await origin_bucket.put("a", LARGE)
        assert there(moto, origin_bucket, "a") is None and uploads(moto, origin_bucket) == []
        assert origin_bucket.link.uploads_left == 0
        await origin_bucket.close()

    asyncio.run(scenario())


def test_an_upload_that_cannot_be_aborted_is_counted(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, ONCE)
        moto.trouble = in_turn("fail", of="uploadId")
        with pytest.raises(OriginUnavailable):
            await origin_bucket.put("a", LARGE)
        assert origin_bucket.link.uploads_left == 1 == len(uploads(moto, origin_bucket))
        assert_moved(origin_bucket.link, metrics.ORIGIN_UPLOADS_LEFT)
        await origin_bucket.close()

    asyncio.run(scenario())


def test_a_completion_with_status_200_and_an_error_body_is_a_failure(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, ONCE)
        moto.trouble = lambda environ: "unsaid" if is_last_of_put(environ) else None
        with pytest.raises(OriginUnavailable):
            await origin_bucket.put("a", LARGE)
        assert there(moto, origin_bucket, "a") is None and uploads(moto, origin_bucket) == []
        await origin_bucket.close()

    asyncio.run(scenario())


def hold_requests(moto: Moto, query: str = "") -> Event:
    """Keep requests with this text in their query waiting in the server, until the event is set."""
    released = Event()

    def hold(environ: dict[str, Any]) -> None:
        if query in environ["QUERY_STRING"]:
            released.wait(WAIT_S)

    moto.trouble = hold
    return released


def test_a_large_put_that_is_given_up_leaves_no_upload(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, ONCE)
        released = hold_requests(moto, "partNumber=2")
        putting = asyncio.ensure_future(origin_bucket.put("a", LARGE))
        await until(lambda: any("partNumber=2" in seen for seen in moto.seen))
        putting.cancel()
        released.set()
        with pytest.raises(asyncio.CancelledError):
            await putting
        await origin_bucket.close()
        assert there(moto, origin_bucket, "a") is None and uploads(moto, origin_bucket) == []

    asyncio.run(scenario())


def test_a_body_that_is_corrupted_in_transit_fails_the_read(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, LIMITS)
        await origin_bucket.put("a", b"body")
        await origin_bucket.put("large", LARGE, sha256=hashlib.sha256(LARGE).hexdigest())
        for key in ("a", "large"):
            moto.trouble = lambda _: "damage"
            with pytest.raises(OriginCorrupted):
                await read(origin_bucket, key)
        await origin_bucket.close()

    asyncio.run(scenario())


def test_a_missing_bucket_is_not_reported_as_a_missing_object(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = open_s3(moto.url, "no-such-bucket", LIMITS)
        for work in (
            origin_bucket.get("a"),
            origin_bucket.head("a"),
            origin_bucket.put("a", b"body"),
            origin_bucket.put("a", b"body", if_match="etag"),
            origin_bucket.put("a", LARGE),
            origin_bucket.delete("a"),
            origin_bucket.list(),
        ):
            with pytest.raises(OriginRefused):
                await work
        await origin_bucket.close()
        origin_bucket = await open_moto(moto, LIMITS)
        for work in (origin_bucket.get("a"), origin_bucket.head("a")):
            with pytest.raises(NotAtOrigin):
                await work
        await origin_bucket.close()

    asyncio.run(scenario())


def test_an_outage_costs_no_more_requests_than_the_calls_and_the_budget(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, replace(LIMITS, retry_budget=10))
        moto.trouble = lambda _: "fail"
        moto.seen.clear()
        for _ in range(30):
            with pytest.raises(OriginUnavailable):
                await origin_bucket.put("a", b"body")
        assert len(moto.seen) == 30 + 10 == origin_bucket.link.traffic.requests
        moto.trouble = lambda _: None
        await origin_bucket.close()

    asyncio.run(scenario())


@pytest.mark.deep
def test_no_more_requests_are_under_way_than_the_limit(moto: Moto) -> None:
    async def scenario() -> None:
        origin_bucket = await open_moto(moto, replace(LIMITS, in_flight_max=3))
        moto.hold_s = 0.02
        moto.most = 0
        await asyncio.gather(*(origin_bucket.put(f"k{number}", b"body") for number in range(30)))
        assert 2 <= moto.most <= 3
        await origin_bucket.close()

    asyncio.run(scenario())
