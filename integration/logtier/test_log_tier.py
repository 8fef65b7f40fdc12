"""The log-authoritative tier as its users see it: boto3 and `amberio`, on a real node with the log in its files."""

import json
import random
import shutil
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from impl.base import metrics
from impl.components.logtier.heads import ERA
from impl.components.logtier.restoring import BATCH_VERSIONS
from impl.tests.moved import assert_moved
from integration.support.cluster import running, wait_until
from integration.support.logged import Logged, contents, seq_of
from integration.support.s3_fixtures import refused

pytestmark = pytest.mark.gate

LARGE = random.Random(1).randbytes(5 * 2**20 + 17)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Logged]:
    small = {"drill_every_s": 0.3, "pool_bytes": 100_000}
    with running(started := Logged(tmp_path_factory.mktemp("log"), 1, settings=small, wal={"segment_bytes": 100_000})):
        started.client().create_bucket(Bucket="logged")
        started.client().create_bucket(Bucket="plain")
        yield started


@pytest.mark.deep
def test_a_logged_bucket_is_an_ordinary_one_beside_the_others(node: Logged) -> None:
    s3 = node.client()
    first = s3.put_object(Bucket="logged", Key="a/small", Body=b"one", IfNoneMatch="*")
    with refused("PreconditionFailed"):
        s3.put_object(Bucket="logged", Key="a/small", Body=b"two", IfNoneMatch="*")
    assert seq_of(s3.put_object(Bucket="logged", Key="a/small", Body=b"two", IfMatch=first["ETag"])) > seq_of(first)
    upload = {"Bucket": "logged", "Key": "a/large"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in enumerate((LARGE, b"end"), 1)
    ]
    assert [each["Key"] for each in s3.list_multipart_uploads(Bucket="logged")["Uploads"]] == ["a/large"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    s3.copy_object(Bucket="plain", Key="copy", CopySource="logged/a/large")
    node.await_shipped()
    assert s3.get_object(Bucket="plain", Key="copy")["Body"].read() == LARGE + b"end"
    assert (
        s3.get_object(Bucket="logged", Key="a/large", Range="bytes=1048570-1048590")["Body"].read()
        == (LARGE[1048570:1048591])
    )
    assert [each["Name"] for each in s3.list_buckets()["Buckets"]] == ["logged", "plain"]
    assert "x-amberio-seq" not in s3.head_object(Bucket="plain", Key="copy")["ResponseMetadata"]["HTTPHeaders"]
    with refused("BucketNotEmpty"):
        s3.delete_bucket(Bucket="logged")


@pytest.mark.deep
def test_the_past_can_be_read_and_restored_and_a_restore_undone(node: Logged) -> None:
    s3 = node.client()
    for key in ("kept", "changed", "deleted"):
        then = seq_of(s3.put_object(Bucket="logged", Key=f"past/{key}", Body=key.encode() * 20_000))
    before = contents(s3)
    s3.put_object(Bucket="logged", Key="past/changed", Body=b"new")
    s3.put_object(Bucket="logged", Key="past/added", Body=b"new")
    s3.delete_object(Bucket="logged", Key="past/deleted")
    after = contents(s3)
    assert contents(node.client(at_seq=then)) == before != after
    restore = ("restore", "bucket", "logged", "--prefix", "past/", "--at")
    planned = node.json(*restore, then, "--dry-run")
    assert contents(s3) == after
    assert node.json(*restore, then) == planned
    assert (planned["restored"], planned["deleted"], planned["unchanged"]) == (2, 1, 1)
    assert contents(s3) == before
    node.json(*restore, planned["before"])
    assert contents(s3) == after


@pytest.mark.deep
def test_a_changed_table_blocks_a_prefix_restore_unless_the_prefix_is_declared_outside_tables(node: Logged) -> None:
    def post(path: str, **fields: object) -> None:
        assert node.request(f"POST /iceberg/v1/logged/namespaces{path}", json.dumps(fields).encode()).status == 200

    then = seq_of(node.client().put_object(Bucket="logged", Key="elsewhere/k", Body=b""))
    post("", namespace=["db"])
    post("/db/tables", name="t", schema={"type": "struct", "fields": []})
    restore = ("restore", "bucket", "logged", "--at", then, "--dry-run", "--prefix")
    assert "db.t has changed" in node.amberio(*restore, "elsewhere/").err
    assert "db.t has changed" in node.amberio(*restore, "db/", "--outside-tables").err
    assert node.json(*restore, "elsewhere/", "--outside-tables")["unchanged"] == 1
    assert node.request("DELETE /iceberg/v1/logged/namespaces/db/tables/t").status == 204


@pytest.mark.deep
def test_a_key_with_many_versions_is_restored_to_any_point_in_any_order(node: Logged) -> None:
    s3, rng, named = node.client(), random.Random(1), {"Bucket": "other", "Key": "key"}

    def ids() -> list[str]:
        return [each["VersionId"] for each in s3.list_object_versions(Bucket="other").get("Versions", ())]

    def state() -> list[tuple[str, bytes]]:
        found = [s3.get_object(**named, VersionId=each) for each in ids()]
        return [(each["VersionId"], each["Body"].read()) for each in found]

    s3.create_bucket(Bucket="other")
    states = {(empty := node.status()["last"]): state()}
    for status, count in (("Suspended", 1), ("Enabled", BATCH_VERSIONS + 5), ("Suspended", 1), ("Enabled", 9)):
        s3.put_bucket_versioning(Bucket="other", VersioningConfiguration={"Status": status})
        for _ in range(count):
            s3.put_object(**named, Body=rng.randbytes(rng.choice((9, 9, 9, 70_000))))
        for version in ids()[2:9:3]:
            s3.delete_object(**named, VersionId=version)
        states[node.status()["last"]] = state()
    for at in (list(states)[number] for number in (2, 1, 4, 3, 0, 2, 0)):
        node.json("restore", "bucket", "other", "--at", at)
        assert state() == states[at]
        if at != empty:
            s3.delete_object(**named, VersionId=states[at][0][0])
            assert ids() == [version for version, _ in states[at][1:]]
    s3.delete_bucket(Bucket="other")


def test_the_past_needs_the_right_to_read_versions_and_ends_with_its_bucket(node: Logged) -> None:
    alice = node.client(account="alice")
    alice.create_bucket(Bucket="other")
    policy = '{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "%s"}]}'
    alice.delete_public_access_block(Bucket="other")
    alice.put_bucket_policy(Bucket="other", Policy=policy % "arn:aws:s3:::other/*")
    then = seq_of(alice.put_object(Bucket="other", Key="secret", Body=b"withdrawn"))
    assert node.client(account="bob").get_object(Bucket="other", Key="secret")["Body"].read() == b"withdrawn"
    with refused("AccessDenied"):
        node.client(account="bob", at_seq=then).get_object(Bucket="other", Key="secret")
    alice.delete_object(Bucket="other", Key="secret")
    alice.delete_bucket(Bucket="other")
    node.client(account="bob").create_bucket(Bucket="other")
    with refused("NoSuchBucket"):
        node.client(account="bob", at_seq=then).get_object(Bucket="other", Key="secret")
    restore = node.amberio("restore", "bucket", "other", "--at", then)
    assert contents(node.client(account="bob"), "other") == {}
    assert restore.code and "alice" in restore.err


@pytest.mark.parametrize("signer", ["s3v4-query", "s3-query"])
def test_a_presigned_url_does_not_open_the_past(node: Logged, signer: str) -> None:
    s3 = node.client()
    then = seq_of(s3.put_object(Bucket="logged", Key="shared", Body=b"secret"))
    s3.put_object(Bucket="logged", Key="shared", Body=b"redacted")
    s3.meta.events.register_first("choose-signer.s3.GetObject", lambda **_: signer)
    url = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": "logged", "Key": "shared"}))
    assert node.ask("n1", "GET", f"{url.path}?{url.query}", None, {}).body == b"redacted"
    assert node.ask("n1", "GET", f"{url.path}?{url.query}", None, {"x-amberio-at-seq": str(then)}).status == 403


@pytest.mark.parametrize(
    ("bucket", "seq", "code"),
    [("plain", 1, "InvalidRequest"), ("logged", "x", "InvalidArgument"), ("logged", 10**9, "InvalidArgument")],
)
def test_an_invalid_sequence_number_is_refused(node: Logged, bucket: str, seq: object, code: str) -> None:
    with refused(code):
        node.client(at_seq=seq).list_objects_v2(Bucket=bucket)


@pytest.mark.deep
def test_a_transition_is_refused_as_it_could_never_be_made(tmp_path: Path) -> None:
    place = {"archive_type": "directory", "directory": {"path": str(tmp_path / "archive")}}
    rule = {"Status": "Enabled", "Filter": {}, "Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]}
    with running(node := Logged(tmp_path, 1, more={"archive": place | {"mode": "write_through", "evict": True}})):
        s3 = node.client()
        s3.create_bucket(Bucket="plain")
        s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [rule]})
        s3.create_bucket(Bucket="logged")
        with refused("InvalidStorageClass"):
            s3.put_bucket_lifecycle_configuration(Bucket="logged", LifecycleConfiguration={"Rules": [rule]})


def test_no_client_can_write_over_the_origin_of_the_log(node: Logged) -> None:
    before = node.status()["last"]
    assert node.request("PUT /_/api/v1/blobs/_amberio-log/manifest", b"mine").status == 201
    assert node.status()["last"] == before + 1, "it is an entry, and not a register that is written back"
    assert node.json("log", "drill")["problems"] == []


@pytest.mark.deep
def test_the_metrics_move(node: Logged) -> None:
    s3 = node.client()
    for round in range(4):
        s3.put_object(Bucket="logged", Key=f"metrics/{round}", Body=LARGE[round : round + 200_000])
        node.await_shipped()
    wait_until(lambda: node.status()["hot_bytes"] <= 100_000 and node.status()["runs"] < 6)
    assert node.json("log", "rehydrate", "logged", "--prefix", "metrics/")["size_bytes"] >= 200_000
    wait_until(lambda: b"drill_passed_timestamp_seconds 0.0" not in node.scrape())
    assert_moved(
        node.scrape(),
        metrics.LOG_LWM,
        metrics.LOG_HWM,
        metrics.LOG_CURRENT_SEQ,
        metrics.LOG_TERM,
        metrics.LOG_APPENDS,
        metrics.LOG_READS,
        metrics.LOG_SHIPPED_SEGMENTS,
        metrics.LOG_COMPACTIONS,
        metrics.LOG_REHYDRATED_BYTES,
        metrics.LOG_DRILL_PASSED_SECONDS,
        metrics.LOG_POOL_HIT_RATE,
        metrics.LOG_POOL_BYTES,
        metrics.LOG_POOL_EVICTIONS,
        metrics.LOG_WAL_SEGMENTS,
        metrics.LOG_WAL_BYTES,
        metrics.LOG_RECOVERY_SECONDS,
        metrics.LOG_WAL_WRITE_SECONDS,
        metrics.LOG_CHECKPOINT_SECONDS,
    )


@pytest.mark.deep
def test_a_node_that_lost_its_disk_has_all_that_was_acknowledged_shipped_or_not(tmp_path: Path) -> None:
    with running(node := Logged(tmp_path, 1, settings={"low_water_mark": "manual", "buckets": ["*"]})):
        s3 = node.client()
        s3.create_bucket(Bucket="logged")
        released = seq_of(s3.put_object(Bucket="logged", Key="shipped", Body=LARGE))
        s3.put_object(Bucket="logged", Key="waiting", Body=LARGE[::-1])
        assert node.status()["hwm"] == 0
        node.json("log", "release", released)
        wait_until(lambda: node.status()["trimmed"] == released)
        node.kill("n1")
        shutil.rmtree(node.disk("n1"))
        node.start("n1")
        assert contents(s3) == {"shipped": LARGE, "waiting": LARGE[::-1]}
        assert node.status()["hwm"] == released


@pytest.mark.deep
def test_after_a_lost_log_nothing_is_served_until_it_is_reseeded_and_no_id_is_used_again(tmp_path: Path) -> None:
    with running(node := Logged(tmp_path, 1, settings={"low_water_mark": "manual"})):
        s3 = node.client()
        s3.create_bucket(Bucket="logged")
        s3.put_bucket_versioning(Bucket="logged", VersioningConfiguration={"Status": "Enabled"})
        shipped = s3.put_object(Bucket="logged", Key="key", Body=b"shipped")
        node.json("log", "release", seq_of(shipped))
        node.await_shipped()
        lost = s3.put_object(Bucket="logged", Key="key", Body=b"lost")
        node.kill("n1")
        shutil.rmtree(tmp_path / "log")
        node.start("n1")
        with refused("ServiceUnavailable"):
            s3.put_object(Bucket="logged", Key="key", Body=b"too early")
        node.stop("n1")
        assert node.json("log", "reseed", "--config", node.config("n1"))["hwm"] == seq_of(shipped)
        node.start("n1")
        assert contents(s3) == {"key": b"shipped"}
        new = s3.put_object(Bucket="logged", Key="key", Body=b"new")
        assert seq_of(new) > ERA and new["VersionId"] not in (shipped["VersionId"], lost["VersionId"])
        node.json("log", "release", seq_of(new))
        node.await_shipped()
        assert node.json("log", "drill")["problems"] == []
        assert s3.get_object(Bucket="logged", Key="key", VersionId=new["VersionId"])["Body"].read() == b"new"


@pytest.mark.deep
def test_the_past_ends_at_the_floor_even_if_the_hot_tier_still_has_it(tmp_path: Path) -> None:
    with running(node := Logged(tmp_path, 1, settings={"retention_s": 3})):
        s3 = node.client()
        s3.create_bucket(Bucket="logged")
        then = seq_of(s3.put_object(Bucket="logged", Key="key", Body=b"expired"))
        s3.put_object(Bucket="logged", Key="key", Body=LARGE[:10_000])
        wait_until(lambda: node.status()["floor"] > then)
        with refused("InvalidArgument"):
            node.client(at_seq=then).get_object(Bucket="logged", Key="key")


@pytest.mark.deep
def test_a_restore_does_not_bring_a_retired_master_key_back_into_use(tmp_path: Path) -> None:
    node = Logged(tmp_path, 1)

    def start_with(*secrets: str) -> None:
        node.stop("n1")
        keys = [{"name": "default", "secret": f"the {age} master key"} for age in secrets]
        node.more = {"encryption": {"keys": keys, "rotation_grace_s": 0.1}}
        node.start("n1")

    with running(node):
        start_with("old")
        s3 = node.client()
        s3.create_bucket(Bucket="logged")
        for key in ("kept", "deleted"):
            then = seq_of(s3.put_object(Bucket="logged", Key=key, Body=key.encode(), ServerSideEncryption="AES256"))
        s3.delete_object(Bucket="logged", Key="deleted")
        start_with("new", "old")
        node.json("encryption", "rotate")
        wait_until(lambda: "retiring" not in node.amberio("encryption", "status").out)
        done = node.json("restore", "bucket", "logged", "--at", then)
        start_with("new")
        assert contents(s3) == {"kept": b"kept", "deleted": b"deleted"}
        assert (done["restored"], done["unchanged"]) == (1, 1)
        without_key = node.amberio("restore", "bucket", "logged", "--at", then)
        assert without_key.code and "lacks the master key" in without_key.err
        assert contents(s3) == {"kept": b"kept", "deleted": b"deleted"}
