"""Replication between two real clusters, of three nodes and of one, each of which is the other's target."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import pytest

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.cluster import Nodes, running, wait_until
from integration.support.iam_cluster import Caller
from integration.support.names import unique_name
from integration.support.presets import KEYS
from integration.support.s3_fixtures import LARGE, outcome, policy_of, refused

pytestmark = pytest.mark.deep

ON = {"Status": "Enabled"}
TOMORROW = datetime.now(UTC).replace(microsecond=0) + timedelta(1)


class Sites(NamedTuple):
    near: Nodes
    far: Nodes
    here: Any
    there: Any


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    near, far = (
        Nodes(tmp_path_factory.mktemp("near"), 3, preset=presets.S3),
        Nodes(tmp_path_factory.mktemp("far"), 1, preset=presets.S3),
    )
    for nodes, other in ((near, far), (far, near)):
        key = {"access_key_id": "AKIAALICE", "secret_access_key": KEYS["AKIAALICE"]}
        url = f"http://127.0.0.1:{other.ports['n1']}"
        target = {"name": "other", "kind": "s3", "url": url, "allow_http": True, "accounts": ["*"], **key}
        nodes.s3 = {"rules": {"deliver_every_s": 0.1, "targets": [target]}}
    with running(near), running(far):
        yield Sites(near, far, near.client(), far.client())


def replicate(s3: Any, bucket: str, to: str, **more: object) -> None:
    rule = {"ID": "all", "Priority": 1, "Filter": {}, "DeleteMarkerReplication": ON, **ON, **more}
    wanted = {"Role": "arn:aws:iam:::role/other", "Rules": [rule | {"Destination": {"Bucket": f"arn:aws:s3:::{to}"}}]}
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=wanted)
    assert s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"] == wanted


@pytest.fixture
def bucket(sites: Sites) -> str:
    """A bucket in each cluster, each replicated to the other."""
    name = unique_name("both-")
    for s3 in (sites.here, sites.there):
        s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
        replicate(s3, name, name)
    return name


def until_status(s3: Any, status: str, **named: str) -> None:
    wait_until(lambda: s3.head_object(**named).get("ReplicationStatus") == status)


def history(s3: Any, bucket: str) -> list[tuple[str, str, datetime, str | None]]:
    """Return the key, id, time and ETag of each version and delete marker, newest first for each key.

    Pages have one entry each, which preserves the order between versions and delete markers.
    """
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, MaxKeys=1)
    versions = [each for page in pages for kind in ("Versions", "DeleteMarkers") for each in page.get(kind, ())]
    return [(each["Key"], each["VersionId"], each["LastModified"], each.get("ETag")) for each in versions]


def described(s3: Any, **named: str) -> dict[str, Any]:
    found = s3.get_object(**named, ChecksumMode="ENABLED")
    found |= {"Body": found["Body"].read(), "Tags": s3.get_object_tagging(**named)["TagSet"]}
    return {name: found[name] for name in found.keys() - {"ResponseMetadata", "ReplicationStatus"}}


@pytest.mark.parametrize("more", [{}, {"ServerSideEncryption": "AES256"}], ids=["plain", "encrypted"])
def test_a_replica_has_the_id_time_bytes_metadata_and_lock_of_its_source(sites: Sites, bucket: str, more: Any) -> None:
    here, named = sites.here, {"Bucket": bucket, "Key": "größe/../a b+c?"}
    about = {"Metadata": {"a": "b  c"}, "ContentType": "image/png", "CacheControl": "no-store", "Tagging": "a=b%20c"}
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": TOMORROW}
    here.put_object(**named, Body=LARGE[:100_000], **about, **lock, **more)
    until_status(here, "COMPLETED", **named)
    until_status(sites.there, "REPLICA", **named)
    assert described(sites.there, **named) == described(here, **named)
    here.put_object_retention(**named, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": TOMORROW + timedelta(1)})
    here.put_object_legal_hold(**named, LegalHold={"Status": "ON"})
    here.delete_object_tagging(**named)
    wait_until(lambda: described(sites.there, **named) == described(here, **named))


def test_both_sides_write_one_key_and_each_id_means_the_same_version_on_both(sites: Sites, bucket: str) -> None:
    """With more versions than a head holds."""
    named, sides = {"Bucket": bucket, "Key": "k"}, (sites.here, sites.there)
    bodies = {}
    for number in range(40):
        bodies[sides[number % 2].put_object(**named, Body=b"%d" % number)["VersionId"]] = b"%d" % number
        if number % 8 == 7:  # an outbox holds only so many changes
            wait_until(
                lambda: all(len(s3.list_object_versions(Bucket=bucket)["Versions"]) == len(bodies) for s3 in sides)
            )
    assert set(history(sites.here, bucket)) == set(history(sites.there, bucket)) and len(bodies) == 40
    held, removed, *_ = bodies
    sites.here.put_object_legal_hold(**named, VersionId=held, LegalHold={"Status": "ON"})
    wait_until(lambda: "ObjectLockLegalHoldStatus" in sites.there.head_object(**named, VersionId=held))
    del bodies[removed]
    for s3 in sides:
        assert outcome(s3.delete_object, **named, VersionId=held) == "AccessDenied"
        s3.delete_object(**named, VersionId=removed)
        ids = [version[1] for version in history(s3, bucket)]
        assert {each: s3.get_object(**named, VersionId=each)["Body"].read() for each in ids} == bodies


def test_an_upload_in_parts_keeps_its_etag_and_does_not_come_back(sites: Sites, bucket: str) -> None:
    there, named = sites.there, {"Bucket": bucket, "Key": "parts"}
    upload = named | {"UploadId": there.create_multipart_upload(**named)["UploadId"]}
    parts = [
        {"PartNumber": number, "ETag": there.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in ((1, LARGE), (5, b"end"))
    ]
    there.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    until_status(there, "COMPLETED", **named)
    assert sites.here.get_object(**named)["Body"].read() == LARGE + b"end"
    sites.here.put_object(**named)  # is sent after anything else of this key would have been
    until_status(sites.here, "COMPLETED", **named)
    assert history(there, bucket) == history(sites.here, bucket) and len(history(there, bucket)) == 2
    assert_moved(sites.far.scrape(), metrics.REPLICATED_BYTES)


def test_only_selected_versions_are_copied_and_no_removal_is(sites: Sites, bucket: str) -> None:
    here, named = sites.here, {"Bucket": bucket, "Key": "k"}
    replicate(here, bucket, bucket, Filter={"Prefix": "k"}, DeleteMarkerReplication={"Status": "Disabled"})
    here.put_object(Bucket=bucket, Key="other")
    first = here.put_object(**named, Body=b"first")
    until_status(here, "COMPLETED", **named)
    here.delete_object(**named, VersionId=first["VersionId"])
    here.delete_object(**named)
    here.put_object(**named, ServerSideEncryption="aws:kms")
    last = here.put_object(**named, Body=b"last")
    until_status(here, "COMPLETED", **named)
    assert [version[1] for version in history(sites.there, bucket)] == [last["VersionId"], first["VersionId"]]


def test_a_version_that_cannot_be_copied_fails_and_holds_up_no_later_one(sites: Sites, bucket: str) -> None:
    here, named = sites.here, {"Bucket": bucket, "Key": "k"}
    replicate(here, bucket, "without-lock")
    held = here.put_object(**named, Body=LARGE[:999_999], ObjectLockLegalHoldStatus="ON")["VersionId"]
    here.put_object(**named)
    sites.there.create_bucket(Bucket="without-lock")
    sites.there.put_bucket_versioning(Bucket="without-lock", VersioningConfiguration=ON)
    until_status(here, "COMPLETED", **named)
    until_status(here, "FAILED", **named, VersionId=held)
    replicate(here, bucket, "nowhere")
    here.put_object(**named)
    here.delete_bucket_replication(Bucket=bucket)
    until_status(here, "FAILED", **named)
    assert outcome(here.get_bucket_replication, Bucket=bucket) == "ReplicationConfigurationNotFoundError"


def test_a_replica_needs_its_right_and_is_applied_once_and_in_order(sites: Sites, bucket: str) -> None:
    def send(actions: list[str], *generations: int) -> list[int]:
        allow = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": "/*"}
        sites.there.delete_public_access_block(Bucket=bucket)
        sites.there.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [allow]))
        stamps = ({"x-amberio-replica-of": f"c/b:{generation}:{generation}"} for generation in generations)
        return [sites.far.ask("n1", "PUT", f"/{bucket}/k", b"x", stamp).status for stamp in stamps]

    assert send(["s3:PutObject"], 1) == [403]
    assert send(["s3:PutObject", "s3:ReplicateObject"], 5, 5, 4, 6) == [200, 412, 412, 200]
    assert len(history(sites.there, bucket)) == 2
    send(["s3:PutObject"])
    assert sites.far.ask("n1", "PUT", f"/{bucket}/k", b"x", {"x-amberio-original": f"7.{0:016} 1"}).status == 403


def test_a_user_cannot_have_rules_write_where_it_may_not(sites: Sites, bucket: str) -> None:
    account = Caller(sites.far, {"AccessKeyId": "AKIAALICE", "SecretAccessKey": KEYS["AKIAALICE"]})
    allow = {"Effect": "Allow", "Action": ["s3:*ReplicationConfiguration", "s3:PutBucketLogging"], "Resource": "*"}
    more = [
        allow | {"Action": "iam:PassRole", "Resource": "arn:aws:iam::*:role/other"},
        allow | {"Action": "s3:PutObject"},
    ]
    limited, trusted = account.user("limited", allow).s3, account.user("trusted", allow, *more).s3
    with refused("AccessDenied"):
        replicate(limited, bucket, bucket)
    replicate(trusted, bucket, bucket)
    logs = {"Bucket": bucket, "BucketLoggingStatus": {"LoggingEnabled": {"TargetBucket": bucket, "TargetPrefix": ""}}}
    assert [outcome(s3.put_bucket_logging, **logs) for s3 in (limited, trusted)] == ["AccessDenied", "ok"]


def test_changes_outlast_a_dead_destination_and_the_node_that_took_them(sites: Sites, bucket: str) -> None:
    sites.far.kill("n1")
    s3 = sites.near.client("n3")
    for key in "abcdef":
        s3.put_object(Bucket=bucket, Key=key, Body=b"first")
        s3.delete_object(Bucket=bucket, Key=key)
        s3.put_object(Bucket=bucket, Key=key, Body=b"last")
        until_status(s3, "PENDING", Bucket=bucket, Key=key)
    sites.near.kill("n3")
    sites.far.start()
    expected, there = history(sites.here, bucket), sites.far.client()
    wait_until(lambda: history(there, bucket) == expected)
    sites.near.start("n3")
