"""Every secret of a node holds a marker, everything that uses a secret fails, and nothing that the node says has one.

impl/config/tests/test_secrets_in_errors.py covers slips in the files.
"""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest
from botocore.exceptions import ClientError

from impl.config.tests.secret_markers import MARKER, has_marker, secret_keys, with_marker
from integration.support.cluster import Nodes, running, wait_until
from integration.support.presets import Preset
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.gate

ROOT = {"access_key_id": "AKIAROOT", "secret": f"{MARKER}-key", "token": f"{MARKER}-token", "root": True}
AS_ROOT = {"key": "AKIAROOT", "secret": f"{MARKER}-key"}


class Refusing(BaseHTTPRequestHandler):
    """An origin, Vault, webhook and collector in one. It refuses all requests, and quotes their tokens as AWS does.

    Its responses to HEAD have a body too, so they are not even valid HTTP.
    """

    asked: list[str]

    def refuse(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.asked.append(self.path)
        token = self.headers.get("x-amz-security-token")
        body = f"<Error><Code>InvalidToken</Code><Message>No.</Message><Token-0>{token}</Token-0></Error>".encode()
        self.send_response(403)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = refuse

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def refusing() -> Iterator[str]:
    Refusing.asked = []
    with ThreadingHTTPServer(("127.0.0.1", 0), Refusing) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def marked(url: str) -> dict[str, Any]:
    """Return sections with a marker in every secret but those of the registry, without which no node starts."""
    target = {"name": "hook", "accounts": ["*"], "url": f"{url}/hook/{MARKER}", "allow_http": True}
    tree: dict[str, Any] = {
        "archive": {
            "archive_type": "s3",
            "mode": "none",
            "s3": {"bucket": "origin", "endpoint": url, "allow_http": True},
        },
        "encryption": {"vault": {"address": url}},
        "s3": {"simple_keys": True, "rules": {"targets": [target]}},
        "volumes": {"chap": [{"user": "ann"}]},
        "logging": {"level": "debug", "access_every": 1},
        "audit": {"objects": True},
        "recovery": {"enabled": False},
    }
    for key in secret_keys():
        if not key.startswith("registry."):
            with_marker(tree, key, url)
    return tree


def test_nothing_that_a_failing_node_says_or_records_has_a_secret(refusing: str, tmp_path: Path) -> None:
    said: dict[str, str] = {}
    with running(Nodes(tmp_path, 1, preset=Preset((ROOT,), marked(refusing)), trace=True)) as nodes:
        s3 = nodes.client(key="AKIAROOT")
        s3.create_bucket(Bucket="photos")
        events = {"QueueConfigurations": [{"QueueArn": "arn:aws:sqs:::hook", "Events": ["s3:ObjectCreated:*"]}]}
        s3.put_bucket_notification_configuration(
            Bucket="photos", NotificationConfiguration=events, SkipDestinationValidation=True
        )
        s3.put_object(Bucket="photos", Key="sealed", ServerSideEncryption="AES256")
        with pytest.raises(ClientError) as refused:
            s3.put_object(Bucket="photos", Key="k", ServerSideEncryption="aws:kms", SSEKMSKeyId="in-vault")
        said["Vault"] = str(refused.value.response)
        for headers in (
            {"authorization": f"Bearer {MARKER}-wrong"},
            {"x-access-key": "AKIAROOT", "x-secret-key": f"{MARKER}-wrong"},
            {"x-access-key": "AKIAROOT", "x-secret-key": MARKER, "x-amz-security-token": MARKER},
        ):
            for target in ("/photos/sealed", "/_admin/v1/cluster"):
                reply = nodes.ask("n1", "GET", target, headers=headers)
                assert reply.status in (400, 401, 403)
                said[f"{target} {len(said)}"] = str(reply)

        file = tmp_path / "n1.yaml"
        file.write_text(json.dumps(json.loads(file.read_text()) | {"encryption": {"keys": [MARKER]}}))
        misspelt = f", {{access_key_id: AKIANEW, secret:{MARKER}}}]}}"
        nodes.keys_file.write_text(nodes.keys_file.read_text().removesuffix("]}") + misspelt)
        wait_until(lambda: any(path.startswith("/hook") for path in Refusing.asked))
        login = refusing.replace("://", f"://user:{MARKER}@")
        for command in (
            "cluster reload",
            "doctor",
            f"doctor --config {file} --node n1",
            "cluster status --json",
            "encryption status",
            f"origin attach cached s3://origin --origin-endpoint {login} --credentials anonymous",
            f"origin attach cached s3://origin --credentials AKIAROOT {MARKER}",
            f"cluster status --endpoint http://user:{MARKER}@127.0.0.1:{free_ports(1)[0]}",
            f"join cluster://user:{MARKER}@host --node n1 --secret-file {MARKER}",
            "audit export",
            f"backup config {tmp_path}/backup.json",
            f"cluster support-bundle {tmp_path}/bundle.zip",
        ):
            ended = nodes.amberio(*command.split(), **AS_ROOT)
            assert "No such" not in ended.err, ended
            said[command] = ended.out + ended.err
        said["metrics"] = nodes.scrape().decode()
        assert nodes.stop("n1") == 0

    with ZipFile(tmp_path / "bundle.zip") as bundle:
        said |= {name: bundle.read(name).decode() for name in bundle.namelist()}
    for each in set(filter(Path.is_file, tmp_path.rglob("*"))) - {file, nodes.keys_file}:  # log, traces and disks
        said[str(each)] = each.read_bytes().decode("latin-1")
    assert {path.split("/")[1].partition("?")[0] for path in Refusing.asked} >= {"origin", "hook", "v1"}
    assert "reload refused" in nodes.log("n1")
    assert [(name, line[:400]) for name, text in said.items() for line in text.splitlines() if has_marker(line)] == []
