"""s3cmd: sync, a large object in parts, copies, ranges with `get --continue`, and presigned URLs."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import hashlib
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest

from integration.support.clients import (
    KEY_ID,
    SIZES,
    ClusterUnderTest,
    alter,
    assert_same,
    bucket,  # noqa: F401
    large_file,
    md5_of,
    on_one_node,
    place,  # noqa: F401
    plant,
    run,
    size_bytes,
    started,  # noqa: F401
    tool,
    tree,
)
from integration.support.presets import KEYS

pytestmark = [pytest.mark.clients, pytest.mark.deep]

S3cmd = Callable[..., str]


@pytest.fixture
def s3cmd(tmp_path: Path) -> S3cmd:
    """`s3cmd(url, "ls")` runs the command against that URL, path style, and returns its output."""

    def command(url: str, *words: str) -> str:
        host = url.removeprefix("http://")
        config = tmp_path / "s3cfg"
        config.write_text(
            f"[default]\naccess_key = {KEY_ID}\nsecret_key = {KEYS[KEY_ID]}\nhost_base = {host}\nhost_bucket = {host}\n"
            "use_https = False\nmultipart_chunk_size_mb = 8\n"
        )
        return run(
            tool("s3cmd"), "--config", config, "--no-progress", *words, env={"HOME": str(tmp_path)}, cwd=tmp_path
        )

    return command


def sent(output: str) -> int:
    """Return the number of objects that a sync created. s3cmd uploads identical files once, and copies the rest."""
    return output.count("upload: ") + output.count("remote copy: ")


def test_a_tree_is_synchronised_up_and_down(place: ClusterUnderTest, bucket: str, s3cmd: S3cmd, tmp_path: Path) -> None:
    planted = plant(tmp_path / "up", SIZES.files)
    total = size_bytes(tmp_path / "up")
    there = f"s3://{bucket}/"
    with place.midway(bucket, planted, total // 2) as url, place.figure("s3cmd", "sync up", total, len(planted)):
        assert sent(s3cmd(url, "sync", "up/", there)) == len(planted)
    place.holds(bucket, planted)
    (tmp_path / "down").mkdir()
    with place.midway(bucket, planted, total // 2) as url, place.figure("s3cmd", "sync down", total, len(planted)):
        s3cmd(url, "sync", there, "down/")
    assert_same(tree(tmp_path / "down"), planted)


@on_one_node
def test_a_second_sync_does_only_what_has_changed(
    place: ClusterUnderTest, bucket: str, s3cmd: S3cmd, tmp_path: Path
) -> None:
    planted = plant(tmp_path / "up", 60)
    [url], there = place.urls, f"s3://{bucket}/"
    s3cmd(url, "sync", "up/", there)
    assert "upload: " not in s3cmd(url, "sync", "up/", there)
    changed, added, removed = alter(tmp_path / "up", planted)
    output = s3cmd(url, "sync", "--delete-removed", "up/", there)
    assert sent(output) == len(changed | added)
    assert output.count("delete: ") == len(removed)
    place.holds(bucket, planted)


def test_a_large_object_is_uploaded_in_parts_and_downloaded(
    place: ClusterUnderTest, bucket: str, s3cmd: S3cmd, tmp_path: Path
) -> None:
    """s3cmd does not use S3's checksums; it sends MD5s, and compares those that it receives."""
    large_bytes = SIZES.large_bytes
    md5, there = large_file(tmp_path / "up", large_bytes), f"s3://{bucket}/large one"
    with place.midway(bucket, ["large one"], large_bytes // 2) as url, place.figure("s3cmd", "large up", large_bytes):
        s3cmd(url, "put", "up", there)
    place.holds(bucket, {"large one": md5})
    with place.midway(bucket, ["large one"], large_bytes // 2) as url, place.figure("s3cmd", "large down", large_bytes):
        s3cmd(url, "get", there, "down")
    assert md5_of(tmp_path / "down") == md5


@on_one_node
def test_an_object_is_copied_moved_and_described_and_its_download_resumes(
    place: ClusterUnderTest, bucket: str, s3cmd: S3cmd, tmp_path: Path
) -> None:
    """`s3cmd signurl` supports only Signature Version 2."""
    [url], size, there = place.urls, 9 * 1024 * 1024, f"s3://{bucket}"
    md5 = large_file(tmp_path / "up", size)
    s3cmd(url, "put", "--add-header", "x-amz-meta-a:b", "--mime-type", "text/x-ours", "up", f"{there}/a+b//c d")
    s3cmd(url, "cp", f"{there}/a+b//c d", f"{there}/größe")
    s3cmd(url, "mv", f"{there}/größe", f"{there}/moved")
    place.holds(bucket, {"a+b//c d": md5, "moved": md5})
    output = s3cmd(url, "info", f"{there}/moved")
    assert f"File size: {size}" in output and "x-amz-meta-a: b" in output
    with (tmp_path / "up").open("rb") as whole:
        (tmp_path / "down").write_bytes(whole.read(size // 3))
    s3cmd(url, "get", "--continue", f"{there}/a+b//c d", "down")
    assert md5_of(tmp_path / "down") == md5
    with urllib.request.urlopen(s3cmd(url, "signurl", f"{there}/moved", "+60").strip()) as lent:
        assert hashlib.md5(lent.read()).hexdigest() == md5
    s3cmd(url, "del", "--recursive", "--force", there)
    s3cmd(url, "rb", there)
    assert bucket not in s3cmd(url, "ls")
