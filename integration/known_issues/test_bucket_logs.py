"""The right behaviour for the known defects of bucket logs. Each `reason` is a heading in the known issues."""

import pytest

from checker.bucket.log import Reply, Request
from checker.bucket.replay import check_logs
from checker.tests.bucket.logs import ok, versioned
from checker.tla import tlc

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="TLC refuses a bucket's log that names the delete marker of a quiet batch",
)
def test_an_object_returns_when_the_marker_of_a_quiet_batch_is_deleted() -> None:
    log = versioned(
        (Request("PutObject", "k"), ok("A", versions=(("k", "1"),))),
        (Request("DeleteObjects", keys=("k",)), ok()),
        (Request("DeleteObject", "k", versions=("2",)), Reply(204)),
        (Request("GetObject", "k"), ok("A")),
    )
    assert check_logs([log], tlc.locate(), None)[0].status == "accepted"
