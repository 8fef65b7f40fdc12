import pytest
from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_another_writer_does_not_forge_an_object_that_looks_like_a_corrupt_copy() -> None:
    theirs = {"Body": Content(2, 500), "label_of": "b", "with_digests": True}
    origin = {"url": "s3://sites/a/", "mode": "write_through", "sse": "aws:kms"}
    replay(
        Setup(seed=1, nodes=1, features=("versioning", "exclusive_origins", "foreign_writers")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "root", "operator:AttachExclusive", bucket="photos", **origin),
        Step(4, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 5)),
        Step(5, "bob", "s3:PutObject", Bucket="photos", Key="b", Body=Content(1, 500)),
        Step(6, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs=theirs),
    )
