"""The admin API and the `amberio` command, against three real nodes. `test_admin_faults.py` breaks them."""

import json
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from zipfile import ZipFile

import jsonschema
import msgspec
import pytest

from impl.api.admin.configuration import Backup
from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.cluster import SECRET, Nodes, running, wait_until
from integration.support.presets import token

pytestmark = pytest.mark.gate

MASTER_KEY = "master-key-0123456789"
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    more = {"audit": {"objects": True}, "encryption": {"keys": [{"secret": MASTER_KEY}]}}
    made = Nodes(tmp_path_factory.mktemp("admin"), 3, preset=presets.CLOSED, more=more)
    with running(made):
        made.wait_for("healthy")
        yield made


def test_any_node_reports_on_all_nodes_and_disks(nodes: Nodes) -> None:
    shown = nodes.amberio("cluster", "status", at="n3")
    assert shown.code == 0 and "is healthy, as seen from n3" in shown.out and "2048 with all replicas" in shown.out
    wait_until(lambda: all(disk["size_bytes"] for disk in nodes.json("disk", "list")))
    disks = nodes.json("disk", "list")
    assert [disk["path"] for disk in disks] == [str(nodes.disk(node)) for node in nodes.names]
    assert all(0 < disk["free_bytes"] < disk["size_bytes"] for disk in disks)


@pytest.mark.deep
def test_a_file_system_with_two_disks_counts_once_in_a_nodes_free_space(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=presets.ADMINISTERED, disk_names=("a", "b"))) as node:
        wait_until(lambda: all(disk["size_bytes"] for disk in node.json("disk", "list")))
        report = node.request("GET /_admin/v1/nodes/n1").json
    assert round(report["free_bytes"] / report["disks"][0]["free_bytes"]) == 1


def test_responses_fit_the_openapi_document(nodes: Nodes) -> None:
    nodes.request("PUT /described")
    document = nodes.amberio("cluster", "openapi").json
    for path in ("cluster", "identity", "buckets", "buckets/{bucket}/usage", "audit", "nodes/{node}/diagnostics"):
        content = document["paths"][f"/_admin/v1/{path}"]["get"]["responses"]["200"]["content"]
        schema = content["application/json"]["schema"] | {"components": document["components"]}
        jsonschema.validate(nodes.request(f"GET /_admin/v1/{path.format(node='n2', bucket='described')}").json, schema)


def test_only_the_operators_account_can_grant_admin_rights(nodes: Nodes, tmp_path: Path) -> None:
    viewer = nodes.user("viewer", ["admin:Get*", "admin:ExportConfiguration"], ["*"])
    assert nodes.amberio("nodes", "list", **viewer).code == 0
    for key, command in (
        (viewer, ("nodes", "drain", "n2")),
        (viewer, ("backup", "config", tmp_path / "backup")),
        (nodes.user("pretender", ["*"], ["*"], by="bob"), ("nodes", "list")),
    ):
        refused = nodes.amberio(*command, **key)
        assert refused.code == 2 and "AccessDenied" in refused.err


@pytest.mark.parametrize(
    ("line", "body", "status"),
    [
        ("GET /nodes/n9", None, 404),
        ("GET /audit?limit=0", None, 400),
        ("GET /nodes/n2/traces/..%2Fn1.1.ndjson", None, 400),
        ("PUT /buckets/missing/quota", b"{}", 404),
        ("PUT /buckets/missing/quota", b'{"bytes": 1}', 400),
        ("PUT /limits/bob", b'{"requests_per_s": 0}', 400),
        ("PUT /limits/misspelt", b'{"requests_per_s": 1}', 404),
        ("PUT /nodes/n2/drain", b"\xff[", 400),
    ],
)
def test_bad_input_is_refused(nodes: Nodes, line: str, body: bytes | None, status: int) -> None:
    assert nodes.request(line.replace(" ", " /_admin/v1"), body).status == status


def test_a_node_is_drained_through_another_one(nodes: Nodes) -> None:
    assert nodes.json("nodes", "drain", "n2")["is_draining"]
    assert [nodes.ask(node, "GET", "/_/api/v1/healthz").status for node in nodes.names] == [200, 503, 200]
    assert nodes.amberio("cluster", "status").code == 1
    assert "nothing was restarted" in nodes.amberio("cluster", "restart").err
    stream = nodes.request("GET /_admin/v1/cluster/events", at="n2")
    assert stream.body.count(b"data: ") == 1, "a stream does not hold up a drain"
    assert not nodes.json("nodes", "undrain", "n2")["is_draining"]


def test_a_node_with_a_faulty_configuration_says_so_and_is_not_restarted(nodes: Nodes) -> None:
    (nodes.root / "n3.yaml").write_text("{")
    assert nodes.amberio("cluster", "reload").code == 1
    assert "n3 would not start again" in nodes.amberio("nodes", "restart", "n3").err
    nodes.config("n3")
    assert nodes.json("cluster", "reload")["n3"] == {"refused": [], "restart_needed": [], "missing_keys": []}


@pytest.mark.deep
def test_each_change_and_denial_is_one_event_and_a_read_is_none(nodes: Nodes) -> None:
    nodes.request("PUT /audited", by="alice", at="n2")
    nodes.request("PUT /audited/a", b"x", by="alice", at="n3")
    nodes.request("GET /audited/a", by="alice")
    nodes.request("GET /audited/a", by="bob")
    nodes.request("DELETE /audited", by="alice")  # not empty
    nodes.request("GET /?Action=CreateUser&UserName=audited", by="alice")
    nodes.iam("GetUser", "alice", UserName="audited")
    nodes.json("buckets", "quota", "audited", "--objects", 7)
    nodes.amberio("buckets", "usage", "audited", key="AKIABOB", secret="a-wrong-secret")
    events = [json.loads(line) for line in nodes.amberio("audit", "export", "--search", "audited").out.splitlines()]
    fields = ("kind", "operation", "node", "account", "access_key_id", "details")
    assert sorted(tuple(event[name] for name in fields) for event in events) == [
        ("change", "admin_put_bucket_quota", "n1", "root", "AKIAROOT", "objects_max=7"),
        ("change", "iam_create_user", "n1", "alice", "AKIAALICE", ""),
        ("change", "s3_create_bucket", "n2", "alice", "AKIAALICE", ""),
        ("denial", "admin_get_bucket_usage", "n1", "", "AKIABOB", ""),
        ("denial", "s3_get_object", "n1", "bob", "AKIABOB", ""),
        ("object", "s3_put_object", "n3", "alice", "AKIAALICE", ""),
    ]
    assert {event["error"] for event in events} == {"", "AccessDenied", "SignatureDoesNotMatch"}
    first = nodes.request("GET /_admin/v1/audit?search=audited&limit=4").json
    rest = nodes.request(f"GET /_admin/v1/audit?search=audited&cursor={first['next_cursor']}").json
    assert first["events"] + rest["events"] == events
    assert nodes.json("audit", "list", "--search", "internal_", "--since", "1h") == []


def test_concurrent_writes_through_one_node_never_exceed_a_quota(nodes: Nodes) -> None:
    nodes.request("PUT /crowded")
    nodes.json("buckets", "quota", "crowded", "--size", "10K")
    with ThreadPoolExecutor(8) as pool:
        statuses = list(pool.map(lambda key: nodes.request(f"PUT /crowded/{key}", bytes(1024)).status, range(24)))
    assert set(statuses) == {200, 403}
    assert nodes.json("buckets", "usage", "crowded")["crowded"]["usage"]["objects"] == statuses.count(200) <= 10


@pytest.mark.deep
def test_a_quota_holds_for_each_way_to_write_and_lets_a_full_bucket_shrink(nodes: Nodes) -> None:
    nodes.request("PUT /full")
    nodes.request("PUT /full/a", bytes(60))
    upload_id = re.findall(r"<UploadId>(\w+)", nodes.request("POST /full/b?uploads").body.decode())[0]
    etag = nodes.request(f"PUT /full/b?uploadId={upload_id}&partNumber=1", bytes(40)).headers["etag"]
    nodes.json("buckets", "quota", "full", "--size", 100, "--objects", 1)
    parts = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    for reply in (
        nodes.request("PUT /full/a", bytes(61), at="n2"),
        nodes.request("PUT /full/c", x_amz_copy_source="/full/a"),
        nodes.request(f"PUT /full/b?uploadId={upload_id}&partNumber=2", b"x"),
        nodes.request(
            f"POST /full/b?uploadId={upload_id}", f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        ),
        nodes.request("PUT /_/api/v1/blobs/full/a", bytes(61), at="n3"),
        nodes.request("PUT /_/api/v1/blobs/full/a", iter([bytes(61)])),
    ):
        assert reply.status == 403 and b"QuotaExceeded" in reply.body, reply
    assert nodes.request("PUT /full/a", bytes(50)).status == 200
    assert nodes.request("DELETE /full/a", at="n2").status == 204
    assert nodes.request("PUT /full/c", bytes(60)).status == 200
    nodes.request("PUT /full?versioning", VERSIONED)
    assert nodes.request("PUT /full/c", b"x").status == 403, "the old version would stay"
    nodes.json("buckets", "quota", "full", "--none")
    assert nodes.request("PUT /full/c", b"x").status == 200
    usage = nodes.json("buckets", "usage", "full")["full"]["usage"]
    assert [usage[name] for name in ("objects", "versions", "size_bytes", "upload_bytes")] == [1, 2, 101, 40]


def test_an_upload_in_progress_keeps_its_quota_while_the_bucket_is_measured(nodes: Nodes) -> None:
    nodes.request("PUT /slow")
    nodes.json("buckets", "quota", "slow", "--size", 150_000)
    head = f"PUT /slow/a HTTP/1.1\r\nHost: n1\r\nAuthorization: Bearer {token('AKIAROOT')}\r\n"
    with socket.create_connection(("127.0.0.1", nodes.ports["n1"])) as slow:
        slow.sendall(f"{head}Content-Length: 100000\r\nExpect: 100-continue\r\n\r\n".encode())
        assert b"100 Continue" in slow.recv(100)
        assert nodes.request("PUT /slow/b", bytes(60_000)).status == 403
    wait_until(lambda: nodes.request("PUT /slow/b", bytes(60_000)).status == 200)


def test_a_rate_limit_slows_one_key_and_its_sessions_on_every_node(nodes: Nodes) -> None:
    session = nodes.iam("GetSessionToken", "bob")["Credentials"]
    nodes.json("limits", "set", "AKIABOB", "--requests", 0.001)
    for node in nodes.names:
        first, second = (nodes.request("GET /", by="bob", at=node) for _ in range(2))
        assert (first.status, second.status) == (200, 503) and b"SlowDown" in second.body
        assert nodes.request("GET /", by="alice", at=node).status == 200
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_SESSION_TOKEN", session["SessionToken"])
        ended = nodes.amberio("origin", "ship", "a/b", key=session["AccessKeyId"], secret=session["SecretAccessKey"])
    assert "SlowDown" in ended.err
    assert_moved(nodes.scrape(), metrics.RATE_LIMITED, metrics.AUDIT_EVENTS)
    assert nodes.json("limits", "remove", "AKIABOB") == {}
    assert nodes.request("GET /", by="bob", at="n3").status == 200


def test_a_bandwidth_limit_counts_downloads_and_cannot_lock_the_operator_out(nodes: Nodes) -> None:
    nodes.request("PUT /_/api/v1/blobs/heavy", bytes(50_000))
    nodes.json("limits", "set", "root", "--bandwidth", 10)
    assert [nodes.request("GET /_/api/v1/blobs/heavy").status for _ in range(2)] == [200, 503]
    assert nodes.json("limits", "remove", "root") == {}


def test_a_folder_is_shipped_to_the_origin_and_restored(nodes: Nodes) -> None:
    nodes.request("PUT /shipped")
    for key in ("a", "b%20%3F"):
        nodes.request(f"PUT /shipped/{key}", b"x")
    wait_until(lambda: nodes.amberio("origin", "ship", "shipped/").out == "2 shipped, 0 failed\n")
    assert nodes.json("origin", "restore", "shipped/b ?") == {"restored": 1, "failed": 0}
    assert nodes.amberio("origin", "restore", "shipped/missing").code == 1
    assert list(nodes.json("origin", "lag")) == nodes.names


def test_a_configuration_is_restored_without_undoing_more_than_asked(nodes: Nodes, tmp_path: Path) -> None:
    user, backup = nodes.user("saved", ["admin:Get*"], ["*"]), tmp_path / "backup.json"
    for bucket in ("lost", "protected"):
        nodes.request(f"PUT /{bucket}", by="alice")
    nodes.json("backup", "config", backup)
    nodes.request("DELETE /lost")
    nodes.request("PUT /protected?versioning", VERSIONED)
    nodes.iam("DeleteAccessKey", UserName="saved", AccessKeyId=user["key"])
    for options, has_bucket, has_key in ((["--replace", "--dry-run"], 0, 0), ([], 1, 0), (["--replace"], 1, 1)):
        ended = nodes.amberio("restore", "config", backup, "--json", *options)
        assert ended.code == 1 and ended.json["/b/protected"] == "different"
        assert (nodes.request("GET /lost", by="alice").status == 200) == has_bucket
        assert (nodes.amberio("limits", "list", **user).err.startswith("amberio: AccessDenied")) == has_key
    assert "alice" in nodes.amberio("buckets", "list").out


@pytest.mark.deep
def test_nothing_that_leaves_the_cluster_has_a_secret(nodes: Nodes, tmp_path: Path) -> None:
    user = nodes.user("discreet", ["s3:*"], ["*"])
    nodes.json("cluster", "support-bundle", tmp_path / "bundle.zip")
    nodes.json("backup", "config", tmp_path / "backup.json")
    with ZipFile(tmp_path / "bundle.zip") as bundle:
        assert b"serving" in bundle.read("n3/log.txt") and b"bind_addr" in bundle.read("n2/configuration.json")
        text = "".join(bundle.read(name).decode() for name in bundle.namelist())
    text += nodes.amberio("audit", "export").out
    text += str(msgspec.json.decode((tmp_path / "backup.json").read_bytes(), type=Backup))
    secrets = (SECRET, MASTER_KEY, "AKIAROOT-secret", token("AKIAROOT"), user["secret"])
    assert [secret for secret in secrets if secret in text] == []


@pytest.mark.parametrize("kind", ["text/html", "image/svg+xml", "text/plain, text/html", "unknown/unknown"])
def test_an_object_that_a_browser_might_run_is_served_in_a_sandbox(nodes: Nodes, kind: str) -> None:
    nodes.request("PUT /pages")
    nodes.request("PUT /pages/a", b"<script></script>", content_type=kind)
    nodes.request("PUT /pages/b", b"<script></script>", content_type="image/png")
    for target in ("/pages/a", "/_/api/v1/blobs/pages/a", "/pages/b?response-content-type=text/html"):
        policy = nodes.request(f"GET {target}").headers["content-security-policy"]
        assert policy.startswith("sandbox") and "allow-same-origin" not in policy
    assert "content-security-policy" not in nodes.request("GET /pages/b").headers


@pytest.mark.deep
def test_a_node_imports_no_command_and_no_template_engine() -> None:
    code = "import sys, impl.server.command_line as line; line.commands('start'); print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    slow = ("impl.cli.", "jinja2", "botocore.session", "typer.rich_utils")
    assert {name for name in modules if name.startswith(slow)} == {"impl.cli.help", "impl.cli.program"}


def test_the_shell_completes_commands(nodes: Nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["amberio"])
    for name, value in {"_AMBERIO_COMPLETE": "complete_bash", "COMP_WORDS": "amberio buckets q"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("COMP_CWORD", "2")
    assert nodes.amberio().out.split() == ["quota"]


def test_the_table_of_audit_events_names_the_user_and_not_only_its_account(nodes: Nodes) -> None:
    nodes.amberio("iam", "groups", "create", "by-a-user", **nodes.user("erin", ["iam:CreateGroup"], ["*"]))
    assert "user/erin" in nodes.amberio("audit", "list", "--search", "by-a-user").out
