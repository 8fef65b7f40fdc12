"""Bugs in objects and uploads that generated sequences have found."""

from tracegen.systems.amberio.model.steps import Chosen, Step
from tracegen.systems.amberio.sequences.features import Setup
from tracegen.systems.amberio.sequences.run import replay

UPLOAD = Chosen(2, "UploadId")


def test_an_empty_last_part_is_read_as_empty() -> None:
    parts = [
        {"PartNumber": 1, "ETag": '"827ccb0eea8a706c4c34a16891f84e7b"', "ChecksumCRC32": "y/U6HA=="},
        {"PartNumber": 2, "ETag": '"d41d8cd98f00b204e9800998ecf8427e"', "ChecksumCRC32": "AAAAAA=="},
    ]
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="a", ChecksumAlgorithm="CRC32"),
        Step(3, "alice", "s3:UploadPart", Bucket="photos", Key="a", UploadId=UPLOAD, PartNumber=1, Body=b"12345"),
        Step(4, "alice", "s3:UploadPart", Bucket="photos", Key="a", UploadId=UPLOAD, PartNumber=2, Body=b""),
        Step(
            5,
            "alice",
            "s3:CompleteMultipartUpload",
            Bucket="photos",
            Key="a",
            UploadId=UPLOAD,
            MultipartUpload={"Parts": parts},
        ),
        Step(6, "alice", "s3:GetObject", Bucket="photos", Key="a", PartNumber=2),
    )


def test_the_list_of_uploads_shows_their_checksums() -> None:
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="a", ChecksumAlgorithm="SHA256"),
    )


def test_the_copy_of_a_part_names_the_version_of_its_source() -> None:
    source = {"Bucket": "photos", "Key": "b"}
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos", ObjectLockEnabledForBucket=True),
        Step(2, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="a"),
        Step(3, "alice", "s3:PutObject", Bucket="photos", Key="b", Body=b"12345"),
        Step(
            4, "alice", "s3:UploadPartCopy", Bucket="photos", Key="a", UploadId=UPLOAD, PartNumber=1, CopySource=source
        ),
    )


def test_the_retry_of_an_encrypted_copy_reports_its_checksum() -> None:
    source = {"Bucket": "photos", "Key": "b"}
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutObject", Bucket="photos", Key="b", Body=b"12345"),
        Step(
            3,
            "alice",
            "s3:CopyObject",
            Bucket="photos",
            Key="a",
            CopySource=source,
            SSECustomerKey="a" * 32,
            is_repeated=True,
        ),
    )


def test_a_retried_copy_does_not_name_a_later_version_as_its_source() -> None:
    source = {"Bucket": "photos", "Key": "a"}
    copy = Step(4, "alice", "s3:CopyObject", Bucket="photos", Key="a", CopySource=source, MetadataDirective="REPLACE")
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "alice", "s3:PutObject", Bucket="photos", Key="a"),
        copy.but(is_repeated=True),
    )
