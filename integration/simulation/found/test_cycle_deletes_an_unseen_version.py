import pytest

from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_the_harness_can_delete_a_version_whose_id_no_response_has_shown() -> None:
    cycle = {"prefix": "cycle", "modes": ["write_through"], "deleted": "a"}
    replay(
        Setup(seed=1, nodes=1, features=("versioning", "archive", "origins", "origin_cycles")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 5)),
        Step(4, "bob", "s3:PutObject", Bucket="photos", Key="a/b", Body=Content(2, 5)),
        Step(5, "bob", "s3:DeleteObjects", Bucket="photos", Delete={"Objects": [{"Key": "a"}], "Quiet": True}),
        Step(6, "root", "operator:CycleOrigin", bucket="photos", **cycle),
    )
