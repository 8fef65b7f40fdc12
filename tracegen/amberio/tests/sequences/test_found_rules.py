"""Bugs in the rules of buckets, and in APIs other than S3's REST, that generated sequences have found."""

import pytest

from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay


@pytest.mark.deep
def test_the_response_to_a_form_says_when_the_object_expires() -> None:
    rule = {"ID": "all", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}}
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(
            2, "alice", "s3:PutBucketLifecycleConfiguration", Bucket="photos", LifecycleConfiguration={"Rules": [rule]}
        ),
        Step(3, "alice", "s3:PostObject", Bucket="photos", Key="a", Body=b"1", via="form"),
    )
