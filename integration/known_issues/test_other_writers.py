"""The defects in docs/known-issues.md that concern other writers at an origin. Each test states the right behaviour."""

import pytest

from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import run_sequence

pytestmark = pytest.mark.gate

ATTACH = Step(4, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through")
TAKE_THEIRS = Step(5, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs={"Body": Content(1, 5)})


def failure_of(*steps: Step) -> str:
    """Create a bucket, take the steps, and return the failure. No step before the last one may fail."""
    setup = Setup.named(1, 1, "versioning,foreign_writers,site_loss")
    result = run_sequence(setup, [Step(1, "bob", "s3:CreateBucket", Bucket="photos"), *steps])
    expect("the last step that was taken", result.steps[-1].number, steps[-1].number)
    return result.failure


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A recovered site forgets which foreign objects it may replace"
)
def test_an_object_that_was_taken_can_be_replaced_after_a_recovery() -> None:
    put = Step(7, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(2, 5))
    assert not failure_of(ATTACH, TAKE_THEIRS, Step(6, "root", "operator:LoseSite"), put)
