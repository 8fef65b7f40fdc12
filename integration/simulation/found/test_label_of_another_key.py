import pytest

from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_an_object_with_the_label_of_another_key_is_a_conflict_after_many_writes() -> None:
    theirs = {"Body": Content(2, 5), "label_of": "a"}
    replay(
        Setup(seed=1, nodes=1, features=("exclusive_origins", "foreign_writers")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_back"),
        Step(3, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 5)),
        Step(4, "root", "operator:CheckLateAttempt", Bucket="photos", writes=16),
        Step(5, "root", "operator:WriteAtOrigin", Bucket="photos", Key="b", theirs=theirs, blind={"Body": b"ours"}),
    )
