"""Sequences that showed bugs in quotas, volumes and the admin API."""

import pytest

from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate

SECTOR = {"start": 0, "end": 512, "content": Content(1, 512)}


@pytest.mark.deep
def test_a_quota_that_is_set_again_counts_what_was_written_without_it() -> None:
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "admin:PutBucketQuota", bucket="photos", objects_max=2),
        Step(3, "alice", "s3:PutObject", Bucket="photos", Key="a"),
        Step(4, "root", "admin:PutBucketQuota", bucket="photos"),
        Step(5, "alice", "s3:PutObject", Bucket="photos", Key="b"),
        Step(6, "root", "admin:PutBucketQuota", bucket="photos", objects_max=2),
        Step(7, "alice", "s3:PutObject", Bucket="photos", Key="c"),
    )


def test_a_delta_that_is_refused_writes_none_of_its_pieces() -> None:
    replay(
        Setup(1),
        Step(1, "root", "admin:CreateVolume", volume="data", size_bytes=1024),
        Step(2, "root", "admin:WriteVolume", volume="data", pieces=[SECTOR, {"start": 1024, "end": 2048}]),
        Step(3, "root", "admin:CompactVolume", volume="data"),
    )


def test_a_volume_does_not_inherit_the_statistics_of_a_deleted_one() -> None:
    replay(
        Setup(1),
        Step(1, "root", "admin:CreateVolume", volume="data", size_bytes=1024),
        Step(2, "root", "admin:WriteVolume", volume="data", pieces=[SECTOR]),
        Step(3, "root", "admin:DeleteVolume", volume="data"),
        Step(4, "root", "admin:CreateVolume", volume="data", size_bytes=1024),
        Step(5, "root", "admin:GetVolumeStatistics", volume="data"),
    )


def test_a_missing_volume_is_not_found_through_any_node() -> None:
    replay(Setup(1, 3), *(Step(number, "root", "admin:AttachVolume", volume="data", node="n1") for number in (1, 2, 3)))


@pytest.mark.deep
def test_a_list_of_traces_is_refused_and_not_unavailable_if_tracing_is_off() -> None:
    replay(Setup(1), Step(1, "root", "admin:ListTraces"))


@pytest.mark.deep
def test_the_durability_of_an_object_shows_the_shards_of_a_version_that_has_left_its_head() -> None:
    replay(
        Setup.named(54, 3, "erasure,versioning"),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutBucketVersioning", Bucket="photos", VersioningConfiguration={"Status": "Enabled"}),
        Step(3, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 70_000)),
        *(Step(number, "alice", "s3:DeleteObject", Bucket="photos", Key="a") for number in range(4, 13)),
        Step(13, "root", "operator:Recode", bucket="photos", code="rs 2+1"),
    )


@pytest.mark.deep
@pytest.mark.parametrize("eviction", ["evicted_bodies", "evicted_bodies,forgotten_registers"])
def test_a_body_that_only_the_origin_has_needs_no_conversion(eviction: str) -> None:
    replay(
        Setup.named(54, 3, f"erasure,exclusive_origins,{eviction}"),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:Recode", bucket="photos", code="replication 3"),
        Step(3, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=Content(1, 70_000)),
        Step(4, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through"),
        Step(5, "root", "operator:FlushExclusive", bucket="photos", finalizes=True, then="EvictCache"),
        Step(6, "root", "operator:Recode", bucket="photos", code="rs 2+1"),
    )


@pytest.mark.deep
def test_the_durability_report_finds_an_object_that_only_the_origin_has() -> None:
    existing = [{"Key": "a", "Body": b"theirs"}]
    replay(
        Setup(1, 1, ("exclusive_origins",)),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(
            2,
            "root",
            "operator:AttachExclusive",
            bucket="photos",
            url="s3://sites/p/",
            mode="write_back",
            existing=existing,
        ),
        Step(3, "root", "admin:GetObjectDurability", path="photos/a"),
        Step(4, "root", "admin:GetObjectDurability", path="photos/missing"),
    )
