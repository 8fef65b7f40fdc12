"""Lifecycle, notifications and access logs on a real node with an origin, on which a day lasts a fifth of a second."""

import json
import re
from collections.abc import Iterator
from itertools import count
from typing import Any

import pytest

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.amberio_command import amberio
from integration.support.cluster import Nodes, running, wait_until
from integration.support.names import unique_name
from integration.support.presets import KEYS
from integration.support.s3_fixtures import LARGE, outcome, refused, who
from integration.support.webhook import Webhook, webhook

pytestmark = pytest.mark.gate

EVERYTHING = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*", "s3:LifecycleExpiration:*"]
FIELD = re.compile(r'"[^"]*"|\[[^]]*\]|\S+')


ARCHIVE = presets.DIRECTORY_ARCHIVE | {"mode": "none", "evict": True, "request_lifetime_s": 2}


@pytest.fixture(scope="module")
def hook() -> Iterator[Webhook]:
    with webhook() as served:
        yield served


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory, hook: Webhook) -> Iterator[Nodes]:
    file = {"name": "file", "kind": "file", "path": "events.ndjson", "accounts": ["*"]}
    often = dict.fromkeys(("lifecycle_every_s", "lifecycle_day_s", "access_logs_every_s", "deliver_every_s"), 0.2)
    rules = {**often, "backlog_max": 20, "targets": [hook.target(), file]}
    with running(
        made := Nodes(tmp_path_factory.mktemp("rules"), 1, preset=presets.S3.plus(archive=ARCHIVE), s3={"rules": rules})
    ):
        yield made


@pytest.fixture(scope="module")
def s3(nodes: Nodes) -> Any:
    return nodes.client()


@pytest.fixture
def bucket(s3: Any) -> str:
    s3.create_bucket(Bucket=(name := unique_name("rules-")))
    return name


def subscribe(s3: Any, bucket: str, *targets: str, **more: object) -> None:
    queues = [{"Id": name, "QueueArn": f"arn:aws:sqs:::{name}", "Events": EVERYTHING, **more} for name in targets]
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": queues})
    assert s3.get_bucket_notification_configuration(Bucket=bucket).get("QueueConfigurations", []) == queues


def set_rule(s3: Any, bucket: str, **rule: object) -> None:
    rules = [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old"}, **rule}]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules


def test_a_rule_removes_what_explain_predicted(nodes: Nodes, s3: Any, bucket: str, hook: Webhook) -> None:
    for key in ("old", "new"):
        s3.put_object(Bucket=bucket, Key=key)
    subscribe(s3, bucket, "hook")
    set_rule(s3, bucket, Status="Disabled", Expiration={"Days": 1})
    command = ("buckets", "lifecycle", bucket, "--disabled", "--in-days", 2, "--json")
    own, other = (amberio(nodes.ports["n1"], *command, key=key, secret=secret) for key, secret in KEYS.items())
    assert [(step["key"], step["action"]) for step in own.json["steps"]] == [("old", "expire")] and other.code == 2
    set_rule(s3, bucket, Expiration={"Days": 1})
    wait_until(lambda: [event["event"] for event in hook.of(bucket)] == ["LifecycleExpiration:Delete"])
    assert [item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["new"]
    assert_moved(nodes.scrape(), metrics.LIFECYCLE_STEPS)
    s3.delete_bucket_lifecycle(Bucket=bucket)
    assert outcome(s3.get_bucket_lifecycle_configuration, Bucket=bucket) == "NoSuchLifecycleConfiguration"


@pytest.mark.deep
def test_a_transitioned_body_leaves_the_disk_and_a_restore_brings_it_back(nodes: Nodes, s3: Any, bucket: str) -> None:
    body, old = LARGE[:200_000], {"Bucket": bucket, "Key": "old"}
    s3.put_object(**old, Body=body)
    s3.put_object(Bucket=bucket, Key="old but small", Body=b"x")
    (part,) = (file for file in nodes.disk("n1").rglob("parts/*") if file.stat().st_size == len(body))
    set_rule(s3, bucket, Transitions=[{"Days": 0, "StorageClass": "GLACIER"}])
    wait_until(lambda: not part.exists())
    assert [item["StorageClass"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["GLACIER", "STANDARD"]
    with refused("InvalidObjectState", 403):
        s3.restore_object(Bucket=bucket, Key="old but small", RestoreRequest={"Days": 1})
    assert s3.restore_object(**old, RestoreRequest={"Days": 9999})["ResponseMetadata"]["HTTPStatusCode"] == 202
    assert part.exists() and s3.head_object(**old)["Restore"].startswith('ongoing-request="false", expiry-date=')
    assert s3.restore_object(**old, RestoreRequest={"Days": 1})["ResponseMetadata"]["HTTPStatusCode"] == 200
    wait_until(lambda: not part.exists())
    found = s3.get_object(**old)
    assert found["Body"].read() == body and "Restore" not in found


def test_each_change_through_any_api_is_reported_in_order(nodes: Nodes, s3: Any, bucket: str, hook: Webhook) -> None:
    subscribe(s3, bucket, "hook", Filter={"Key": {"FilterRules": [{"Name": "suffix", "Value": ".jpg"}]}})
    photo = {"Bucket": bucket, "Key": "a b/c.jpg"}
    s3.put_object(Bucket=bucket, Key="c.png")
    etag = s3.put_object(**photo, Body=b"abc")["ETag"].strip('"')
    assert outcome(s3.put_object, **photo, IfNoneMatch="*") == "PreconditionFailed"
    s3.copy_object(**photo, CopySource=f"{bucket}/c.png")
    s3.delete_object_tagging(**photo)
    nodes.put("n1", f"{bucket}/a b/c.jpg")
    nodes.delete("n1", f"{bucket}/a b/c.jpg")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": photo["Key"]}]})
    wait_until(lambda: len(hook.of(bucket)) >= 6)
    expected = "Created:Put Created:Copy Tagging:Delete Created:Put Removed:Delete Removed:DeleteMarkerCreated"
    assert [event["event"].removeprefix("Object") for event in hook.of(bucket)] == expected.split()
    assert hook.of(bucket)[0].items() >= {"key": "a+b/c.jpg", "size": 3, "eTag": etag}.items()


def test_a_dead_target_slows_its_bucket_down_and_loses_nothing(
    nodes: Nodes, s3: Any, bucket: str, hook: Webhook
) -> None:
    subscribe(s3, bucket, "hook", "file")
    hook.is_down, keys, file = True, count(), nodes.root / "events.ndjson"
    wait_until(lambda: outcome(s3.put_object, Bucket=bucket, Key=str(next(keys))) == "SlowDown")
    written = {item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]}
    wait_until(lambda: file.exists() and file.read_text().count("\n") >= len(written))
    assert {json.loads(line)["Records"][0]["s3"]["object"]["key"] for line in file.read_text().splitlines()} == written
    served = nodes.scrape()
    assert_moved(served, metrics.DELIVERIES, metrics.UNDELIVERED, metrics.UNDELIVERED_OLDEST_SECONDS)
    hook.is_down = False
    wait_until(lambda: {event["key"] for event in hook.of(bucket)} == written)
    wait_until(lambda: outcome(s3.put_object, Bucket=bucket, Key="again") == "ok")


def test_a_client_can_name_only_the_targets_and_buckets_of_its_account(nodes: Nodes, bucket: str) -> None:
    (other := who(nodes, "other")).create_bucket(Bucket="others")
    for target in ("hook", "http://127.0.0.1/"):
        with refused("InvalidArgument"):
            subscribe(other, "others", target)
    with refused("InvalidTargetBucketForLogging"):
        to = {"TargetBucket": bucket, "TargetPrefix": ""}
        other.put_bucket_logging(Bucket="others", BucketLoggingStatus={"LoggingEnabled": to})


def test_requests_are_logged_without_their_signatures(nodes: Nodes, s3: Any, bucket: str) -> None:
    s3.create_bucket(Bucket="logs")
    to = {"TargetBucket": "logs", "TargetPrefix": "of/", "TargetObjectKeyFormat": {"PartitionedPrefix": {}}}
    s3.put_bucket_logging(Bucket=bucket, BucketLoggingStatus={"LoggingEnabled": to})
    assert s3.get_bucket_logging(Bucket=bucket)["LoggingEnabled"] == to
    s3.put_object(Bucket=bucket, Key="a\nb", Body=b"abc")
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a\nb"})
    nodes.ask("n1", "GET", "/" + url.split("/", 3)[3])
    nodes.ask("n1", "DELETE", f"/{bucket}/k", headers={"User-Agent": 'x" forged "y'})

    def records() -> list[list[str]]:
        logs = s3.list_objects_v2(Bucket="logs", Prefix=f"of/AKIAALICE/us-east-1/{bucket}/2").get("Contents", ())
        text = b"".join(s3.get_object(Bucket="logs", Key=log["Key"])["Body"].read() for log in logs).decode()
        return sorted(map(FIELD.findall, text.splitlines()), key=lambda fields: fields[6])

    wait_until(lambda: len(records()) == 4)
    denied, _, read, written = records()
    assert {len(fields) for fields in (denied, read, written)} == {26}
    assert (denied[6], *denied[9:11]) == ("REST.DELETE.OBJECT", "403", "AccessDenied")
    assert (*written[6:8], written[12]) == ("REST.PUT.OBJECT", "a%0Ab", "3")
    assert "Signature=XXXX" in read[8] and read[4] == read[0]
    wait_until(lambda: b'records_total{outcome="written"}' in nodes.scrape())
    assert_moved(nodes.scrape(), metrics.ACCESS_LOG_RECORDS)
    s3.put_bucket_logging(Bucket=bucket, BucketLoggingStatus={})
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket=bucket)
