"""The simulated origin: determinism, requests that survive their senders, and each fault."""

import asyncio
import contextvars
import hashlib
import random
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any, TypeVar

import pytest

from impl.base.errors import (
    OriginCorrupted,
    OriginError,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
)
from impl.origin.remote.bucket.labels import WRITE
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.client.link import PROBE_EVERY_S
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.origin import BucketFaults, SimBucket
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.backends.sim.loop import OWNER, SimLoop
from tracegen.core.cluster import ExistingObject

Result = TypeVar("Result")
LIMITS = OriginLimits(part_bytes=100, attempt_s=5, in_flight_max=4, waiting_max=100)
ONCE = replace(LIMITS, attempts_max=1)
PARTS = frozenset({"upload_part"})
LARGE = bytes(range(250)) * 2


class World:
    """A bucket, and the nodes' origins in it."""

    def __init__(self, seed: int = 1) -> None:
        self.loop = SimLoop(100_000)
        self.bucket = SimBucket(self.loop, random.Random(f"{seed}/archive"))
        self._seed = seed

    def origin_bucket(self, node: str = "n1", limits: OriginLimits = LIMITS) -> RemoteBucket:
        draw = random.Random(f"{self._seed}/{node}")
        return open_bucket(self.bucket, node, SimClock(self.loop), draw, limits)

    def run(self, script: Coroutine[Any, Any, Result]) -> Result:
        asyncio.set_event_loop(self.loop)
        try:
            return self.loop.run_until_complete(script)
        finally:
            asyncio.set_event_loop(None)
            assert self.loop.errors == []
            self.loop.let_go()

    def body(self, key: str) -> bytes | None:
        found = self.bucket.objects().get(key)
        return None if found is None else found[1]


async def read(origin_bucket: RemoteBucket, key: str) -> bytes:
    return b"".join([piece async for piece in (await origin_bucket.get(key)).chunks])


# -- determinism


def outcomes(seed: int) -> list[str]:
    """Run three random clients against a faulty origin, and return a log of their results with times."""
    world = World(seed)
    world.bucket.faults = BucketFaults(slow_s=0.3, throttle=0.1, fail=0.1, lose=0.1)
    seen: list[str] = []

    async def client(node: str) -> None:
        origin_bucket = world.origin_bucket(node)
        draw = random.Random(node)
        for turn in range(30):
            key = f"k{draw.randrange(4)}"
            try:
                match draw.randrange(4):
                    case 0:
                        result: object = await origin_bucket.put(key, draw.randbytes(draw.randrange(400)))
                    case 1:
                        result = hashlib.sha256(await read(origin_bucket, key)).hexdigest()
                    case 2:
                        await origin_bucket.delete(key)
                        result = "deleted"
                    case _:
                        result = await origin_bucket.list()
            except OriginError as error:
                result = repr(error)
            seen.append(f"{world.loop.time():.9f} {node} {turn} {result}")

    async def script() -> None:
        await asyncio.gather(*(client(f"n{number}") for number in range(3)))

    world.run(script())
    return [*seen, repr(sorted(world.bucket.objects().items())), repr(sorted(world.bucket.done.items()))]


def test_the_same_seed_gives_the_same_outcomes_at_the_same_times_and_another_does_not() -> None:
    assert outcomes(1) == outcomes(1)
    assert outcomes(1) != outcomes(2)


# -- nodes start and stop


def test_a_request_in_flight_takes_effect_after_its_sender_is_killed() -> None:
    world = World()

    async def script() -> None:
        owner = world.loop.new_owner("n1")
        context = contextvars.copy_context()
        context.run(OWNER.set, owner)
        putting = world.loop.create_task(world.origin_bucket().put("a", b"body"), context=context)
        await asyncio.sleep(0.001)
        assert not world.bucket.requests, "it is on its way"
        world.loop.kill(owner)
        await asyncio.sleep(1)
        assert not putting.done()
        assert await read(world.origin_bucket("n2"), "a") == b"body"
        owner.forget()

    world.run(script())


def test_a_node_that_is_cut_off_gets_no_response_and_the_others_go_on() -> None:
    world = World()
    world.bucket.cut_off.add("n1")

    async def script() -> None:
        with pytest.raises(OriginUnavailable):
            await world.origin_bucket("n1", ONCE).put("a", b"n1")
        await world.origin_bucket("n2", ONCE).put("a", b"n2")
        world.bucket.cut_off.clear()
        assert await read(world.origin_bucket("n1", ONCE), "a") == b"n2"

    world.run(script())


# -- each fault


@pytest.mark.parametrize("outage", ("refuses", "silent"))
def test_nothing_arrives_during_an_outage_and_everything_does_after_it(outage: Any) -> None:
    world = World()
    origin_bucket = world.origin_bucket(limits=ONCE)

    async def script() -> None:
        world.bucket.faults = BucketFaults(outage=outage)
        with pytest.raises(OriginUnavailable):
            await origin_bucket.put("a", b"body")
        with pytest.raises(OriginUnavailable):
            await origin_bucket.list()
        waited_s = world.loop.time()
        assert waited_s >= 2 * LIMITS.attempt_s if outage == "silent" else waited_s < 1
        assert not world.bucket.requests and world.bucket.done["outage"] == 2 and world.body("a") is None
        world.bucket.faults = BucketFaults()
        await origin_bucket.put("a", b"body")
        assert await read(origin_bucket, "a") == b"body"

    world.run(script())


def test_an_outage_that_begins_while_a_request_is_worked_on_loses_the_response() -> None:
    world = World()

    async def script() -> None:
        putting = asyncio.ensure_future(world.origin_bucket(limits=ONCE).put("a", b"body"))
        while not world.bucket.in_flight:  # noqa: ASYNC110 # there is no event to wait for
            await asyncio.sleep(0.001)
        world.bucket.faults = BucketFaults(outage="refuses")
        with pytest.raises(OriginUnavailable):
            await putting
        assert world.body("a") == b"body"

    world.run(script())


@pytest.mark.parametrize("body", (b"small", LARGE), ids=("whole", "in parts"))
def test_a_response_that_is_lost_leaves_the_object_though_put_raised(body: bytes) -> None:
    world = World()
    world.bucket.faults = BucketFaults(lose=1.0, only=frozenset({"put_object", "complete_upload"}))

    async def script() -> None:
        origin_bucket = world.origin_bucket(limits=ONCE)
        for turn in range(10):
            with pytest.raises(OriginUnavailable):
                await origin_bucket.put(f"k{turn}", body)
            assert world.body(f"k{turn}") == body
            assert await read(origin_bucket, f"k{turn}") == body
        assert world.bucket.done["lose"] == 10

    world.run(script())


def test_throttling_refuses_and_says_when_to_retry() -> None:
    world = World()
    world.bucket.faults = BucketFaults(throttle=1.0, retry_after_s=2.0)

    async def script() -> None:
        with pytest.raises(OriginThrottled) as caught:
            await world.origin_bucket(limits=ONCE).put("a", b"body")
        assert caught.value.after_s == 2.0 and world.body("a") is None
        with pytest.raises(OriginThrottled):
            await world.origin_bucket().put("a", b"body")
        assert world.bucket.done["throttle"] == 1 + LIMITS.attempts_max
        assert world.loop.time() >= 2.0 * (LIMITS.attempts_max - 1)

    world.run(script())


def test_failing_parts_make_no_object_and_their_uploads_are_aborted() -> None:
    world = World()

    async def script() -> None:
        origin_bucket = world.origin_bucket(limits=ONCE)
        world.bucket.faults = BucketFaults(fail=1.0, only=PARTS)
        await origin_bucket.put("small", b"small")
        for _ in range(10):
            with pytest.raises(OriginUnavailable):
                await origin_bucket.put("large", LARGE)
        assert world.bucket.requests["upload_part"] == world.bucket.done["fail"] == 10
        assert world.bucket.requests["complete_upload"] == 0 and world.body("large") is None
        assert world.bucket.uploads == 0

    world.run(script())


def test_some_failing_parts_are_sent_again() -> None:
    world = World()
    world.bucket.faults = BucketFaults(fail=0.3, only=PARTS)

    async def script() -> None:
        origin_bucket = world.origin_bucket()
        for _ in range(10):
            await origin_bucket.put("large", LARGE)
        assert await read(origin_bucket, "large") == LARGE
        assert world.bucket.requests["upload_part"] == 50 + world.bucket.done["fail"] > 60

    world.run(script())


def test_about_half_of_the_requests_that_get_a_server_error_take_effect() -> None:
    world = World()
    world.bucket.faults = BucketFaults(fail=1.0)

    async def script() -> None:
        origin_bucket = world.origin_bucket(limits=ONCE)
        for turn in range(40):
            with pytest.raises(OriginUnavailable):
                await origin_bucket.put(f"k{turn}", b"body")
        assert 10 <= len(world.bucket.objects()) <= 30

    world.run(script())


def test_invalid_credentials_are_refused_without_a_retry() -> None:
    world = World()
    world.bucket.faults = BucketFaults(refuse=True)

    async def script() -> None:
        with pytest.raises(OriginRefused):
            await world.origin_bucket().put("a", b"body")
        assert world.bucket.done["refuse"] == 1 and world.body("a") is None

    world.run(script())


def test_corruption_is_found_by_a_whole_read() -> None:
    world = World()

    async def script() -> None:
        origin_bucket = world.origin_bucket()
        await origin_bucket.put("a", LARGE, sha256=hashlib.sha256(LARGE).hexdigest())
        world.bucket.flip_bit("a")
        with pytest.raises(OriginCorrupted):
            await read(origin_bucket, "a")

    world.run(script())


# -- the server's own rules, in virtual time


@pytest.mark.deep
@pytest.mark.parametrize("outage", ("refuses", "silent"))
def test_ten_minutes_of_outage_cost_few_requests_and_end_soon_after_it(outage: Any) -> None:
    world = World()

    async def script() -> None:
        origin_bucket = world.origin_bucket()
        world.bucket.faults = BucketFaults(outage=outage)
        while world.loop.time() < 600:
            with pytest.raises(OriginUnavailable):
                await origin_bucket.put("a", b"body")
            await asyncio.sleep(0.1)
        # failures until the circuit breaker opens, and then only probes
        assert origin_bucket.link.traffic.requests <= 100 + 600 / PROBE_EVERY_S
        world.bucket.faults = BucketFaults()
        healed_s = world.loop.time()
        while world.body("a") is None:
            try:
                await origin_bucket.put("a", b"body")
            except OriginUnavailable:
                await asyncio.sleep(0.1)
        assert world.loop.time() - healed_s <= PROBE_EVERY_S + 1

    world.run(script())


def test_a_node_sends_no_more_requests_at_once_than_it_may() -> None:
    world = World()

    async def script() -> None:
        origin_bucket = world.origin_bucket()
        await asyncio.gather(*(origin_bucket.put(f"k{number}", b"body") for number in range(50)))
        assert len(world.bucket.objects()) == 50
        assert world.bucket.in_flight_most <= LIMITS.in_flight_max and world.bucket.in_flight == 0

    world.run(script())


def test_an_object_that_was_edited_to_another_size_is_not_checked_against_the_digest_that_it_kept() -> None:
    world = World()

    async def script() -> bytes:
        origin_bucket = world.origin_bucket()
        digest = hashlib.sha256(LARGE).hexdigest()
        await origin_bucket.put("a", LARGE, metadata={WRITE: f"0-{len(LARGE)}"}, sha256=digest)
        shipped, _ = world.bucket.objects()["a"]
        world.bucket.hold([ExistingObject("a", b"edited", "text/plain")], shipped.metadata)
        return await read(origin_bucket, "a")

    assert world.run(script()) == b"edited"
