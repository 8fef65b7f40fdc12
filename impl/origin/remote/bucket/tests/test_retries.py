"""The retry budget and the backoff keep their promises for any order of events."""

from hypothesis import given
from hypothesis import strategies as st

from impl.origin.remote.bucket.retries import OriginLimits, RetryBudget, backoff_s

LIMITS = OriginLimits(retry_budget=5, retries_per_response=0.25)


@given(st.lists(st.sampled_from(("take", "answered")), max_size=200))
def test_retries_are_never_more_than_the_budget_and_a_share_of_the_responses(events: list[str]) -> None:
    budget = RetryBudget(LIMITS)
    taken = responses = 0
    for event in events:
        if event == "take":
            taken += budget.take()
        else:
            budget.refill()
            responses += 1
        assert taken <= LIMITS.retry_budget + LIMITS.retries_per_response * responses
        assert 0 <= budget.left <= LIMITS.retry_budget


def test_a_used_up_budget_comes_back_with_responses() -> None:
    budget = RetryBudget(LIMITS)
    assert [budget.take() for _ in range(6)] == [True] * 5 + [False]
    for _ in range(4):
        budget.refill()
    assert [budget.take(), budget.take()] == [True, False]


@given(st.integers(1, 2000), st.floats(0, 1, exclude_max=True))
def test_the_wait_before_a_retry_grows_and_is_bounded(attempt: int, jitter: float) -> None:
    wait_s = backoff_s(LIMITS, attempt, jitter)
    assert 0 <= wait_s <= LIMITS.backoff_max_s
    assert wait_s <= backoff_s(LIMITS, attempt + 1, jitter)
