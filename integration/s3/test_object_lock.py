"""Object lock as boto3 sees it. The target `model-cluster` has it on several nodes, under faults."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, blob, running, wait_until
from integration.support.names import unique_name
from integration.support.s3_fixtures import outcome, policy_of, refused, who

pytestmark = pytest.mark.gate

NOW = datetime.now(UTC).replace(microsecond=0)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(made := Nodes(tmp_path_factory.mktemp("lock"), 1, preset=presets.S3)):
        yield made


@pytest.fixture(scope="module")
def s3(nodes: Nodes) -> Any:
    return nodes.client()


@pytest.fixture
def bucket(s3: Any) -> str:
    s3.create_bucket(Bucket=(name := unique_name("locked-")), ObjectLockEnabledForBucket=True)
    return name


def retention(mode: str, days: int) -> dict[str, Any]:
    return {"Mode": mode, "RetainUntilDate": NOW + timedelta(days)}


def locked(mode: str, days: int = 2) -> dict[str, Any]:
    return {f"ObjectLock{name}": value for name, value in retention(mode, days).items()}


def by_default(**default: object) -> dict[str, Any]:
    return {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": default}}}


def put(s3: Any, bucket: str, **lock: object) -> dict[str, str]:
    version = s3.put_object(Bucket=bucket, Key="k", Body=b"kept", **lock)["VersionId"]
    return {"Bucket": bucket, "Key": "k", "VersionId": version}


@pytest.mark.deep
@pytest.mark.parametrize("lock", [locked("COMPLIANCE"), {"ObjectLockLegalHoldStatus": "ON"}], ids=["date", "hold"])
def test_no_request_removes_a_locked_version(nodes: Nodes, s3: Any, bucket: str, lock: dict[str, Any]) -> None:
    version = put(s3, bucket, **lock)
    s3.put_object_tagging(**version, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.put_object_acl(**version, ACL="private")
    s3.copy_object(Bucket=bucket, Key="k", CopySource=version)
    assert not lock.keys() & s3.head_object(Bucket=bucket, Key="k").keys()
    s3.delete_object(Bucket=bucket, Key="k")
    with refused("AccessDenied", 403):
        s3.delete_object(**version, BypassGovernanceRetention=True)
    batch = {"Objects": [{"Key": "k", "VersionId": version["VersionId"]}]}
    assert s3.delete_objects(Bucket=bucket, Delete=batch)["Errors"][0]["Code"] == "AccessDenied"
    assert nodes.ask("n1", "DELETE", f"{blob(bucket)}/k?version={version['VersionId']}").code == "ObjectLocked"
    with refused("BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket)
    found = s3.get_object(**version)
    assert found["Body"].read() == b"kept" and lock.items() <= found.items()


def test_a_version_can_be_deleted_once_its_hold_is_lifted_and_its_date_has_passed(s3: Any, bucket: str) -> None:
    version = put(s3, bucket, ObjectLockLegalHoldStatus="ON")
    until = NOW

    def is_retained() -> bool:
        nonlocal until
        until = datetime.now(UTC) + timedelta(seconds=0.5)
        soon = {"Mode": "COMPLIANCE", "RetainUntilDate": until}
        return outcome(s3.put_object_retention, **version, Retention=soon) == "ok"

    wait_until(is_retained)
    s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
    wait_until(lambda: outcome(s3.delete_object, **version) == "ok")
    assert datetime.now(UTC) >= until


def test_locking_reading_a_lock_and_bypassing_it_each_need_their_right(nodes: Nodes, s3: Any, bucket: str) -> None:
    version, other = put(s3, bucket, **locked("GOVERNANCE")), who(nodes, "other")
    usual = ["s3:PutObject", "s3:GetObjectVersion", "s3:DeleteObjectVersion"]
    for actions, expected in ((usual, "AccessDenied"), ([*usual, "s3:*Retention", "s3:*LegalHold"], "ok")):
        allow = {"Effect": "Allow", "Principal": {"AWS": "AKIABOB"}, "Action": actions, "Resource": "/*"}
        s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [allow]))
        assert outcome(other.put_object, Bucket=bucket, Key="k", **locked("COMPLIANCE")) == expected
        assert outcome(other.put_object, Bucket=bucket, Key="k", ObjectLockLegalHoldStatus="ON") == expected
        assert ("ObjectLockMode" in other.head_object(**version)) == (expected == "ok")
        assert outcome(other.delete_object, **version) == "AccessDenied"
        assert outcome(other.delete_object, **version, BypassGovernanceRetention=True) == expected


def test_a_policy_limits_the_retention_in_headers_and_in_bodies(s3: Any, bucket: str) -> None:
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectRetention", "Resource": "/*"}
    too_long = {"Condition": {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "10"}}}
    too_hard = {"Condition": {"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}}}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy_of(bucket, [{**deny, **too_long}, {**deny, **too_hard}]))
    for mode, days, expected in (
        ("GOVERNANCE", 10, "ok"),
        ("GOVERNANCE", 11, "AccessDenied"),
        ("COMPLIANCE", 1, "AccessDenied"),
    ):
        assert outcome(s3.put_object, Bucket=bucket, Key="k", **locked(mode, days)) == expected
        assert outcome(s3.put_object_retention, **put(s3, bucket), Retention=retention(mode, days)) == expected


def test_object_lock_needs_versioning_and_keeps_it(s3: Any) -> None:
    s3.create_bucket(Bucket="plain")
    version, wanted = {"Bucket": "plain", "Key": "k", "VersionId": "null"}, by_default(Mode="COMPLIANCE", Years=1)
    s3.put_object(Bucket="plain", Key="k")
    assert outcome(s3.put_object, Bucket="plain", Key="k", **locked("COMPLIANCE")) == "InvalidRequest"
    assert outcome(s3.get_object_retention, **version) == "InvalidRequest"
    assert outcome(s3.get_object_lock_configuration, Bucket="plain") == "ObjectLockConfigurationNotFoundError"
    assert outcome(s3.create_bucket, Bucket="plain", ObjectLockEnabledForBucket=True) == "BucketAlreadyOwnedByYou"
    assert outcome(s3.put_object_lock_configuration, Bucket="plain", **wanted) == "InvalidBucketState"
    s3.put_bucket_versioning(Bucket="plain", VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket="plain", **wanted)
    assert wanted.items() <= s3.get_object_lock_configuration(Bucket="plain").items()
    with refused("InvalidBucketState", 409):
        s3.put_bucket_versioning(Bucket="plain", VersioningConfiguration={"Status": "Suspended"})
    assert outcome(s3.get_object_retention, **version) == "NoSuchObjectLockConfiguration"
    s3.put_object_legal_hold(**version, LegalHold={"Status": "ON"})
    assert outcome(s3.delete_object, **version) == "AccessDenied"


def test_a_lock_that_makes_no_sense_is_refused_with_the_code_that_clients_expect(s3: Any, bucket: str) -> None:
    for default, code in (
        (by_default(Mode="GOVERNANCE", Days=1, Years=1), "MalformedXML"),
        (by_default(Mode="governance", Days=1), "MalformedXML"),
        (by_default(Mode="GOVERNANCE", Days=0), "InvalidRetentionPeriod"),
        (by_default(Mode="GOVERNANCE", Years=-1), "InvalidRetentionPeriod"),
    ):
        assert outcome(s3.put_object_lock_configuration, Bucket=bucket, **default) == code
    for lock in (locked("COMPLIANCE", -1), locked("abc"), {"ObjectLockMode": "COMPLIANCE"}):
        assert outcome(s3.put_object, Bucket=bucket, Key="k", **lock) == "InvalidArgument"
    assert outcome(s3.put_object_legal_hold, **put(s3, bucket), LegalHold={"Status": "abc"}) == "MalformedXML"
