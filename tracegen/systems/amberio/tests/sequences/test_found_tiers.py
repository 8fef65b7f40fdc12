"""Bugs around the archive, the log and backups that generated sequences have found."""

from tracegen.systems.amberio.model.steps import Chosen, Document, Step
from tracegen.systems.amberio.sequences.features import Setup
from tracegen.systems.amberio.sequences.run import replay


def test_the_archive_index_does_not_show_the_keys_of_a_hidden_bucket_to_the_new_owner_of_its_name() -> None:
    replay(
        Setup(1, 1, ("archive", "log_tier")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos-2"),
        Step(2, "bob", "s3:PutObject", Bucket="photos-2", Key="secret"),
        Step(3, "root", "operator:SetLoggedBuckets", names=["photos-2"]),
        Step(4, "alice", "s3:CreateBucket", Bucket="photos-2"),
        Step(5, "alice", "archive:ListIndex", Bucket="photos-2", Key="", limit=1),
    )


def test_a_copied_part_is_listed_with_the_time_that_its_response_had() -> None:
    upload: Document = {"Bucket": "photos", "Key": "a", "UploadId": Chosen(3, "UploadId")}
    source = {"Bucket": "photos", "Key": "a"}
    replay(
        Setup(1, 1, ("archive", "log_tier")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutObject", Bucket="photos", Key="a"),
        Step(3, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="a"),
        *(Step(at, "alice", "s3:UploadPartCopy", **upload, PartNumber=at, CopySource=source) for at in range(4, 100)),
    )
