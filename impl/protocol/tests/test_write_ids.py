"""A delayed attempt is never applied twice, and ordinary writes to a hot key are not mistaken for one."""

from functools import cache

import pytest

from impl.base.errors import OutcomeUnknown
from impl.base.model import RECENT_WRITES_MAX, Head, vacant
from impl.protocol.change import apply
from impl.protocol.operations import Put
from impl.protocol.write_ids import FINGERPRINT_BYTES, FINGERPRINTS_MIN, Attempt, check_attempt

WRITES = 4 * FINGERPRINTS_MIN
TOMBSTONE_LIFETIME_S = 60


@cache
def heads() -> list[Head | None]:
    """Return the heads of a path, indexed by generation. Write n has the id "n", and happens at millisecond n."""
    made: list[Head | None] = [None]
    for n in range(1, WRITES + 1):
        made.append(apply(Put(str(n), updated_at_ms=n, attempt=Attempt(str(n), n)), made[-1]).head)
    return made


def outcome(attempt: Attempt, found: Head | None, now_ms: int) -> str:
    try:
        check_attempt(attempt, found, now_ms, TOMBSTONE_LIFETIME_S)
    except OutcomeUnknown:
        return "unknown"
    return apply(Put(attempt.write_id), found).outcome


@pytest.mark.parametrize("write", [1, FINGERPRINTS_MIN - RECENT_WRITES_MAX, FINGERPRINTS_MIN - 1, FINGERPRINTS_MIN + 1])
@pytest.mark.parametrize("delay", [0, RECENT_WRITES_MAX - 1])
def test_a_stalled_attempt_is_not_applied_again_however_many_writes_follow(write: int, delay: int) -> None:
    for now in range(write + delay, WRITES):
        expected = "replayed" if now - write < RECENT_WRITES_MAX else "unknown"
        assert outcome(Attempt(str(write), write + delay), heads()[now], now) == expected


def test_an_attempt_that_was_delayed_before_it_arrived_is_recognised_by_its_fingerprint() -> None:
    for now in range(FINGERPRINTS_MIN + 1, WRITES):
        assert outcome(Attempt(str(now - FINGERPRINTS_MIN), now), heads()[now], now) == "unknown"


def test_a_new_write_is_applied_though_hundreds_have_overtaken_it() -> None:
    for now in range(FINGERPRINTS_MIN, WRITES):
        assert outcome(Attempt("new", now - FINGERPRINTS_MIN + 1), heads()[now], now) == "applied"


def test_a_clock_that_was_ahead_does_not_block_the_path() -> None:
    assert outcome(Attempt("new", 1), heads()[WRITES], 2) == "applied"


def test_an_attempt_that_may_have_outlived_a_tombstone_is_not_applied() -> None:
    assert [outcome(Attempt("w", 1), vacant(2), now_ms) for now_ms in (60_000, 60_002)] == ["applied", "unknown"]


def test_the_fingerprints_of_a_path_are_bounded() -> None:
    size_bytes = max(len(head.write_ids.fingerprints) for head in heads() if head and head.write_ids)
    assert size_bytes < (2 * FINGERPRINTS_MIN + RECENT_WRITES_MAX) * FINGERPRINT_BYTES
