"""Bugs around the origin, the log and backups that generated sequences have found."""

import pytest

from tracegen.amberio.model.rules.shared import NO_CACHE
from tracegen.amberio.model.steps import Chosen, Content, Document, Moment, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_the_origin_index_does_not_show_the_keys_of_a_former_bucket_to_a_logged_one_of_its_name() -> None:
    replay(
        Setup(1, 1, ("archive", "log_tier")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos-2"),
        Step(2, "bob", "s3:PutObject", Bucket="photos-2", Key="secret"),
        Step(3, "bob", "s3:DeleteObject", Bucket="photos-2", Key="secret"),
        Step(4, "bob", "s3:DeleteBucket", Bucket="photos-2"),
        Step(5, "root", "operator:SetLoggedBuckets", names=["photos-2"]),
        Step(6, "alice", "s3:CreateBucket", Bucket="photos-2"),
        Step(7, "alice", "archive:ListIndex", Bucket="photos-2", Key="", limit=1),
    )


@pytest.mark.deep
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


@pytest.mark.deep
def test_a_recovered_cluster_knows_that_it_has_buckets_in_a_log() -> None:
    replay(
        Setup(1, 1, ("archive", "write_through", "log_tier", "backups", "site_loss")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "admin:ExportConfiguration"),
        Step(3, "root", "operator:LoseSite"),
        Step(4, "root", "operator:GiveUpLog"),
    )


@pytest.mark.deep
def test_a_grpc_client_can_make_a_follower_catch_up() -> None:
    operations = enumerate(6 * ("s3:PutObject", "grpc:HeadObject", "s3:DeleteObject", "grpc:HeadObject"), start=2)
    replay(
        Setup.named(1, 3, "grpc,log_follower"),
        Step(1, "alice", "s3:CreateBucket", Bucket="ledger"),
        *(Step(number, "alice", operation, Bucket="ledger", Key="a") for number, operation in operations),
    )


@pytest.mark.deep
def test_a_streamed_copy_into_a_shared_bucket_gets_the_requested_checksum() -> None:
    source = {"Bucket": "photos", "Key": "a"}
    replay(
        Setup(seed=1, nodes=1, features=("origins",)),
        Step(1, "root", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 300_000)),
        Step(3, "root", "admin:AttachOrigin", bucket="edge-1", url="s3://cloud/"),
        Step(4, "root", "shared:CopyObject", Bucket="edge-1", Key="a", CopySource=source, ChecksumAlgorithm="SHA256"),
    )


@pytest.mark.deep
def test_an_object_is_left_to_the_origin_if_it_has_no_other_version_now() -> None:
    origin: Document = {"url": "s3://sites/one/", "mode": "write_through", "existing": []}
    replay(
        Setup(7700013, 1, ("versioning", "exclusive_origins")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", **origin),
        Step(3, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(4, "bob", "s3:PutObject", Bucket="photos", Key="stays", Body=Content(3, 1)),
        Step(5, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Suspended"}),
        Step(6, "bob", "s3:PutObject", Bucket="photos", Key="stays", Body=Content(4, 1)),
        Step(7, "bob", "s3:PutObject", Bucket="photos", Key="leaves", Body=Content(1, 1)),
        Step(8, "bob", "s3:DeleteObject", Bucket="photos", Key="leaves"),
        Step(9, "bob", "s3:PutObject", Bucket="photos", Key="leaves", Body=Content(2, 1)),
        Step(10, "root", "operator:DetachExclusive", bucket="photos", objects="leave"),
    )


@pytest.mark.deep
def test_the_origin_gets_the_deletes_that_it_missed_while_a_bucket_was_attached() -> None:
    replay(
        Setup(1, 3, ("archive", "write_through", "origins", "versioning", "site_loss")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutObject", Bucket="photos", Key="a"),
        Step(3, "alice", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(4, "alice", "s3:PutObject", Bucket="photos", Key="a"),
        Step(5, "root", "operator:CycleOrigin", bucket="photos", prefix="p", modes=["write_back"], deleted="a"),
        Step(6, "root", "operator:LoseSite"),
    )


@pytest.mark.deep
def test_an_evicted_version_is_not_reported_lost_after_its_key_is_rotated() -> None:
    """The rotating node also ships versions of which it is no replica. Their replicas learn that seconds later."""
    put: Document = {"Bucket": "photos", "ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "payroll"}
    replay(
        Setup.named(1, 3, "write_through,eviction,versioning,key_rotation,membership"),
        Step(1, "root", "operator:ChangeFactor", factor=2),
        Step(2, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(3, "alice", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        *(Step(at, "alice", "s3:PutObject", **put, Key=str(at), Body=Content(at, 70_000)) for at in range(4, 10)),
        Step(10, "root", "operator:AwaitArchive"),
        Step(11, "root", "operator:RotateKey", names=["payroll"], version=2),
    )


@pytest.mark.deep
def test_a_flush_does_not_report_an_object_as_refused_because_its_queue_is_full() -> None:
    """This seed draws a `path_queue_max` of 1. The shipments of an object and of its version then fill the queue."""
    steps = [
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/p/", mode="write_back"),
        Step(3, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Suspended"}),
        Step(4, "bob", "s3:DeleteObject", Bucket="photos", Key="b"),
        Step(5, "bob", "s3:PutObject", Bucket="photos", Key="b", Body=Content(1, 65535)),
    ]
    for at in range(6, 18, 2):
        tags = {"TagSet": [{"Key": "step", "Value": str(at)}]}
        steps.append(Step(at, "bob", "s3:PutObjectTagging", Bucket="photos", Key="b", Tagging=tags))
        steps.append(Step(at + 1, "root", "operator:FlushExclusive", bucket="photos"))
    replay(Setup(9101105, 1, ("versioning", "small_limits", "exclusive_origins", "native_versions")), *steps)


@pytest.mark.deep
def test_a_recovered_version_that_was_shipped_in_parts_is_verified_after_it_is_restored() -> None:
    replay(
        Setup(9104016, 1, ("archive", "write_through", "versioning", "site_loss")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 140_000)),
        Step(4, "root", "operator:LoseSite"),
        Step(5, "root", "admin:RestoreFromOrigin", path="photos/a"),
        Step(6, "root", "admin:ShipToOrigin", path="photos/a"),
    )


@pytest.mark.deep
def test_a_transfer_does_not_overflow_the_queue_of_a_null_version() -> None:
    """This seed draws a `path_queue_max` of 1. The shipment of every other version begins with the null version."""
    replay(
        Setup(9104014, 3, ("versioning", "small_limits", "exclusive_origins", "membership")),
        Step(1, "root", "operator:ChangeFactor", factor=2),
        Step(2, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(3, "bob", "s3:PutObject", Bucket="photos", Key="a"),
        Step(4, "bob", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        *(Step(at, "bob", "s3:PutObject", Bucket="photos", Key="a") for at in range(5, 21)),
        Step(21, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/p/", mode="write_back"),
        Step(22, "root", "operator:DetachExclusive", bucket="photos"),
    )


@pytest.mark.deep
def test_the_model_allows_a_key_to_stay_absent_after_its_prefix_is_evicted() -> None:
    replay(
        Setup(1, 1, ("origins",)),
        Step(1, "root", "admin:AttachOrigin", bucket="edge-1", url="s3://cloud/"),
        Step(2, "root", "admin:WarmCache", bucket="edge-1"),
        Step(3, "root", "cloud:PutObject", Bucket="s3://cloud/", Key="a/b", Body=Content(1, 10)),
        Step(4, "root", "admin:EvictCache", bucket="edge-1", prefix="a"),
    )


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mode", "sse"), [("write_through", "none"), ("write_back", "none"), ("write_back", "aws:kms")]
)
def test_a_sequence_continues_after_altered_shipments_have_quarantined_an_object(mode: str, sse: str) -> None:
    replay(
        Setup(1, 1, ("exclusive_origins", "origin_faults")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/p/", mode=mode, sse=sse),
        Step(3, "root", "fault:origin_alter", target="all", at_s=0, for_s=3, share=1),
        Step(4, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 10)),
        Step(5, "bob", "s3:DeleteObject", Bucket="photos", Key="b"),
        Step(6, "root", "operator:FlushExclusive", bucket="photos"),
        Step(7, "root", "operator:DetachExclusive", bucket="photos"),
    )


@pytest.mark.deep
def test_the_transition_of_a_recovered_object_survives_another_loss_of_the_site() -> None:
    transition = {"Date": Moment(0), "StorageClass": "STANDARD_IA"}
    rule = {"ID": "cold", "Status": "Enabled", "Filter": {"ObjectSizeGreaterThan": 1}, "Transitions": [transition]}
    replay(
        Setup(1, 1, ("lifecycle", "archive", "write_through", "eviction", "site_loss")),
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(5, 1000)),
        Step(3, "root", "operator:LoseSite"),
        Step(4, "bob", "s3:PutBucketLifecycleConfiguration", Bucket="photos", LifecycleConfiguration={"Rules": [rule]}),
        Step(5, "bob", "s3:DeleteBucketLifecycle", Bucket="photos"),
        Step(6, "root", "operator:LoseSite"),
    )


def test_an_administrator_who_may_not_list_a_bucket_is_told_that_a_key_is_missing() -> None:
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "admin:*", "Resource": "*"}]}
    replay(
        Setup(seed=1, nodes=1, features=("users", "administration", "archive")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "iam:CreateUser", UserName="b"),
        Step(3, "root", "iam:PutUserPolicy", UserName="b", PolicyName="b", PolicyDocument=policy),
        Step(4, "root", "iam:CreateAccessKey", UserName="b"),
        Step(5, Chosen(4, "AccessKeyId"), "admin:ShipToOrigin", path="photos/a"),
        Step(6, Chosen(4, "AccessKeyId"), "admin:RestoreFromOrigin", path="photos/a"),
    )


@pytest.mark.deep
def test_a_cached_list_may_lack_the_kind_of_checksum_of_an_object_that_only_a_get_has_shown() -> None:
    replay(
        Setup(seed=1, nodes=1, features=("origins",)),
        Step(1, "root", "admin:AttachOrigin", bucket="edge-1", url="s3://cloud/", ttl_s=3600),
        Step(2, "root", "shared:ListObjectsV2", Bucket="edge-1"),
        Step(3, "root", "cloud:PutObject", Bucket="s3://cloud/", Key="a", Body=Content(0, 140_000)),
        Step(4, "root", "shared:GetObject", Bucket="edge-1", Key="a", Range="bytes=0-0", Extra=NO_CACHE),
        Step(5, "root", "shared:ListObjectsV2", Bucket="edge-1"),
    )
