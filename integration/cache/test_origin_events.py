"""Event notifications keep a shared bucket fresh within a long TTL, and cannot make it show anything false."""

import hashlib
import json
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from botocore.credentials import Credentials

from impl.base import metrics
from impl.origin.shared.events.notifications import NOTIFICATION_BYTES_MAX
from impl.origin.tests.events import event
from impl.tests.moved import assert_moved
from integration.support.attached import ORIGIN_SECRET, Attached, BucketClient, attached, unattached
from integration.support.cluster import Nodes, boto_client, running, wait_until
from integration.support.moto_server import Moto
from integration.support.other_stores import minio
from integration.support.presets import ADMINISTERED, token

pytestmark = pytest.mark.deep
TOKEN = "the-token-of-the-webhook-0123456789"
DIGEST = hashlib.sha256(TOKEN.encode()).hexdigest()
CHANGES = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]


@pytest.fixture
def sqs(moto: Moto) -> Any:
    return boto_client("sqs", moto.url, Credentials("key", "secret"))


def post(bucket: Attached, document: bytes, bearer: str = TOKEN, at: str = "n1") -> int:
    return bucket.nodes.ask(
        at, "POST", f"/_events/{bucket.name}", document, {"Authorization": f"Bearer {bearer}"}
    ).status


def notify(bucket: Attached, arn: str) -> None:
    rules = {"QueueConfigurations": [{"QueueArn": arn, "Events": CHANGES}]}
    bucket.origin.put_bucket_notification_configuration(NotificationConfiguration=rules)


def with_queue(nodes: Nodes, moto: Moto, sqs: Any) -> tuple[Attached, str]:
    bucket = unattached(nodes, moto)
    url = sqs.create_queue(QueueName=bucket.name, Attributes={"VisibilityTimeout": "2"})["QueueUrl"]
    bucket.admin("PUT origin", **bucket.settings("p"), event_queue_url=url)
    notify(bucket, f"arn:aws:sqs:us-east-1:123456789012:{bucket.name}")
    return bucket, url


def assert_follows_the_origin(bucket: Attached, client: BucketClient) -> None:
    key = "a/b +%41ü"
    assert (client.get(key), client.listed()) == (None, [])
    bucket.origin.put(f"p/{key}", b"first")
    wait_until(lambda: client.listed() == [key] and client.get(key) == b"first")
    bucket.origin.put(f"p/{key}", b"second")
    wait_until(lambda: client.get(key) == b"second")
    bucket.origin.delete_object(Key=f"p/{key}")
    wait_until(lambda: client.get(key) is None and client.listed() == [])


def test_a_queue_is_applied_and_emptied_despite_malformed_messages(nodes: Nodes, moto: Moto, sqs: Any) -> None:
    bucket, url = with_queue(nodes, moto, sqs)
    for _ in range(11):
        sqs.send_message(QueueUrl=url, MessageBody="poison")
    assert_follows_the_origin(bucket, bucket.clients[1])
    counts = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    wait_until(lambda: {*sqs.get_queue_attributes(QueueUrl=url, AttributeNames=counts)["Attributes"].values()} == {"0"})
    assert nodes.total(f'origin_events_total{{bucket="{bucket.name}",outcome="malformed"}}', poller_of(bucket)) >= 11
    assert_moved(nodes.scrape(poller_of(bucket)), metrics.ORIGIN_EVENTS)
    bucket.admin("DELETE origin")


def poller_of(bucket: Attached) -> str:
    series = f'origin_events_total{{bucket="{bucket.name}"'.encode()
    (node,) = (node for node in bucket.nodes.names if series in bucket.nodes.scrape(node))
    return node


def test_a_failing_queue_is_reported_but_is_no_outage(nodes: Nodes, moto: Moto, sqs: Any) -> None:
    bucket = attached(nodes, moto)
    url = f"{moto.url}/123456789012/{bucket.name}"
    assert bucket.ask("POST origin", event_queue_url=url).status == 400  # the stored key must be given again
    bucket.admin("POST origin", **bucket.settings(), event_queue_url=url)
    wait_until(lambda: any("the event queue cannot be used" in nodes.log(node) for node in nodes.names))
    status = nodes.amberio("origin", "status", bucket.name)
    assert status.code == 1 and "ReceiveMessage" in status.out
    assert nodes.total(f'origin_up{{bucket="{bucket.name}"}}') == 3
    sqs.create_queue(QueueName=bucket.name)
    sqs.send_message(QueueUrl=url, MessageBody=event("other", "k").decode())
    wait_until(lambda: nodes.amberio("origin", "status", bucket.name).code == 0)
    bucket.admin("DELETE origin")


def test_lost_late_repeated_and_forged_events_cost_at_most_a_request(nodes: Nodes, moto: Moto) -> None:
    bucket, body = attached(nodes, moto, event_token_sha256=DIGEST), bytes(100_000)
    client, cloud = bucket.clients[0], bucket.origin.bucket
    bucket.origin.put("k", b"theirs")
    client.put("k", body)
    late, forged = event(cloud, "k"), event(cloud, "k", name="ObjectRemoved:Delete")
    for node, document in zip(nodes.names, (late, late, forged), strict=True):
        moto.reset()
        assert post(bucket, document, at=node) == 200
        assert all(each.get("k") == body for each in bucket.clients)
        assert (len(moto.seen), moto.sent_bytes) == (1, 0)
    assert post(bucket, event(cloud, "invented")) == 200
    assert (client.listed(), client.get("invented")) == (["k"], None)
    bucket.origin.put("k", b"its event is lost")
    assert client.get("k") == body
    bucket.admin("POST origin", ttl_s=0.1)
    wait_until(lambda: client.get("k") == b"its event is lost")


def test_the_token_opens_only_the_webhook_of_its_bucket(nodes: Nodes, moto: Moto, tmp_path: Path) -> None:
    bucket, other, document = attached(nodes, moto), attached(nodes, moto), event("cloud", "k")
    change = "origin", "change", bucket.name, "--event-token-file"
    (tmp_path / "short").write_text("short")
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    assert nodes.amberio(*change, tmp_path / "short").code == nodes.amberio(*change, TOKEN).code == 2
    assert TOKEN not in json.dumps(nodes.json(*change, tmp_path / "token"))
    assert post(bucket, document) == 200
    assert {post(bucket, document, wrong) for wrong in ("", DIGEST, token("AKIAROOT"))} == {403}
    assert {post(other, document), post(other, document, ""), post(unattached(nodes, moto), document)} == {403}
    for target in (f"/{bucket.name}/k", "/_admin/v1/identity"):
        assert nodes.ask("n1", "GET", target, None, {"Authorization": f"Bearer {TOKEN}"}).status == 403
    nodes.json(*change, "")
    assert post(bucket, document) == 403


def test_the_webhook_refuses_malformed_and_oversized_events(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, event_token_sha256=DIGEST)
    assert post(bucket, b"<xml>") == 400
    assert post(bucket, event("cloud", "k") + b" " * NOTIFICATION_BYTES_MAX) == 413


def test_another_node_takes_over_a_queue_also_after_a_restart(moto: Moto, sqs: Any, tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, preset=ADMINISTERED)) as nodes:
        bucket, url = with_queue(nodes, moto, sqs)
        assert_follows_the_origin(bucket, bucket.clients[0])
        poller = poller_of(bucket)
        for node in nodes.names:
            nodes.kill(node)
        nodes.start()
        nodes.kill(poller)
        sqs.send_message(QueueUrl=url, MessageBody="no client has used the bucket since the start")
        wait_until(lambda: any("malformed events" in nodes.log(node) for node in nodes.names))
        assert_follows_the_origin(bucket, bucket.clients[nodes.names.index(poller) - 1])


@pytest.mark.clients
def test_minio_reports_its_changes_to_a_node_with_workers(tmp_path_factory: pytest.TempPathFactory) -> None:
    with running(Nodes(tmp_path_factory.mktemp("node"), 1, ("--workers=1",), preset=ADMINISTERED)) as node:
        webhook = {"ENABLE": "on", "ENDPOINT": f"{node.url()}/_events/edge", "AUTH_TOKEN": TOKEN}
        variables = {f"MINIO_NOTIFY_WEBHOOK_{name}_EDGE": value for name, value in webhook.items()}
        with minio(tmp_path_factory.mktemp("minio"), "key", ORIGIN_SECRET, 1, **variables) as port:
            s3 = boto_client("s3", f"http://127.0.0.1:{port}", Credentials("key", ORIGIN_SECRET))
            bucket = Attached(node, "edge", BucketClient(s3, "cloud"))
            bucket.origin.create_bucket()
            bucket.admin("PUT origin", **bucket.settings("p"), event_token_sha256=DIGEST)
            notify(bucket, "arn:minio:sqs::EDGE:webhook")
            assert_follows_the_origin(bucket, bucket.clients[0])
            with closing(HTTPConnection("127.0.0.1", node.ports["n1"])) as connection:
                connection.request("GET", "/edge/k")  # a worker takes the connection, as it takes all with TLS
                connection.getresponse().read()
                connection.request("POST", "/_events/edge", event("cloud", "p/k"), {"Authorization": f"Bearer {TOKEN}"})
                assert connection.getresponse().status == 200
