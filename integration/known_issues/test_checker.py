"""The right behaviour for the checker's known defects. Each test's `reason` is a heading in docs/known-issues.md."""

from contextlib import suppress

import pytest

from checker.history.formats.events import Malformed, parse_log

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A Jepsen log that is cut inside its last number is read as complete"
)
def test_a_part_of_a_number_is_not_taken_for_the_result_of_a_read() -> None:
    log = "0 :invoke :read nil\n0 :ok :read 12\n"
    with suppress(Malformed):
        assert 1 not in [event.fields.get("value") for event in parse_log(log[:-2])]
