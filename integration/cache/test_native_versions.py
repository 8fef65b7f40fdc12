"""An origin with versioning and object lock keeps each version as current objects, with its lock."""

import random
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from botocore.credentials import Credentials

from integration.support.attached import ORIGIN_SECRET, Attached, BucketClient, refusal
from integration.support.cluster import Nodes, boto_client, running, wait_until
from integration.support.moto_server import Moto
from integration.support.names import unique_name
from integration.support.other_stores import minio
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep
LARGE = 2 << 20
BODIES, RECORDS = ".amberio/bodies/", ".amberio/versions/"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    more = {"archive": {"request_lifetime_s": 6}}
    with running(Nodes(tmp_path_factory.mktemp("nodes"), 1, preset=ADMINISTERED, more=more)) as cluster:
        yield cluster
        assert "Traceback" not in cluster.log("n1")


@pytest.fixture(scope="module", params=["moto", pytest.param("minio", marks=pytest.mark.clients)])
def store(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    if request.param == "moto":
        yield request.getfixturevalue("origin_server").client
    else:
        with minio(tmp_path_factory.mktemp("minio"), "key", ORIGIN_SECRET) as port:
            yield boto_client("s3", f"http://127.0.0.1:{port}", Credentials("key", ORIGIN_SECRET))


@pytest.fixture
def bucket(nodes: Nodes, store: Any) -> Attached:
    name = unique_name("locked-")
    made = Attached(nodes, name, BucketClient(store, name))
    for side in (made.origin, made.clients[0]):
        side.create_bucket(ObjectLockEnabledForBucket=True)
    made.admin("PUT origin", **made.settings(), mode="write_through")
    wait_until(lambda: not made.admin("GET cache").get("transfer"))
    return made


def native(bucket: Attached, prefix: str) -> list[dict[str, str]]:
    found = bucket.origin.list_object_versions(Prefix=prefix).get("Versions", ())
    return [{"Key": each["Key"], "VersionId": each["VersionId"]} for each in found]


def bodies(bucket: Attached, prefix: str) -> list[bytes]:
    return [bucket.origin.get_object(**each)["Body"].read() for each in native(bucket, prefix)]


def test_an_older_version_is_stored_once_until_it_is_deleted(bucket: Attached) -> None:
    client, written = bucket.clients[0], {}
    for body in map(random.randbytes, (9 << 20, 999, LARGE)):
        written[client.put_object(Key="k", Body=body)["VersionId"]] = body
        client.put_object_tagging(Key="k", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    client.delete_object(Key="k")
    assert native(bucket, "k") == []
    assert bodies(bucket, BODIES)[::-1] == [body for body in written.values() if len(body) >= LARGE]
    bucket.evict_versions()
    assert {version: client.get("k", VersionId=version) for version in written} == written
    for version in list(written)[:2]:
        client.delete_object(Key="k", VersionId=version)
    wait_until(lambda: len(native(bucket, RECORDS)) == 2)
    assert bodies(bucket, BODIES) == [body]


@pytest.mark.parametrize("size_bytes", [999, LARGE])
def test_the_origin_itself_refuses_to_delete_a_locked_version(bucket: Attached, size_bytes: int) -> None:
    client, until = bucket.clients[0], datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
    ours = {"Key": "k", "VersionId": client.put_object(Key="k", Body=bytes(size_bytes), **lock)["VersionId"]}
    (record,), separate = native(bucket, RECORDS), native(bucket, BODIES)
    assert len(separate) == (size_bytes == LARGE)
    client.delete_object(Key="k")
    assert all(refusal(bucket.origin.delete_object, **each) for each in (*separate, record))
    client.put_object_retention(**ours, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": until + timedelta(days=1)})
    for hold in ("ON", "OFF"):
        client.put_object_legal_hold(**ours, LegalHold={"Status": hold})
        for found in (bucket.origin.head_object(**each) for each in (*separate, {"Key": record["Key"]})):
            assert found["ObjectLockRetainUntilDate"] == until + timedelta(days=1)
            assert found.get("ObjectLockLegalHoldStatus", "OFF") == hold


def test_the_origin_also_locks_an_evicted_object_from_before_versioning(nodes: Nodes, store: Any) -> None:
    bucket = Attached(nodes, name := unique_name("locked-"), BucketClient(store, name))
    bucket.origin.create_bucket(ObjectLockEnabledForBucket=True)
    bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
    (client := bucket.clients[0]).put("k", body := random.randbytes(LARGE))
    bucket.evict_all()
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    client.put_object_lock_configuration(ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    client.put_object_legal_hold(Key="k", LegalHold={"Status": "ON"})
    assert refusal(bucket.origin.delete_object, **native(bucket, BODIES)[0])
    bucket.evict_versions()
    assert client.get("k") == body


def test_a_version_that_waits_for_valid_credentials_gets_its_lock(nodes: Nodes, moto: Moto) -> None:
    bucket = Attached(nodes, "expired", BucketClient(moto.client, "expired"))
    for side in (bucket.origin, client := bucket.clients[0]):
        side.create_bucket(ObjectLockEnabledForBucket=True)
    bucket.admin("PUT origin", **bucket.settings(), mode="write_back")
    assert client.get("k") is None  # so that the write needs no lookup
    moto.trouble = lambda environ: "refuse" if any("?versioning" in request for request in moto.seen) else None
    client.put("k", b"held", ObjectLockLegalHoldStatus="ON")
    wait_until(lambda: any("?versioning" in request for request in moto.seen[:-1]))
    moto.reset()
    wait_until(lambda: native(bucket, "k") and native(bucket, RECORDS), every_s=0.2)
    assert refusal(bucket.origin.delete_object, **native(bucket, RECORDS)[0])
