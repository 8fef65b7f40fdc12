import pytest
from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_a_recovered_site_replaces_another_writers_object_once_it_is_read_again() -> None:
    replay(
        Setup(seed=95, nodes=1, features=("exclusive_origins", "foreign_writers", "site_loss")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through"),
        Step(3, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs={"Body": Content(1, 5)}),
        Step(4, "root", "operator:LoseSite"),
        Step(5, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=Content(2, 5)),
    )
