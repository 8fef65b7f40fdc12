"""A rate limit admits exactly its rate, plus a burst of one second's worth of requests."""

from contextlib import suppress
from itertools import accumulate, combinations

from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import RateLimited
from impl.services.admin.rate_limits import RateLimit, RateLimiter


def admitted(per_s: int, pauses_s: list[float]) -> list[float]:
    limiter, times_s = RateLimiter(), []
    for now_s in accumulate(pauses_s):
        limiter.replace({"key": RateLimit(requests_per_s=per_s)}, now_s)  # reading it again refills nothing
        with suppress(RateLimited):
            limiter.admit(("key", "account"), now_s)
            times_s.append(now_s)
    return times_s


@given(st.integers(1, 4), st.lists(st.sampled_from([0, 0, 0.125, 0.5, 8]), min_size=12, max_size=40))
def test_no_interval_has_more_requests_than_the_rate_and_one_burst(per_s: int, pauses_s: list[float]) -> None:
    for (first, from_s), (last, to_s) in combinations(enumerate(admitted(per_s, pauses_s)), 2):
        assert last - first + 1 <= per_s * (to_s - from_s + 1)


def test_refused_requests_take_nothing_from_the_rate() -> None:
    assert admitted(1, [0.25] * 12) == [0.25, 1.25, 2.25]
