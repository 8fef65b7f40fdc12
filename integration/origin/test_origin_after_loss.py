"""A directory as the origin after a loss: of a disk, of its mount, or of the whole cluster, whose name stays."""

import random
import re
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, running, wait_until
from integration.support.presets import ADMINISTERED, Preset

pytestmark = pytest.mark.gate

BODY = random.Random(0).randbytes(100_000)
ENCRYPTED = {"x-amz-server-side-encryption": "AES256"}


@dataclass
class Importing(Nodes):
    """A cluster whose origin is a directory beside it."""

    preset: Preset = ADMINISTERED
    archive: dict[str, object] = field(default_factory=dict)
    has_archive: bool = True

    def sections(self) -> dict[str, object]:
        if not self.has_archive:
            return {}
        directory = self.root.parent / "archive"
        directory.mkdir(exist_ok=True)
        archive = {"archive_type": "directory", "directory": {"path": str(directory)}, **self.archive}
        return {
            "archive": archive,
            "cache": {"size_bytes": 1},
            "init_scan": {"enabled": True},
            "s3": {"anonymous": True},
        }

    def until_imported(self) -> None:
        wait_until(lambda: self.shipping()["discovery"] == "done")

    def has_parts(self) -> bool:
        return any(len(file.name) == 64 for node in self.names for file in (self.disk(node) / "slots").rglob("*"))


@pytest.mark.deep
def test_a_reencrypted_object_is_shipped_even_with_the_same_plaintext_and_generation(tmp_path: Path) -> None:
    with running(first := Importing(tmp_path / "first", 1)):
        assert first.ask("n1", "PUT", "/bucket").status == 200
        for _ in range(2):
            assert first.ask("n1", "PUT", "/bucket/key", BODY, ENCRYPTED).status == 200
    shutil.rmtree(tmp_path / "archive/objects/.amberio=d/site=d")  # as the manual says, to give the first one up
    with running(second := Importing(tmp_path / "second", 1, archive={"evict": True, "request_lifetime_s": 4})):
        second.until_imported()
        assert second.ask("n1", "PUT", "/bucket/key", BODY, ENCRYPTED).status == 200
        wait_until(lambda: not second.has_parts())
        reply = second.ask("n1", "GET", "/bucket/key")
        assert (reply.status, reply.body) == (200, BODY)


@pytest.mark.deep
def test_a_node_that_only_reads_reports_that_the_origin_is_away(tmp_path: Path) -> None:
    with running(first := Importing(tmp_path / "first", 1)):
        assert first.put("n1", "bucket/key", BODY).status == 201
    shutil.rmtree(tmp_path / "archive/objects/.amberio=d/site=d")
    with running(second := Importing(tmp_path / "second", 1)):
        second.until_imported()
        (tmp_path / "archive").rename(tmp_path / "unmounted")
        assert second.get("n1", "bucket/key").status == 503
        assert second.ask("n1", "GET", "/_/api/v1/healthz").json["status"] == "degraded"
        (tmp_path / "unmounted").rename(tmp_path / "archive")
        wait_until(lambda: second.shipping()["trouble"] is None)
        assert second.get("n1", "bucket/key").body == BODY


@pytest.mark.deep
def test_a_node_that_lost_its_disk_makes_no_new_origin_where_the_old_one_is_not_mounted(tmp_path: Path) -> None:
    with running(nodes := Importing(tmp_path / "nodes", 3)):
        assert nodes.put("n1", "bucket/key", BODY).status == 201
        nodes.kill("n3")
        shutil.rmtree(nodes.disk("n3"))
        (tmp_path / "archive").rename(tmp_path / "unmounted")
        (tmp_path / "archive").mkdir()
        nodes.start("n3")
        assert list((tmp_path / "archive").iterdir()) == []


@pytest.mark.deep
def test_a_node_that_may_have_evicted_does_not_start_without_its_origin_unless_forced(tmp_path: Path) -> None:
    with running(nodes := Importing(tmp_path / "nodes", 1, archive={"evict": True})):
        assert nodes.put("n1", "bucket/key", b"small").status == 201
        nodes.stop("n1")
        nodes.has_archive = False
        refused = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60)
        marker = nodes.disk("n1") / "needs-archive"
        assert refused.returncode == 2 and f"remove {marker}" in refused.stderr
        marker.unlink()
        nodes.start("n1")
        assert nodes.get("n1", "bucket/key").body == b"small"


@pytest.mark.deep
def test_a_restore_brings_the_parts_of_a_multipart_upload_back_to_the_other_replicas(tmp_path: Path) -> None:
    parts = [bytes(5 * 1024**2), b"the last part"]
    with running(nodes := Importing(tmp_path / "nodes", 2, archive={"evict": True})):
        assert nodes.ask("n1", "PUT", "/bucket").status == 200
        (upload,) = re.findall(
            "<UploadId>(.*)</UploadId>", nodes.ask("n1", "POST", "/bucket/key?uploads").body.decode()
        )
        target, listed = f"/bucket/key?uploadId={upload}", ""
        for number, part in enumerate(parts, 1):
            etag = nodes.ask("n1", "PUT", f"{target}&partNumber={number}", part).headers["etag"]
            listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"
        assert nodes.ask("n1", "POST", target, document.encode()).status == 200
        wait_until(lambda: not nodes.has_parts())
        nodes.close()
        nodes.archive = {}
        nodes.start()
        assert nodes.request("POST /_admin/v1/origins/restore?path=bucket/key").status == 200
        (item,) = nodes.ask("n2", "GET", "/_/api/v1/archive/index").json["items"]
        assert [each["is_here"] for each in item["ranges"]] == [True, True]
