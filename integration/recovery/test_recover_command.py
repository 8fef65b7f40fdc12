"""`amberio recover` on real nodes. The generator's action `LoseSite` checks in depth what comes back."""

import json
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from impl.access.tests.policies import S3, document
from impl.origin.remote.bucket.fence import FENCE_KEY
from integration.support import moto_server
from integration.support.attached import Attached, BucketClient, attached, refusal
from integration.support.cluster import SECRET, Nodes, read_files, running, server, wait_until
from integration.support.logged import Logged
from integration.support.lost_site import ORIGIN_KEY, RECOVERABLE, Successor
from integration.support.moto_server import Moto

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with moto_server.running() as origin:
        yield origin


@pytest.fixture
def old(tmp_path: Path, moto: Moto) -> Iterator[Attached]:
    """A running site. Its object `secret` has a public ACL, which a long policy overrides."""
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE)) as nodes:
        moto.reset()
        bucket = attached(nodes, moto, "site/", mode="write_through")
        hidden = [f"{S3}{bucket.name}/{key}" for key in ("secret", *range(200))]
        anonymous = {"StringEquals": {"aws:PrincipalType": "Anonymous"}}
        denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": hidden, "Condition": anonymous}
        bucket.clients[0].delete_public_access_block()
        bucket.clients[0].put_bucket_policy(Policy=document(denial))
        bucket.clients[0].put("secret", b"kept", ACL="public-read", ServerSideEncryption="AES256")
        yield bucket


def successor(old: Attached, name: str, count: int = 1, **fields: Any) -> Successor:
    place = old.settings("site")
    return Successor(old.nodes.root.parent / name, count, origin=place["url"], endpoint=place["endpoint_url"], **fields)


def launch(nodes: Successor) -> None:
    """Start the nodes without waiting for them."""
    for node in nodes.names:
        nodes.launch(node)


def status_of(nodes: Nodes, target: str) -> int:
    """Return the HTTP status of an anonymous GET at n1, or 503 if the node is unreachable."""
    with suppress(OSError):
        return nodes.ask("n1", "GET", target).status
    return 503


@pytest.mark.deep
def test_a_wrong_key_or_damaged_state_changes_nothing(old: Attached, moto: Moto) -> None:
    def check_refused(nodes: Successor, reason: str) -> None:
        nodes.config("n1")
        before = read_files(nodes.root)
        moto.reset()
        real, dry = nodes.attempt(), nodes.attempt("--dry-run", "--json")
        assert (real.code, dry.code) == (2, 1) and reason in real.err and reason in dry.json["problems"][0]
        assert read_files(nodes.root) == before and not nodes.disk("n1").exists()
        assert {line.split()[0] for line in moto.seen + moto.seen_of_site} <= {"GET", "HEAD"}

    old.nodes.close()
    check_refused(
        successor(old, "wrong", more={"encryption": {"keys": [{"secret": "another master key"}]}}), "master key"
    )
    new = successor(old, "new")
    keys = [each["Key"] for each in old.origin.list_objects_v2(Prefix="site/.amberio/site/")["Contents"]]
    assert any("chunks" in key for key in keys)
    for key in keys:
        intact = old.origin.get(key) or b""
        old.origin.put(key, intact[:-40] + bytes(40))
        check_refused(new, "damaged")
        if not key.endswith(FENCE_KEY):
            old.origin.delete_object(Key=key)
            check_refused(new, "is missing" if "chunks" in key else "no saved state")
        old.origin.put(key, intact)
    assert new.attempt("--dry-run").code == 0
    assert "empty disks" in successor(old, "used", disks={"n1": old.nodes.disk("n1")}).attempt().err


@pytest.mark.deep
def test_a_killed_recovery_stays_closed_until_it_is_finished(old: Attached, moto: Moto) -> None:
    def is_taken(environ: dict[str, Any]) -> bool:
        return "manifest" in environ["PATH_INFO"] and any(line.startswith("PUT") for line in moto.seen_of_site)

    def is_rereading() -> bool:
        return status_of(new, "/_health") == 200 and b"verifying the saved" in new.ask("n1", "GET", secret).body

    old.nodes.close()
    moto.reset()
    moto.trouble = lambda environ: "throttle" if is_taken(environ) else None
    secret, statuses = f"/{old.name}/secret", set()
    with closing(successor(old, "new", 2)) as new:
        launch(new)
        wait_until(lambda: b'"epoch":1' in (old.origin.get(f"site/{FENCE_KEY}") or b""))
        new.close()
        new.is_plain = True
        launch(new)
        wait_until(is_rereading)
        for target in (secret, "/", "/_ready", "/_/api/v1/blobs", "/_admin/v1/cluster", "/iceberg/v1/config"):
            assert new.request(f"GET {target}").status == 503
        new.close()
        moto.reset()
        new.is_plain = False
        launch(new)
        wait_until(lambda: statuses.add(status_of(new, secret)) or statuses - {503})  # type: ignore[func-returns-value]
        assert statuses == {503, 403}
        assert new.request(f"GET {secret}").body == b"kept"
        wait_until(lambda: "with the epoch 1" in new.log("n1"))


@pytest.mark.deep
def test_a_running_site_loses_no_acknowledged_write_and_stays_fenced(old: Attached, moto: Moto) -> None:
    other = attached(old.nodes, moto, mode="write_through")
    acknowledged = []

    def is_refused(bucket: Attached) -> bool:
        reply = old.nodes.request(f"PUT {(path := f'/{bucket.name}/{len(acknowledged)}')}", b"")
        if reply.status == 200:
            acknowledged.append(path)
        return b"<Code>Fenced" in reply.body

    with closing(successor(old, "new")) as new:
        launch(new)
        wait_until(lambda: is_refused(old) & is_refused(other), every_s=0.3)
        wait_until(lambda: status_of(new, "/_ready") == 200)
        assert {new.request(f"GET {path}").status for path in acknowledged} == {200}
        assert "given the origin to another site" in old.nodes.amberio("cluster", "status").out
        BucketClient(new.client(key="AKIAROOT"), old.name).put("secret", b"newer")
        old.nodes.close()
        old.nodes.start()
        assert "fenced" in old.nodes.amberio("origin", "status", old.name).out
        assert old.nodes.request("GET /_/api/v1/healthz").json["status"] == "degraded"
        assert refusal(old.clients[0].delete_object, Key="secret") == (409, "Fenced")
        assert old.origin.get("site/secret") == b"newer"


@pytest.mark.deep
def test_an_origin_can_be_attached_only_once_its_owner_has_detached_it(old: Attached, tmp_path: Path) -> None:
    with running(Nodes(tmp_path / "rival", 1, preset=RECOVERABLE)) as nodes:
        rival, settings = Attached(nodes, "rival", old.origin), old.settings("site/") | {"mode": "write_through"}
        shared = old.settings("site/")
        below = old.settings("site/folder/")
        for wanted in (settings, settings | {"is_read_only": True}, shared, below, below | {"mode": "write_back"}):
            refused = rival.ask("PUT origin", **wanted)
            assert refused.status == 409 and b"amberio recover" in refused.body
        rival.admin("PUT origin", **shared, is_read_only=True, accepts_other_site=True)
        assert rival.ask("POST origin", is_read_only=False).status == 409
        rival.admin("DELETE origin")
        old.nodes.json("origin", "detach", old.name)
        wait_until(lambda: rival.ask("PUT origin", **shared).status == 200)
        rival.admin("DELETE origin")
        rival.admin("PUT origin", **settings)
        rival.clients[0].put("new", b"")
        assert old.ask("PUT origin", **settings).status == 409


@pytest.mark.deep
def test_the_key_alone_brings_back_configuration_users_and_a_lost_log(tmp_path: Path) -> None:
    with running(Logged(tmp_path / "old", 1, more={"recovery": {"lease_s": 2, "every_s": 0.2}})) as old:
        for path in ("logged", "logged/k", "plain", "plain/k"):
            wait_until(lambda path=path: old.request(f"PUT /{path}", b"kept" * ("/" in path)).status == 200)  # type: ignore[misc]
        user = old.user("watcher", ["admin:*"], ["*"])
        dry_run = ("recover", old.root / "archive", "--conf", old.config("n1"), "--dry-run")
        now_ms = 1000 * time.time()
        old.request("PUT /plain/last", b"")
        wait_until(lambda: old.json(*dry_run)["complete_until_ms"] > now_ms, every_s=0.2)
    (key := tmp_path / "key").write_text(f"{SECRET}\n")
    typed = ("recover", old.root / "archive", "--key", key, "--data", tmp_path / "new", "--port", old.ports["n1"])
    with server(tmp_path / "output", *map(str, typed)) as new:
        new.wait_until_printed("write-back is complete until")
        assert [old.request(f"GET /{bucket}/k").body for bucket in ("logged", "plain")] == [b"kept", b"kept"]
        assert [old.request(f"PUT /{bucket}/k", b"").status for bucket in ("logged", "plain")] == [200, 200]
        assert old.amberio("cluster", "status", **user).code == 0
        new.wait_until_printed("admin.env")
        admin_file = tmp_path / "new/admin.env"
        printed, admin = (dict(re.findall(r"AWS_(\w+)=(\S+)", text)) for text in (new.printed, admin_file.read_text()))
        assert admin["SECRET_ACCESS_KEY"] not in new.printed and admin_file.stat().st_mode & 0o777 == 0o600
        client = BucketClient(Nodes.client(old, "n1", printed["ACCESS_KEY_ID"], printed["SECRET_ACCESS_KEY"]), "plain")
        assert client.get("k") == b"" and refusal(client.delete_bucket_policy)[0] == 403
        assert new.interrupt() == 0


@pytest.mark.deep
def test_the_only_node_of_a_log_points_to_recover_as_soon_as_it_starts_on_a_wiped_disk(tmp_path: Path) -> None:
    with running(Logged(tmp_path, 1)) as node:
        wait_until(lambda: node.request("PUT /logged").status == 200)
        node.json("cluster", "checkpoint")
        node.kill("n1")
        shutil.rmtree(node.disk("n1"))
        node.start("n1")
        wait_until(lambda: b"amberio recover" in node.request("GET /_health").body)
        wait_until(lambda: "amberio recover" in node.log("n1"))


@pytest.mark.deep
def test_no_saved_table_names_a_file_that_was_deleted_in_a_logged_bucket(tmp_path: Path) -> None:
    def post(path: str, **body: object) -> Any:
        return old.request(f"POST /iceberg/v1/logged/namespaces{path}", json.dumps(body).encode()).json

    with running(Logged(tmp_path, 1, settings={"ship_every_s": 2})) as old:
        wait_until(lambda: old.request("PUT /logged").status == 200)
        post("", namespace=["db"])
        first = post("/db/tables", name="t", schema={"type": "struct", "fields": []})["metadata-location"]
        old.json("cluster", "checkpoint")
        post("/db/tables/t", requirements=[], updates=[{"action": "set-properties", "updates": {"a": "b"}}])
        wait_until(lambda: old.request(f"DELETE {first.removeprefix('s3:/')}").status == 204)
        assert "state" not in [loss["kind"] for loss in old.request("GET /_admin/v1/recovery").json["losses"]]


@pytest.mark.deep
def test_no_table_can_be_made_in_a_shared_bucket_whose_deletes_do_not_wait(old: Attached, moto: Moto) -> None:
    def post(bucket: Attached, path: str, **body: object) -> Any:
        return old.nodes.request(f"POST /iceberg/v1/{bucket.name}/namespaces{path}", json.dumps(body).encode())

    shared, table = attached(old.nodes, moto), {"name": "t", "schema": {"type": "struct", "fields": []}}
    assert [post(bucket, "", namespace=["db"]).status for bucket in (old, shared)] == [200, 200]
    metadata = post(old, "/db/tables", **table).json["metadata"] | {"location": f"s3://{shared.name}/t"}
    shared.clients[0].put(key := "t/metadata/0.metadata.json", json.dumps(metadata).encode())
    registration = {"name": "t", "metadata-location": f"s3://{shared.name}/{key}"}
    statuses = [post(shared, "/db/tables", **table).status, post(shared, "/db/register", **registration).status]
    assert statuses == [409, 404]


def test_a_dry_run_checks_the_given_key_and_not_that_of_a_configuration_in_its_directory(
    old: Attached, moto: Moto, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in ORIGIN_KEY.items():
        monkeypatch.setenv(name, value)
    old.nodes.config("n1").rename(old.nodes.root / "config.yaml")
    (key := tmp_path / "key").write_text("a bad copy of the master key")
    place = (old.settings("site")["url"], "--endpoint-url", moto.url)
    dry = old.nodes.amberio("recover", *place, "--data", old.nodes.root, "--key", key, "--dry-run")
    assert dry.code == 1 and "master key" in dry.out


@pytest.mark.deep
def test_an_origin_whose_prefix_has_no_slash_is_recovered_from_the_url_in_the_status(
    moto: Moto, tmp_path: Path
) -> None:
    moto.reset()
    moto.client.create_bucket(Bucket="archive")
    credentials = {"access_key_id": "key", "secret_access_key": "secret"}
    s3 = {"bucket": "archive", "endpoint": moto.url, "allow_http": True, "credentials": credentials}
    archive = {"archive_type": "s3", "s3": s3, "key_prefix": "site-"}
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE.plus(archive=archive))) as old:
        assert [old.request(f"PUT /{path}", b"kept" * ("/" in path)).status for path in ("one", "one/k")] == [200, 200]
        url = old.request("GET /_admin/v1/recovery").json["url"]
    with running(Successor(tmp_path / "new", 1, origin=url, endpoint=moto.url)) as new:
        assert new.request("GET /one/k").body == b"kept"
