"""Requests to an origin are bounded in number, time and retries, and an uncertain outcome is never reported as
certain.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base import metrics
from impl.base.errors import (
    NotAtOrigin,
    OriginChanged,
    OriginError,
    OriginRefused,
    OriginReply,
    OriginThrottled,
    OriginUnavailable,
)
from impl.origin.remote.bucket.retries import WRITES, OriginLimits, RetriedRequests
from impl.origin.remote.bucket.tests.rig import Clock, FixedRandom
from impl.origin.remote.client.link import SILENT_AFTER_S, OriginLink
from impl.tests.moved import assert_moved
from impl.tests.waiting import run_in_idle_time

LIMITS = OriginLimits(attempts_max=4, retry_budget=20, in_flight_max=3)


class Rig:
    """Requests with a simulated clock, and a count of those that were sent."""

    def __init__(self, limits: OriginLimits = LIMITS) -> None:
        self.clock = Clock()
        self.link = OriginLink(self.clock)
        self.requests = RetriedRequests(self.link, limits, self.clock, FixedRandom())
        self.sent = 0

    def responding(self, *outcomes: OriginError | str) -> Callable[[], Awaitable[str]]:
        """Return a request function that gives the outcomes in order, and then repeats the last."""
        left = list(outcomes)

        async def request() -> str:
            self.sent += 1
            outcome = left.pop(0) if len(left) > 1 else left[0]
            if isinstance(outcome, OriginError):
                raise outcome
            return outcome

        return request


def throttled(after_s: float) -> OriginThrottled:
    return OriginThrottled("slow", OriginReply(503, "SlowDown", headers=(("retry-after", f"{after_s:g}"),)))


def test_an_outage_costs_no_more_than_the_calls_and_the_retry_budget() -> None:
    async def scenario() -> None:
        rig = Rig(LIMITS)
        for calls in range(1, 201):
            with pytest.raises(OriginUnavailable):
                await rig.requests.ask("put_object", rig.responding(OriginUnavailable("out")))
            assert rig.sent <= calls + LIMITS.retry_budget
        assert rig.sent == 200 + LIMITS.retry_budget

    run_in_idle_time(scenario())


@pytest.mark.parametrize("refusal", (NotAtOrigin("no"), OriginChanged("no"), OriginRefused("no")), ids=str)
def test_a_refused_request_is_not_retried(refusal: OriginError) -> None:
    async def scenario() -> None:
        rig = Rig()
        for calls in range(1, 51):
            with pytest.raises(type(refusal)):
                await rig.requests.ask("put_object", rig.responding(refusal))
            assert rig.sent == calls

    run_in_idle_time(scenario())


def test_throttling_waits_as_long_as_the_origin_asks() -> None:
    async def scenario() -> None:
        rig = Rig()
        assert await rig.requests.ask("put_object", rig.responding(throttled(3.0), "done")) == "done"
        assert rig.clock.slept == [3.0]
        with pytest.raises(OriginThrottled) as caught:
            await rig.requests.ask("put_object", rig.responding(throttled(LIMITS.backoff_max_s + 1)))
        assert caught.value.after_s == LIMITS.backoff_max_s + 1 and len(rig.clock.slept) == 1
        for _ in range(20):
            with pytest.raises(OriginThrottled):
                await rig.requests.ask("put_object", rig.responding(OriginThrottled("slow")))

    run_in_idle_time(scenario())


LOST, SLOW, GONE, DONE = OriginUnavailable("lost"), OriginThrottled("slow"), NotAtOrigin("gone"), "done"


@given(
    st.sampled_from(("put_object", "delete_object", "complete_upload", "get_object", "upload_part")),
    st.lists(st.sampled_from((LOST, SLOW, GONE, DONE)), min_size=1, max_size=6),
)
def test_a_write_without_a_response_has_an_unknown_outcome_unless_a_retry_succeeds(
    operation: str, outcomes: list[OriginError | str]
) -> None:
    async def scenario() -> None:
        rig = Rig(LIMITS)
        try:
            response: object = await rig.requests.ask(operation, rig.responding(*outcomes))
        except OriginError as error:
            response = error
        seen = [*outcomes, *[outcomes[-1]] * LIMITS.attempts_max][: rig.sent]
        assert rig.sent <= LIMITS.attempts_max
        assert all(outcome in (LOST, SLOW) for outcome in seen[:-1]), "went on after a final answer"
        assert seen[-1] in (GONE, DONE) or rig.sent == LIMITS.attempts_max, "gave up too early"
        if seen[-1] == DONE:
            assert response == DONE
        elif operation in WRITES and LOST in seen:
            assert isinstance(response, OriginUnavailable)
        else:
            assert type(response) is type(seen[-1])

    run_in_idle_time(scenario())


def test_requests_in_flight_and_waiting_requests_are_limited() -> None:
    async def scenario() -> None:
        rig = Rig(replace(LIMITS, waiting_max=5))
        now = most = 0
        is_free = asyncio.Event()

        async def request() -> str:
            nonlocal now, most
            now += 1
            most = max(most, now)
            await is_free.wait()
            now -= 1
            return "done"

        asked = [asyncio.ensure_future(rig.requests.ask("get_object", request)) for _ in range(20)]
        await asyncio.sleep(0.01)
        assert (now, rig.link.waiting, most) == (3, 5, 3)
        assert_moved(rig.link, metrics.ORIGIN_WAITING)
        is_free.set()
        responses = await asyncio.gather(*asked, return_exceptions=True)
        assert most == 3 and responses.count("done") == 8
        assert sum(isinstance(response, OriginThrottled) for response in responses) == 12
        assert (now, rig.link.waiting) == (0, 0)
        assert await rig.requests.ask("get_object", request) == "done", "request slots have leaked"

    run_in_idle_time(scenario())


def test_a_request_without_a_response_ends_in_time_and_gives_its_slot_back() -> None:
    async def scenario() -> None:
        rig = Rig(replace(LIMITS, attempt_s=0.01, attempts_max=2, in_flight_max=1))

        async def never() -> None:
            await asyncio.Event().wait()

        with pytest.raises(OriginUnavailable, match="no answer"):
            await rig.requests.ask("get_object", never)
        assert await rig.requests.ask("get_object", rig.responding("done")) == "done"

    run_in_idle_time(scenario())


def test_a_cancelled_request_gives_its_slot_back() -> None:
    async def scenario() -> None:
        rig = Rig(replace(LIMITS, attempts_max=1, in_flight_max=1))

        async def never() -> None:
            await asyncio.Event().wait()

        with pytest.raises(OriginUnavailable):
            await rig.requests.ask("get_object", rig.responding(OriginUnavailable("out")))
        asked = [asyncio.ensure_future(rig.requests.ask("get_object", never)) for _ in range(3)]
        await asyncio.sleep(0.01)
        for each in asked:
            each.cancel()
        await asyncio.gather(*asked, return_exceptions=True)
        assert await rig.requests.ask("get_object", rig.responding("done")) == "done"
        assert rig.link.waiting == 0

    run_in_idle_time(scenario())


def test_no_request_is_queued_behind_those_that_wait_for_a_silent_origin() -> None:
    async def scenario() -> None:
        rig = Rig(replace(LIMITS, in_flight_max=1))
        waiting = asyncio.ensure_future(rig.requests.ask("get_object", asyncio.Event().wait))
        await asyncio.sleep(0.01)
        with rig.link.breaker.reading():
            rig.clock.s += SILENT_AFTER_S + 1
            with pytest.raises(OriginUnavailable, match="answered none"):
                await asyncio.wait_for(rig.requests.ask("get_object", rig.responding("done")), 1)
        waiting.cancel()

    run_in_idle_time(scenario())


def test_a_request_is_not_retried_while_the_circuit_stays_open() -> None:
    async def scenario() -> None:
        rig = Rig(LIMITS)
        with rig.link.breaker.reading():
            rig.clock.s += SILENT_AFTER_S + 1
            with pytest.raises(OriginUnavailable):
                await rig.requests.ask("get_object", rig.responding(OriginUnavailable("not sent"), "done"))

    run_in_idle_time(scenario())
