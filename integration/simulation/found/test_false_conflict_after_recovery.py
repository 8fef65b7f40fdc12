from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


def test_a_recovered_site_replaces_an_object_that_was_taken_but_not_a_later_one() -> None:
    ours, theirs = {"Body": Content(1, 5)}, {"Body": Content(2, 5)}
    replay(
        Setup(seed=95, nodes=1, features=("versioning", "exclusive_origins", "foreign_writers", "site_loss")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through"),
        Step(3, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs=theirs, blind=ours),
        Step(4, "root", "operator:LoseSite"),
        Step(5, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=Content(3, 5)),
        Step(6, "root", "operator:LoseSite"),
        Step(7, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs=theirs, blind=ours),
        Step(8, "root", "operator:LoseSite"),
        Step(9, "alice", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(10, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=Content(4, 5)),
    )
