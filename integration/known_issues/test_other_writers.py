"""The defects in docs/known-issues.md that concern other writers at an origin. Each test states the right behaviour."""

import pytest

from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.rules import exclusive
from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import run_sequence

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A recovered site forgets which foreign objects it may replace"
)
def test_an_object_that_was_read_can_be_replaced_after_a_recovery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exclusive, "admitting_reads", lambda _: ())
    steps = [
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through"),
        Step(3, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs={"Body": Content(1, 5)}),
        Step(4, "root", "operator:LoseSite"),
        Step(5, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(2, 5)),
    ]
    result = run_sequence(Setup.named(1, 1, "foreign_writers,site_loss"), steps)
    expect("the last step that was taken", result.steps[-1].number, steps[-1].number)
    assert not result.failure
