"""Tests of master keys: rotation, wrong and lost keys, Vault, and recovery from only the keys and the origin."""

import os
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import pytest
import urllib3

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.amberio_command import CommandResult, amberio
from integration.support.cluster import SECRET, Nodes, running, wait_until
from integration.support.encrypting import CUSTOMER, ENCRYPTED, WRITING, content, read, upload
from integration.support.packages import from_conda_forge
from integration.support.presets import Preset
from integration.support.s3_fixtures import refused
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.gate

OLD, NEW = "the old master key", "the new master key"
ROOT_KEY = {"access_key_id": "AKIAROOT", "secret": "AKIAROOT-secret", "token": presets.token("AKIAROOT"), "root": True}
WITH_ROOT_KEY = Preset((ROOT_KEY,), presets.ENCRYPTING.sections)


@dataclass
class OperatedNodes(Nodes):
    """A cluster that is used with a root key."""

    preset: Preset = WITH_ROOT_KEY

    def as_root(self, node: str = "n1") -> Any:
        return self.client(node, "AKIAROOT", "AKIAROOT-secret")

    def encryption(self, *words: str, node: str = "n1") -> CommandResult:
        return amberio(self.ports[node], "encryption", *words)

    def reload(self, node: str, *secrets: str) -> None:
        self.more |= with_keys(*secrets)
        self.config(node)
        before = self.log(node).count('"part":"master keys"')
        os.kill(self.pid(node), signal.SIGHUP)
        wait_until(lambda: self.log(node).count('"part":"master keys"') > before)


def with_keys(*secrets: str) -> dict[str, Any]:
    keys = [{"name": name, "secret": secret} for name in ("default", "payroll") for secret in secrets]
    return {"encryption": {"keys": keys, "rotation_grace_s": 1}}


def at(key: str) -> dict[str, str]:
    return {"Bucket": "secrets", "Key": key}


@pytest.mark.deep
def test_after_a_rotation_beside_writes_and_a_kill_nothing_needs_the_old_key(tmp_path: Path) -> None:
    nodes = OperatedNodes(tmp_path, 3, more=with_keys(OLD, NEW))
    with running(nodes):
        s3, written = nodes.as_root("n2"), []

        def write(count: int) -> None:
            for number in range(count):
                mode, body, key = ENCRYPTED[number % 3], random.randbytes(9), at(f"k{number % 4}")
                put = s3.put_object(**key, Body=body, ObjectLockLegalHoldStatus="ON", **WRITING[mode])
                written.append((key | {"VersionId": put["VersionId"]}, mode, body, put["ETag"]))

        s3.create_bucket(Bucket="secrets", ObjectLockEnabledForBucket=True)
        write(24)
        iam = boto3.client(
            "iam",
            "us-east-1",
            endpoint_url=s3.meta.endpoint_url,
            aws_access_key_id="AKIAROOT",
            aws_secret_access_key="AKIAROOT-secret",
        )
        user = iam.create_access_key(UserName=iam.create_user(UserName="ann")["User"]["UserName"])["AccessKey"]
        hidden = at("hidden") | {"VersionId": upload(s3, at("hidden"), "sse-s3", {1: b"below a marker"})["VersionId"]}
        s3.delete_object(**at("hidden"))
        begun = at("upload") | {
            "UploadId": s3.create_multipart_upload(**at("upload"), **WRITING["sse-kms"])["UploadId"]
        }
        for node in ("n1", "n2"):
            nodes.reload(node, NEW, OLD)
        assert "n3 does not encrypt with" in nodes.encryption("rotate", "--no-wait").err
        nodes.reload("n3", NEW, OLD)
        assert "retiring" in nodes.encryption("rotate", "--no-wait").out
        nodes.reload("n3", OLD, NEW)
        nodes.more |= with_keys(NEW, OLD)
        with refused("ServiceUnavailable"):
            nodes.as_root("n3").put_object(**at("stale"), Body=b"", **WRITING["sse-s3"])
        nodes.kill("n1")
        nodes.start("n1")
        while "retiring" in nodes.encryption("status").out:
            write(3)
            time.sleep(0.05)
        assert "retired" in nodes.encryption("rotate").out
        assert_moved(b"".join(nodes.scrape(node) for node in nodes.names), metrics.RESEALED)
        nodes.reload("n2", NEW)
        assert nodes.encryption("status", node="n2").code == 0
        for version, mode, body, etag in written:
            assert read(s3, version, mode, IfMatch=etag) == body
        assert read(s3, hidden, "sse-s3") == b"below a marker"
        s3.upload_part(**begun, PartNumber=1, Body=b"")
        nodes.reload("n3", NEW)  # which has never read the account
        assert nodes.client("n3", user["AccessKeyId"], user["SecretAccessKey"]).list_buckets()["Buckets"] == []


def test_a_wrong_key_is_noticed_at_the_start_and_a_lost_one_can_be_abandoned(tmp_path: Path) -> None:
    nodes = OperatedNodes(tmp_path, 1, more=with_keys(OLD), s3={"customer_keys_without_tls": False})
    with running(nodes):
        s3 = nodes.as_root()
        s3.create_bucket(Bucket="secrets")
        s3.put_object(**at("old"), Body=b"old", **WRITING["sse-s3"])
        with refused("InvalidArgument"):
            s3.put_object(**at("without TLS"), Body=b"", **CUSTOMER)
        nodes.kill("n1")
        nodes.more = with_keys(NEW)
        nodes.start()
        wait_until(lambda: "master keys missing" in nodes.log("n1"))
        assert_moved(nodes.scrape(), metrics.MASTER_KEYS_MISSING)
        for call in (lambda: s3.get_object(**at("old")), lambda: s3.put_object(**at("new"), **WRITING["sse-s3"])):
            with refused("ServiceUnavailable"):
                call()
        status = nodes.encryption("status", "--json")
        assert (status.code, nodes.encryption("abandon", status.json["keys"][0]["key_id"]).code) == (1, 2)
        assert nodes.encryption("abandon", *status.json["missing"]).code == 0
        s3.put_object(**at("new"), **WRITING["sse-s3"])
        nodes.reload("n1", NEW, OLD)
        assert read(s3, at("old"), "sse-s3") == b"old"


@pytest.mark.deep
def test_the_origin_and_the_keys_are_enough_to_read_restore_and_import(tmp_path: Path) -> None:
    (tmp_path / "archive").mkdir()
    archive = {"archive": {"archive_type": "directory", "directory": {"path": str(tmp_path / "archive")}}}
    parts = {number: content(900 + number) for number in range(1, 180)}  # too many sizes for an origin's metadata
    bodies = {"sse-s3": b"".join(parts.values()), "sse-kms": b"small", "sse-c": content(9_000_000)}

    def check(nodes: OperatedNodes) -> None:
        for mode, body in bodies.items():
            assert read(nodes.as_root(), at(mode), mode, IfMatch=etags[mode], Range="bytes=1-") == body[1:]
            assert nodes.request(f"POST /_admin/v1/origins/restore?path=secrets/{mode}").status == 200
            assert read(nodes.as_root(), at(mode), mode) == body

    first = OperatedNodes(tmp_path / "first", 1, more=archive)
    with running(first):
        s3 = first.as_root()
        s3.create_bucket(Bucket="secrets")
        etags = {mode: s3.put_object(**at(mode), Body=bodies[mode], **WRITING[mode])["ETag"] for mode in ENCRYPTED}
        etags["sse-s3"] = upload(s3, at("sse-s3"), "sse-s3", parts)["ETag"]
        shutil.rmtree(first.disk("n1") / "slots")
        check(first)
    archive |= {"recovery": {"enabled": False}}
    second = OperatedNodes(tmp_path / "second", 1, more=archive | {"init_scan": {"enabled": True}})
    with running(second):
        wait_until(lambda: len(second.page("n1")["items"]) == len(bodies))
        check(second)


@pytest.fixture
def vault(tmp_path: Path) -> Iterator[str]:
    """Start a real Vault in development mode with the root token `root`, and yield its URL."""
    address, log = f"127.0.0.1:{free_ports(1)[0]}", tmp_path / "vault.log"
    options = ("-dev", "-dev-root-token-id=root", "-dev-no-store-token", f"-dev-listen-address={address}")
    command = [from_conda_forge("vault"), "server", *options]
    with (
        log.open("wb") as out,
        subprocess.Popen(command, stdout=out, stderr=out, env={"HOME": str(tmp_path)}) as server,
    ):
        try:
            wait_until(lambda: "Root Token" in log.read_text())
            yield f"http://{address}"
        finally:
            server.kill()


@pytest.mark.deep
def test_vault_wraps_data_keys_and_its_revocations_count_at_once(vault: str, tmp_path: Path) -> None:
    def ask(target: str, **fields: object) -> Any:
        response = urllib3.request(
            "POST", f"{vault}/v1/{target}", json=fields, headers={"X-Vault-Token": "root"}, timeout=30
        )
        assert response.status < 300, response.data
        return response

    ask("sys/mounts/transit", type="transit")
    ask("transit/keys/payroll")
    ask("transit/keys/derived", derived=True)
    policy = [f'path "transit/{path}/*" {{ capabilities = ["update"] }}' for path in ("datakey/plaintext", "decrypt")]
    ask("sys/policies/acl/amberio", policy="\n".join(policy))
    token = tmp_path / "token"
    token.write_text(ask("auth/token/create", policies=["amberio"]).json()["auth"]["client_token"])
    encryption = {"keys": [], "vault": {"address": vault, "token_file": str(token)}}  # The preset has a `payroll` too.
    nodes = OperatedNodes(tmp_path, 1, more={"encryption": encryption})
    with running(nodes):
        s3, kms = nodes.as_root(), WRITING["sse-kms"]
        s3.create_bucket(Bucket="secrets")
        upload(s3, at("old"), "sse-kms", {1: b"o", 2: b"ld"})
        ask("transit/keys/payroll/rotate")
        s3.put_object(**at("new"), Body=b"new", **kms)
        s3.put_object(**at("derived"), Body=b"derived", **kms | {"SSEKMSKeyId": "derived"})
        assert [read(s3, at(key), "sse-kms") for key in ("old", "new", "derived")] == [b"old", b"new", b"derived"]
        with refused("KMS.NotFoundException"):
            s3.put_object(**at("other"), **kms | {"SSEKMSKeyId": "unknown"})
        ask("transit/keys/payroll/config", min_decryption_version=2)
        with refused("KMS.NotFoundException"):
            s3.get_object(**at("old"))
        ask("sys/seal")
        for call in (lambda: s3.get_object(**at("new")), lambda: s3.put_object(**at("other"), **kms)):
            with refused("ServiceUnavailable"):
                call()
        assert token.read_text() not in nodes.log("n1")


@pytest.mark.deep
def test_a_reload_that_drops_a_key_in_use_says_so(tmp_path: Path) -> None:
    with running(nodes := OperatedNodes(tmp_path, 1, more=with_keys(OLD))):
        nodes.as_root().create_bucket(Bucket="secrets")
        nodes.as_root().put_object(**at("key"), Body=b"body", ServerSideEncryption="AES256")
        (used,) = (
            key["key_id"] for key in nodes.encryption("status", "--json").json["keys"] if key["state"] == "active"
        )
        for secrets, code in (((NEW,), 1), ((NEW, OLD), 0)):
            nodes.more = with_keys(*secrets)
            nodes.config("n1")
            reloaded = nodes.amberio("cluster", "reload")
            assert (reloaded.code, used in reloaded.err) == (code, bool(code)), reloaded


@pytest.mark.deep
def test_the_clusters_secret_is_changed_one_node_at_a_time_even_if_it_is_the_master_key(tmp_path: Path) -> None:
    with running(nodes := OperatedNodes(tmp_path, 2, more={"encryption": {"keys": [], "rotation_grace_s": 0.1}})):

        def restart_with(own: str, other: str | None) -> None:
            for node in nodes.names:
                nodes.per_node[node] = {"auth": {"cluster_secret": own, "other_secret": other}}
                nodes.kill(node)
                nodes.start(node)
                assert nodes.amberio("nodes", "logs", "n2").code == 0, "n1 relays this to n2"
                assert nodes.as_root(node).get_object(**at("key"))["Body"].read() == b"body"

        nodes.as_root().create_bucket(Bucket="secrets")
        nodes.as_root().put_object(**at("key"), Body=b"body", ServerSideEncryption="AES256")
        restart_with(SECRET, NEW)
        restart_with(NEW, SECRET)
        assert nodes.encryption("rotate").code == 0
        restart_with(NEW, None)
        assert nodes.ask_as_node("n1", "GET", "/internal/v1/drain", secret=SECRET).status == 403
