"""Bugs in objects and uploads that generated sequences have found."""

import pytest

from tracegen.amberio.model.steps import Chosen, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate

UPLOAD = Chosen(2, "UploadId")


@pytest.mark.deep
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


@pytest.mark.deep
def test_the_list_of_uploads_shows_their_checksums() -> None:
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="a", ChecksumAlgorithm="SHA256"),
    )


@pytest.mark.deep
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


@pytest.mark.deep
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


@pytest.mark.deep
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


@pytest.mark.parametrize("put", ["native:PutBlob", "grpc:PutObject"])
def test_a_writer_owns_its_object_through_every_api(put: str) -> None:
    replay(
        Setup(1, features=("acls", "grpc")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos", ObjectOwnership="ObjectWriter"),
        Step(2, "alice", "s3:DeletePublicAccessBlock", Bucket="photos"),
        Step(3, "alice", "s3:PutBucketAcl", Bucket="photos", ACL="public-read-write"),
        Step(4, "bob", put, Bucket="photos", Key="a", Body=b"1"),
    )


@pytest.mark.deep
def test_a_native_delete_on_an_etag_needs_the_right_to_read() -> None:
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:DeletePublicAccessBlock", Bucket="photos"),
        Step(3, "alice", "s3:PutBucketAcl", Bucket="photos", ACL="public-read-write"),
        Step(4, "bob", "native:DeleteBlob", Bucket="photos", Key="a", IfMatch='"0"'),
    )


@pytest.mark.deep
@pytest.mark.parametrize("put", ["s3:PutObject", "native:PutBlob", "s3:UploadPart"])
def test_the_retry_of_the_write_that_filled_a_quota_succeeds(put: str) -> None:
    part = {"UploadId": UPLOAD, "PartNumber": 1} if put == "s3:UploadPart" else {}
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos", ObjectLockEnabledForBucket=True),
        Step(2, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="a"),
        Step(3, "root", "admin:PutBucketQuota", bucket="photos", bytes_max=5),
        Step(4, "alice", put, Bucket="photos", Key="a", Body=b"12345", is_repeated=True).but(**part),
        Step(5, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=b"12345"),
    )


@pytest.mark.deep
def test_a_conditional_copy_may_learn_only_of_a_missing_key_that_its_caller_may_list() -> None:
    only_below_a = {
        **{"Effect": "Deny", "Principal": "*", "Action": "s3:ListBucket", "Resource": ["arn:aws:s3:::photos"]},
        "Condition": {"StringNotLike": {"s3:prefix": "a/*"}},
    }
    copies = [("b", "a/missing"), ("b", "missing"), ("missing", "b")]
    replay(
        Setup(1, 1, ("policies", "copies", "conditions")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:PutObject", Bucket="photos", Key="b"),
        Step(
            3,
            "bob",
            "s3:PutBucketPolicy",
            Bucket="photos",
            Policy={"Version": "2012-10-17", "Statement": [only_below_a]},
        ),
        *(
            Step(
                number,
                "bob",
                "s3:CopyObject",
                CopySource={"Bucket": "photos", "Key": source},
                Bucket="photos",
                Key=key,
                IfMatch="*",
            )
            for number, (source, key) in enumerate(copies, 4)
        ),
    )


@pytest.mark.deep
def test_a_second_permission_may_be_refused_before_something_is_found_missing() -> None:
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/a"}
    source, parts = {"Bucket": "photos", "Key": "b"}, {"Parts": [{"PartNumber": 1, "ETag": '"a"'}]}
    replay(
        Setup(seed=1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutBucketPolicy", Bucket="photos", Policy={"Statement": [denial]}),
        Step(3, "alice", "s3:GetObjectAttributes", Bucket="photos", Key="a", ObjectAttributes=["ETag"]),
        Step(4, "alice", "s3:CopyObject", Bucket="photos", Key="a", CopySource=source, IfMatch="*"),
        Step(
            5,
            "alice",
            "s3:CompleteMultipartUpload",
            Bucket="photos",
            Key="a",
            UploadId="absent",
            MultipartUpload=parts,
            IfMatch="*",
        ),
    )


@pytest.mark.deep
def test_a_plain_delete_outside_buckets_keeps_numbered_versions_under_a_marker() -> None:
    replay(
        Setup(seed=3, nodes=1, features=()),
        Step(1, "root", "native:PutBlob", Bucket="loose", Key="b", Versioned=True),
        Step(2, "root", "native:PutBlob", Bucket="loose", Key="b"),
        Step(3, "root", "native:DeleteBlob", Bucket="loose", Key="b", via="presigned"),
    )
