import pytest

from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_either_side_can_win_if_a_delete_marker_from_before_the_attachment_hides_an_object() -> None:
    theirs = {"Body": Content(1, 5)}
    replay(
        Setup(seed=93, nodes=1, features=("versioning", "exclusive_origins", "foreign_writers")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "bob", "s3:DeleteObject", Bucket="photos", Key="a"),
        Step(4, "bob", "s3:DeleteObject", Bucket="photos", Key="b"),
        Step(5, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through"),
        Step(6, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs=theirs),
        Step(7, "root", "operator:WriteAtOrigin", Bucket="photos", Key="b", theirs=theirs, keeps_ours=True),
    )
