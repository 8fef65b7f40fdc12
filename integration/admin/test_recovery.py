"""Tests of operator commands after a reconfiguration or a loss: exact paths, a log that is given up, and imports."""

import itertools
import json
import random
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.access.tests.policies import S3, document
from integration.support.bucket_properties import node_with_targets
from integration.support.cluster import running, wait_until
from integration.support.logged import Logged

pytestmark = pytest.mark.gate

OLD, NEW = "the old master key", "the new master key"
SSE = {"ServerSideEncryption": "AES256"}
BODY = random.randbytes(100_000)


@dataclass
class Site(Logged):
    """A cluster that can be restarted with other settings. It has a log tier only if `logged` names buckets."""

    logged: tuple[str, ...] = ()
    secrets: tuple[str, ...] = (OLD,)
    archive: dict[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        sections: dict[str, Any] = super().sections()
        sections["log"] = sections["log"] | {"buckets": self.logged} if self.logged else {}
        sections["archive"] = {"mode": "write_through", **self.archive}
        sections["s3"] = node_with_targets(self.root).s3
        keys = [{"name": "default", "secret": secret} for secret in self.secrets]
        return sections | {"encryption": {"keys": keys, "rotation_grace_s": 0.01}}

    def restart(self, **changes: object) -> None:
        self.close()
        vars(self).update(changes)
        self.start()

    def import_anew(self, **changes: object) -> None:
        """Serve the origin's objects from a new cluster, which ignores the state of the former one."""
        self.close()
        shutil.rmtree(self.root / "disks")
        self.restart(more={"init_scan": {"enabled": True}, "recovery": {"enabled": False}}, **changes)
        wait_until(lambda: self.shipping()["discovery"] == "done")

    def parts(self) -> list[Path]:
        return list(self.root.glob("disks/*/slots/*/parts/*"))

    def read(self, path: str) -> bytes:
        return self.request(f"GET /{quote(path)}").body


def site(root: Path, count: int = 1, **fields: Any) -> Site:
    return Site(root, count, replication={"total_slots": 16}, **fields)


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    nodes = site(tmp_path_factory.mktemp("paths"), archive={"mode": "none"}, logged=("logged",))
    with running(nodes):
        wait_until(lambda: nodes.request("PUT /logged").status == 200)
        yield nodes


SEGMENTS = st.sampled_from(["", ".", "..", "a", "%", "%2F", "?", "#", "+", " ", "e\u0301", "\u00e9", "\t", "\\"])
KEYS = st.lists(SEGMENTS, min_size=1, max_size=4).map("/".join).filter(bool)
numbers = itertools.count()


@pytest.mark.deep
@settings(max_examples=15, deadline=None)
@given(KEYS)
@example("a//b")
@example("../e\u0301/./")
@example("k" * 1010)
def test_commands_act_on_exactly_the_key_that_is_named_or_listed(shared: Site, key: str) -> None:
    bucket = f"paths{next(numbers)}"
    path = f"{bucket}/{key}"
    shared.request(f"PUT /{bucket}")
    assert shared.request(f"PUT /{quote(path)}", BODY).status == 200
    for named in dict.fromkeys((path, path.rpartition("/")[0] + "/", f"{bucket}/")):
        assert shared.json("origin", "ship", named) == {"shipped": 1, "failed": 0}
        for part in shared.parts():
            part.unlink()
        assert shared.json("origin", "restore", named) == {"restored": 1, "failed": 0}
        assert shared.json("durability", path)["copies"]["verified"] == ["n1"]
    (indexed,) = shared.request(f"GET /_/api/v1/archive/index?prefix={quote(path)}").json["items"]
    assert indexed["path"] == path

    seq = shared.request(f"PUT /logged/{quote(path)}", b"kept").headers["x-amberio-seq"]
    shared.request(f"DELETE /logged/{quote(path)}")
    assert shared.json("restore", "bucket", "logged", "--at", seq, "--prefix", path)["restored"] == 1
    assert shared.json("log", "rehydrate", "logged", "--prefix", path)["objects"] == 1


@pytest.mark.deep
def test_a_list_goes_on_after_the_longest_key(shared: Site) -> None:
    for path in ("longest", f"longest/{'k' * 1024}", "longest/z"):
        shared.request(f"PUT /{path}")
    listing = "GET /_/api/v1/blobs?prefix=longest/&limit=1"
    assert shared.request(f"{listing}&cursor={shared.request(listing).json['next_cursor']}").json["items"]
    assert shared.json("origin", "restore", "longest/") == {"restored": 2, "failed": 0}


def test_a_prefix_that_matches_nothing_is_no_success(shared: Site) -> None:
    assert [shared.amberio("origin", verb, "nothing/").code for verb in ("ship", "restore")] == [1, 1]
    assert shared.amberio("restore", "bucket", "logged", "--at", 1, "--prefix", "nothing").code == 1


def test_an_exact_prefix_that_begins_with_a_slash_is_rejected(shared: Site) -> None:
    assert shared.request("GET /_/api/v1/blobs?exact=true&prefix=/c/").status == 400


@pytest.mark.deep
def test_restore_and_heal_bring_evicted_bodies_back_whatever_code_is_configured(tmp_path: Path) -> None:
    nodes = site(tmp_path, 3, archive={"evict": True}, more={"cache": {"size_bytes": 1}})
    with running(nodes):
        nodes.request("PUT /cold")
        for key in ("restored", "healed"):
            nodes.request(f"PUT /cold/{key}", BODY + key.encode())
        wait_until(lambda: not nodes.parts())
        nodes.restart(archive={}, more={"bodies": {"rs": {"k": 2, "m": 1}}})
        nodes.json("origin", "restore", "cold/restored")
        assert nodes.amberio("durability", "cold/restored", "--json").json["survives"]["nodes"] >= 1
        wait_until(lambda: nodes.amberio("cluster", "heal").code == 0)
        shutil.rmtree(tmp_path / "archive")
        assert all(nodes.read(f"cold/{key}") == BODY + key.encode() for key in ("restored", "healed"))


@pytest.mark.deep
def test_a_log_that_is_given_up_keeps_keys_and_owners_until_it_is_forgotten(tmp_path: Path) -> None:
    nodes, uploads = site(tmp_path, logged=("first",), healing={"parts_every_s": 0.1}), {}
    with running(nodes):
        s3 = nodes.client()
        for bucket in ("first", "second"):
            wait_until(lambda bucket=bucket: nodes.request(f"PUT /{bucket}").status == 200)  # type: ignore[misc]
            nodes.json("iam", "tenants", "create", bucket)
            nodes.request(f"PUT /_/api/v1/buckets/{bucket}/owner", json.dumps({"owner": bucket}).encode())
            s3.put_object(Bucket=bucket, Key="k", Body=BODY, **SSE)
            at = {"Bucket": bucket, "Key": "upload"}
            uploads[bucket] = at | {"UploadId": s3.create_multipart_upload(**at, **SSE)["UploadId"]}
            s3.upload_part(**uploads[bucket], PartNumber=1, Body=BODY)

        nodes.restart(secrets=(NEW, OLD))
        assert nodes.json("encryption", "rotate")["keys"][1]["state"] == "needed for history"
        wait_until(lambda: b"gc_passes_total 0" not in nodes.scrape())

        nodes.restart(secrets=(NEW,))
        for bucket, upload in uploads.items():
            parts = [{"PartNumber": 1, "ETag": s3.list_parts(**upload)["Parts"][0]["ETag"]}]
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
            assert nodes.read(f"{bucket}/k") == nodes.read(f"{bucket}/upload") == BODY

        nodes.close()
        shutil.rmtree(nodes.disk("n1") / "hot")
        nodes.restart(logged=(), secrets=("the newest master key", NEW))
        for command, code in (("encryption rotate", 1), ("iam tenants delete first", 2), ("durability", 2)):
            ended = nodes.amberio(*command.split())
            assert ended.code == code and "amberio log forget" in ended.out + ended.err
        nodes.json("log", "forget", "amberio-log")
        nodes.json("encryption", "rotate")


@pytest.mark.deep
def test_after_a_rotation_neither_the_longest_key_nor_the_origin_needs_the_old_key(tmp_path: Path) -> None:
    nodes, longest = site(tmp_path), "k" * 1024
    with running(nodes):
        nodes.request("PUT /secrets")
        nodes.client().put_object(Bucket="secrets", Key="imported", Body=BODY, **SSE)
        nodes.import_anew(archive={"mode": "none"})
        wait_until(lambda: nodes.json("encryption", "status")["keys"][0]["state"] == "active")
        nodes.client().put_object(Bucket="secrets", Key=longest, Body=BODY, **SSE)
        nodes.close()
        left_out = nodes.amberio("backup", "node", tmp_path / "n1.zip", "--conf", nodes.config("n1")).err
        assert "not in the backup: evicted and imported bodies" in left_out
        nodes.restart(archive={}, secrets=(NEW, OLD))
        nodes.json("encryption", "rotate")
        nodes.secrets = (NEW,)
        nodes.config("n1")
        nodes.json("cluster", "reload")
        assert nodes.read(f"secrets/{longest}") == BODY
        nodes.import_anew()
        assert nodes.read("secrets/imported") == BODY


@pytest.mark.deep
def test_an_import_grants_nothing_by_tags_or_owners_that_the_origin_lacks(tmp_path: Path) -> None:
    nodes, backup = site(tmp_path), tmp_path / "backup.json"
    reads = {"Principal": "*", "Action": "s3:GetObject", "Resource": f"{S3}tagged/*"}
    secret = {"Effect": "Deny", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}}
    keys = {"plain": "", "long": "class=secret" + "".join(f"&{number}={'x' * 250}" for number in range(9))}

    def public() -> set[str]:
        return {key for key in keys if nodes.ask_as("anonymous", "GET", f"/tagged/{key}").status == 200}

    def open_to_alice() -> None:
        nodes.request("PUT /_/api/v1/buckets/tagged/owner", b'{"owner": "alice"}')
        alice.delete_public_access_block(Bucket="tagged")
        alice.put_bucket_policy(Bucket="tagged", Policy=document(reads | {"Effect": "Allow"}, reads | secret))

    with running(nodes):
        alice = nodes.client(account="alice")
        alice.create_bucket(Bucket="tagged")
        open_to_alice()
        for key, tags in keys.items():
            alice.put_object(Bucket="tagged", Key=key, Tagging=tags, ACL="public-read")
        nodes.json("backup", "config", backup)

        nodes.import_anew()
        ended = nodes.amberio("restore", "config", backup, "--json", "--replace")
        assert (ended.code, ended.json["/b/tagged"], public()) == (1, "different", set())
        open_to_alice()
        assert public() == {"plain"}
        alice.put_object_tagging(
            Bucket="tagged", Key="plain", Tagging={"TagSet": [{"Key": "class", "Value": "secret"}]}
        )
        nodes.json("origin", "restore", "tagged/long")
        nodes.json("origin", "ship", "tagged/long")

        nodes.import_anew()
        open_to_alice()
        assert not public()
        alice.delete_object_tagging(Bucket="tagged", Key="long")
        assert public() == {"long"}


@pytest.mark.deep
def test_a_log_whose_origin_is_lost_is_reported_and_not_trimmed(tmp_path: Path) -> None:
    nodes = site(tmp_path, logged=("logged",), settings={"trim_after_s": 10})
    with running(nodes):
        wait_until(lambda: nodes.request("PUT /logged").status == 200)
        wait_until(lambda: (status := nodes.status())["hwm"] == status["last"])
        next(tmp_path.glob("archive/**/*amberio-log*")).rename(tmp_path / "lost")
        assert nodes.amberio("durability").code == 1
        wait_until(lambda: b"s3_shipping_errors_total 0" not in nodes.scrape())
        nodes.close()
        shutil.rmtree(tmp_path / "disks")
        nodes.start()
        wait_until(lambda: nodes.request("HEAD /logged").status == 200)
