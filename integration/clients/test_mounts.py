"""Buckets that encrypt, mounted by s3fs-fuse and by rclone, and used by plain file operations."""

import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    assert_same,
    boto3_at,
    digests,
    keys_of,
    large_file,
    md5s_of,
    on_three_nodes,
    plant,
    rclone_environment,
    spans,
    tool,
    tree,
)
from integration.support.clients import bucket as bucket
from integration.support.clients import place as place
from integration.support.clients import started as started
from integration.support.cluster import wait_until
from integration.support.encrypting import encrypt_by_default
from integration.support.packages import need

pytestmark = [
    pytest.mark.clients,
    pytest.mark.deep,
    pytest.mark.skipif(not os.access("/dev/fuse", os.W_OK), reason="there is no /dev/fuse to mount with"),
]
UPLOADS_S = 300.0


@contextmanager
def mounted(client: str, url: str, bucket: str, home: Path) -> Iterator[Path]:
    """Mount a bucket with s3fs or rclone and empty caches, and yield the mount point."""
    need("s3fs", "fusermount3=fuse3")
    (point := home / "mount").mkdir(parents=True)
    command = ["s3fs", bucket, str(point), "-f", "-o", f"url={url},use_path_request_style,multipart_size=5"]
    if client == "rclone":
        command = [tool("rclone"), "mount", f"s3:{bucket}", str(point), "--vfs-cache-mode=writes", "--vfs-write-back=0"]
        command += ["--buffer-size=0", "--vfs-read-chunk-size=256K"]
    environment = keys_of(HOME=str(home), PATH=os.environ["PATH"]) | rclone_environment(url)
    with (home / "log").open("wb") as log, subprocess.Popen(command, env=environment, stdout=log, stderr=log) as daemon:
        try:
            wait_until(lambda: daemon.poll() is not None or point.is_mount())
            if "not permitted" in (home / "log").read_text():
                pytest.skip("this user may not mount")
            assert point.is_mount(), (home / "log").read_text()
            yield point
        finally:
            subprocess.run(["fusermount3", "-uz", point], check=False)
            daemon.kill()


def work_in(root: Path) -> Iterator[None]:
    """Create, append, overwrite in place, delete and rename; yields after each step.

    Nothing is truncated: that zeroes a file in s3fs 1.90, with moto too.
    """
    plant(root / "tree", SIZES.files // 3)
    large_file(root / "large", SIZES.large_bytes)
    yield
    with (root / "large").open("r+b") as file:
        file.seek(SIZES.large_bytes // 2)
        file.write(b"in place")
    for name in ("log", "log", "gone"):
        with (root / name).open("ab") as file:
            file.write(b"a line\n")
        yield
    (root / "gone").unlink()
    (root / "tree").rename(root / "moved")
    yield


def await_uploads(client: Any, bucket: str, expected: dict[str, str]) -> None:
    """Wait until the bucket has these files. rclone uploads a file only after `close` has returned."""

    def files() -> dict[str, str]:
        return {key: md5 for key, md5 in digests(client, bucket).items() if key[-1] != "/"}

    with suppress(AssertionError):  # the next line says what differs
        wait_until(lambda: files() == expected, timeout_s=UPLOADS_S)
    assert_same(files(), expected)


@on_three_nodes
@pytest.mark.parametrize("client", ["s3fs", "rclone"])
def test_a_mount_behaves_like_a_local_directory(
    client: str, place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    encrypt_by_default(place.client(), bucket)
    local = tmp_path / "local"
    with (
        place.midway(bucket, ["large"], SIZES.large_bytes // 2) as url,
        mounted(client, url, bucket, tmp_path / "writer") as point,
    ):
        for _ in zip(work_in(local), work_in(point), strict=True):
            await_uploads(boto3_at(place.spared[0]), bucket, tree(local))
    with mounted(client, place.urls[-1], bucket, tmp_path / "reader") as point, ThreadPoolExecutor(4) as readers:
        pieces = spans(SIZES.large_bytes, SIZES.reads)  # as goofys: many ranges at once, most of them abandoned early
        found = readers.map(lambda piece: md5s_of(point / "large", [piece])[0], pieces)
        assert list(found) == md5s_of(local / "large", pieces)
        assert_same(tree(point / "moved"), tree(local / "moved"))
