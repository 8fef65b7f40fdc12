from tracegen.amberio.model.steps import Chosen, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


def test_the_model_tells_the_markers_of_two_attempts_of_a_batch_apart() -> None:
    credentials = {"access_key_id": "cloud", "secret_access_key": "secret-of-cloud"}
    enabled, marker = {"Status": "Enabled"}, Chosen(3, "VersionId of entry 0")
    replay(
        Setup(seed=1, nodes=1, features=("retries", "origins", "versioned_origins")),
        Step(1, "root", "admin:AttachOrigin", bucket="edge-1", url="s3://cloud/", **credentials),
        Step(2, "root", "cloud:PutBucketVersioning", Bucket="s3://cloud/", VersioningConfiguration=enabled),
        Step(3, "root", "shared:DeleteObjects", Bucket="edge-1", Delete={"Objects": [{"Key": "a"}]}, is_repeated=True),
        Step(4, "root", "shared:DeleteObject", Bucket="edge-1", Key="a", VersionId=marker),
    )
