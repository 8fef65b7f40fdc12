"""The AWS CLI: sync, a large object in parts with checksums, server-side copies, ranges, presigned URLs, races."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import json
import subprocess
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    alter,
    assert_same,
    attempt,
    bucket,  # noqa: F401
    keys_of,
    large_file,
    md5_of,
    on_one_node,
    on_three_nodes,
    place,  # noqa: F401
    plant,
    run,
    size_bytes,
    spans,
    started,  # noqa: F401
    tool,
    tree,
)

pytestmark = [pytest.mark.clients, pytest.mark.deep]

CONFIG = """
[default]
s3 =
  addressing_style = path
  multipart_threshold = 8MB
  multipart_chunksize = 8MB
"""
Aws = Callable[..., str]


def environment(tmp_path: Path, url: str) -> dict[str, str]:
    config = tmp_path / "aws.config"
    config.write_text(CONFIG)
    return keys_of(AWS_CONFIG_FILE=str(config), AWS_ENDPOINT_URL=url, HOME=str(tmp_path), AWS_PAGER="")


@pytest.fixture
def aws(tmp_path: Path) -> Aws:
    """`aws(url, "s3", "ls")` runs the command against that URL, and returns its output."""
    return lambda url, *words: run(tool("aws"), *words, env=environment(tmp_path, url), cwd=tmp_path)


def test_a_tree_is_synchronised_up_and_down(place: ClusterUnderTest, bucket: str, aws: Aws, tmp_path: Path) -> None:
    planted = plant(tmp_path / "up", SIZES.files)
    total = size_bytes(tmp_path / "up")
    there = f"s3://{bucket}/"
    with place.midway(bucket, planted, total // 2) as url, place.figure("awscli", "sync up", total, len(planted)):
        output = aws(url, "s3", "sync", "--no-progress", "up", there)
        assert output.count("upload: ") == len(planted)
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("awscli", "sync down", total, len(planted)):
        aws(url, "s3", "sync", "--only-show-errors", there, "down")
    assert_same(tree(tmp_path / "down"), planted)


@on_one_node
def test_a_second_sync_does_only_what_has_changed(
    place: ClusterUnderTest, bucket: str, aws: Aws, tmp_path: Path
) -> None:
    planted = plant(tmp_path / "up", 60)
    [url], there = place.urls, f"s3://{bucket}/"
    aws(url, "s3", "sync", "--only-show-errors", "up", there)
    assert aws(url, "s3", "sync", "--no-progress", "up", there) == ""
    changed, added, removed = alter(tmp_path / "up", planted)
    output = aws(url, "s3", "sync", "--no-progress", "--delete", "up", there).splitlines()
    assert sum(line.startswith("upload: ") for line in output) == len(changed | added)
    assert sum(line.startswith("delete: ") for line in output) == len(removed)
    place.holds(bucket, planted)


def test_a_large_object_is_uploaded_in_parts_and_downloaded_with_its_checksum(
    place: ClusterUnderTest, bucket: str, aws: Aws, tmp_path: Path
) -> None:
    large_bytes = SIZES.large_bytes
    md5, there = large_file(tmp_path / "up", large_bytes), f"s3://{bucket}/large one"
    with place.midway(bucket, ["large one"], large_bytes // 2) as url, place.figure("awscli", "large up", large_bytes):
        aws(url, "s3", "cp", "--only-show-errors", "--checksum-algorithm", "SHA256", "up", there)
    place.holds(bucket, {"large one": md5})
    with (
        place.midway(bucket, ["large one"], large_bytes // 2) as url,
        place.figure("awscli", "large down", large_bytes),
    ):
        aws(url, "s3", "cp", "--only-show-errors", "--checksum-mode", "ENABLED", there, "down")
    assert md5_of(tmp_path / "down") == md5


@on_one_node
def test_a_large_object_is_copied_in_parts_moved_and_read_by_range_and_presigned_url(
    place: ClusterUnderTest, bucket: str, aws: Aws, tmp_path: Path
) -> None:
    """An object that is copied in parts loses its metadata: this version of the CLI starts the upload without it."""
    [url], size = place.urls, 17 * 1024 * 1024
    md5, there = large_file(tmp_path / "up", size), f"s3://{bucket}"
    aws(url, "s3", "cp", "--only-show-errors", "up", f"{there}/a+b//c d")
    aws(url, "s3", "cp", "--only-show-errors", f"{there}/a+b//c d", f"{there}/größe")
    place.holds(bucket, {"a+b//c d": md5, "größe": md5})
    aws(url, "s3", "mv", "--only-show-errors", f"{there}/größe", f"{there}/moved")
    place.holds(bucket, {"a+b//c d": md5, "moved": md5})
    [*_, (start, length)] = spans(size, 4)
    range_header = f"bytes={start}-{start + length - 1}"
    named = ("--bucket", bucket, "--key", "a+b//c d")
    reply = json.loads(aws(url, "s3api", "get-object", *named, "--range", range_header, "piece"))
    assert reply["ContentRange"] == f"bytes {start}-{start + length - 1}/{size}"
    assert (tmp_path / "piece").read_bytes() == (tmp_path / "up").read_bytes()[start : start + length]
    lent = aws(url, "s3", "presign", f"{there}/a+b//c d", "--expires-in", "60").strip()
    with urllib.request.urlopen(lent) as response:
        assert response.read() == (tmp_path / "up").read_bytes()
    output = aws(url, "s3", "ls", "--recursive", "--summarize", f"{there}/")
    assert "Total Objects: 2" in output and f"Total Size: {2 * size}" in output
    aws(url, "s3", "rb", "--force", there)
    assert bucket not in [item["Name"] for item in place.client().list_buckets()["Buckets"]]


@on_one_node
def test_a_connection_ends_with_a_response_that_came_instead_of_100_continue(
    place: ClusterUnderTest, bucket: str
) -> None:
    """As S3 does. The AWS CLI sends empty files this way; on an open connection, its next request would hang."""
    named = {"Bucket": bucket, "Key": "empty"}
    url = place.client().generate_presigned_url("put_object", Params=named)
    for expected in ("100-continue", None):
        reply = place.nodes.ask(
            "n1", "PUT", url.removeprefix(place.urls[0]), b"", {"Expect": expected} if expected else {}
        )
        assert (reply.status, reply.headers.get("connection")) == (200, "close" if expected else None)


@on_three_nodes
def test_exactly_one_concurrent_create_wins_across_all_nodes(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    def race(number: int) -> subprocess.CompletedProcess[str]:
        (tmp_path / f"{number}").write_bytes(b"%d" % number)
        put = ("s3api", "put-object", "--bucket", bucket, "--key", "race", "--body", f"{number}")
        env = environment(tmp_path, place.urls[number % len(place.urls)])
        return attempt(tool("aws"), *put, "--if-none-match", "*", env=env, cwd=tmp_path)

    with ThreadPoolExecutor(3) as threads:
        ended = list(threads.map(race, range(3)))
    winners = [number for number, done in enumerate(ended) if done.returncode == 0]
    assert len(winners) == 1, ended
    assert all("PreconditionFailed" in done.stderr for done in ended if done.returncode), ended
    for node in place.nodes.names:
        body = place.client(node).get_object(Bucket=bucket, Key="race")["Body"].read()
        assert body == b"%d" % winners[0]
