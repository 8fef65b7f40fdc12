import pytest

from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_a_deletion_at_the_origin_can_be_taken_if_the_older_versions_have_left_the_head() -> None:
    replay(
        Setup(seed=610533166, nodes=1, features=("versioning", "small_limits", "exclusive_origins", "foreign_writers")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_back"),
        *(Step(n, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(n, 5)) for n in range(4, 8)),
        Step(8, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Suspended"}),
        Step(9, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(9, 5)),
        Step(10, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a"),
    )
