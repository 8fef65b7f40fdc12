import pytest

from tracegen.amberio.model.steps import Chosen, Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
@pytest.mark.parametrize("operation", ["GetObject", "ListObjectsV2"])
def test_a_warmed_key_survives_an_outage_although_a_repair_has_raced_with_the_warming(operation: str) -> None:
    enabled, newest = {"Status": "Enabled"}, {"Objects": [{"Key": "a", "VersionId": Chosen(4, "VersionId")}]}
    replay(
        Setup(seed=2, nodes=1, features=("origins", "origin_outages", "versioned_origins")),
        Step(1, "root", "admin:AttachOrigin", bucket="edge-1", url="s3://cloud/", ttl_s=3600, serves_stale=True),
        Step(2, "root", "cloud:PutBucketVersioning", Bucket="s3://cloud/", VersioningConfiguration=enabled),
        Step(3, "root", "shared:PutObject", Bucket="edge-1", Key="a", Body=Content(1, 5)),
        Step(4, "root", "shared:PutObject", Bucket="edge-1", Key="a", Body=Content(2, 5)),
        Step(5, "root", "shared:DeleteObjects", Bucket="edge-1", Delete=newest),
        Step(6, "root", "operator:CheckOutage", Bucket="edge-1", Key="a", requests=[(operation, {})]),
    )
