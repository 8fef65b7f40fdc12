"""The retry budget and the circuit breaker keep their promises for any order of events."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from impl.origin.bucket.retries import ArchiveLimits, Breaker, RetryBudget, backoff_s

LIMITS = ArchiveLimits(retry_budget=5, retries_per_response=0.25, failures_max=3, pause_s=1.0, pause_max_s=6.0)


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


events = st.lists(
    st.tuples(
        st.sampled_from((*("admit", "dead") * 4, "alive", "unknown")), st.sampled_from((0.0, 0.0, 0.5, 1.0, 2.0, 7.0))
    ),
    max_size=60,
)
SHOWN = {"alive": True, "dead": False, "unknown": None}


@given(events, st.data())
def test_the_circuit_lets_all_through_or_none_or_one(events: list[tuple[str, float]], data: st.DataObject) -> None:
    breaker = Breaker(replace(LIMITS, failures_max=2))
    now_s = 0.0
    outstanding: list[tuple[int, str]] = []  # with the state in which each was issued
    for event, passes_s in events:
        now_s += passes_s
        before, wait_s = breaker.state, breaker.wait_s(now_s)
        assert wait_s <= LIMITS.pause_max_s
        if event == "admit":
            permit = breaker.admit(now_s)
            is_let = {"closed": True, "half-open": False, "open": wait_s == 0}[before]
            assert (permit is not None) == is_let
            if permit is not None:
                outstanding.append((permit, breaker.state))
        elif outstanding:
            permit, given_in = outstanding.pop(data.draw(st.integers(0, len(outstanding) - 1)))
            breaker.report(permit, now_s, is_alive=SHOWN[event])
            if given_in != before:
                is_as_before = breaker.state == before and breaker.wait_s(now_s) == wait_s
                assert is_as_before, "what was sent in another state says nothing of this one"
            elif before == "half-open":
                assert breaker.state == ("closed" if event == "alive" else "open")
        assert sum(given_in == "half-open" for _, given_in in outstanding) <= 1


def test_failures_in_a_row_open_the_circuit_and_a_response_among_them_does_not() -> None:
    breaker = Breaker(LIMITS)
    for is_alive in (False, False, True, False, False, None):
        report(breaker, 0.0, is_alive=is_alive)
    assert breaker.opened == 0
    report(breaker, 0.0, is_alive=False)
    assert breaker.opened == 1 and breaker.state == "open"


def test_the_pause_doubles_with_each_failed_probe_and_a_response_resets_it() -> None:
    breaker = Breaker(LIMITS)
    for _ in range(LIMITS.failures_max):
        report(breaker, 0.0, is_alive=False)
    now_s = 0.0
    for pause_s in (1.0, 2.0, 4.0, 6.0, 6.0):
        assert breaker.wait_s(now_s) == pause_s
        assert breaker.admit(now_s + pause_s - 0.01) is None
        now_s += pause_s
        report(breaker, now_s, is_alive=False)
    report(breaker, now_s + 6.0, is_alive=True)
    assert breaker.state == "closed"
    for _ in range(LIMITS.failures_max):
        report(breaker, now_s, is_alive=False)
    assert breaker.wait_s(now_s) == LIMITS.pause_s


def test_a_probe_that_nobody_waited_for_makes_way_for_another_at_once() -> None:
    breaker = Breaker(replace(LIMITS, failures_max=1))
    report(breaker, 0.0, is_alive=False)
    report(breaker, 1.0, is_alive=None)
    assert breaker.state == "open" and breaker.opened == 1
    assert breaker.admit(1.0) is not None


@given(st.integers(1, 2000), st.floats(0, 1, exclude_max=True))
def test_the_wait_before_a_retry_grows_and_is_bounded(attempt: int, jitter: float) -> None:
    wait_s = backoff_s(LIMITS, attempt, jitter)
    assert 0 <= wait_s <= LIMITS.backoff_max_s
    assert wait_s <= backoff_s(LIMITS, attempt + 1, jitter)


def report(breaker: Breaker, now_s: float, *, is_alive: bool | None) -> None:
    permit = breaker.admit(now_s)
    assert permit is not None
    breaker.report(permit, now_s, is_alive=is_alive)
