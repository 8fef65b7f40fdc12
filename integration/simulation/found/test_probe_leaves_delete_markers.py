from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


def test_attaching_leaves_no_delete_markers_at_an_origin_with_suspended_versioning() -> None:
    url, key = "s3://sites/no 7+é/", {"access_key_id": "cloud", "secret_access_key": "secret-of-cloud"}
    replay(
        Setup(seed=7, nodes=1, features=("origins",)),
        Step(1, "alice", "cloud:PutBucketVersioning", Bucket=url, VersioningConfiguration={"Status": "Suspended"}),
        Step(2, "root", "admin:AttachOrigin", bucket="edge-1", url=url, **key),
        Step(3, "root", "shared:ListObjectVersions", Bucket="edge-1", Delimiter="b"),  # A marker would show as `.amb`.
    )
