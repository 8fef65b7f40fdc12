"""s5cmd, which sends hundreds of requests at once: sync, a large object in parts, and commands with wildcards."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import os
from pathlib import Path

import pytest

from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    alter,
    assert_same,
    bucket,  # noqa: F401
    keys_of,
    large_file,
    md5_of,
    on_one_node,
    place,  # noqa: F401
    plant,
    recipe,
    run,
    size_bytes,
    started,  # noqa: F401
    tree,
)
from integration.support.packages import from_conda_forge

pytestmark = [pytest.mark.clients, pytest.mark.deep]


def s5cmd(url: str, *words: str, cwd: Path) -> str:
    return run(from_conda_forge("s5cmd"), "--endpoint-url", url, *words, env=keys_of(), cwd=cwd)


def test_a_tree_is_synchronised_and_removed_by_a_wildcard(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    planted, there = plant(tmp_path / "up", SIZES.files), f"s3://{bucket}/"
    total = size_bytes(tmp_path / "up")
    with place.midway(bucket, planted, total // 2) as url, place.figure("s5cmd", "tree up", total, len(planted)):
        s5cmd(url, "sync", "up/", there, cwd=tmp_path)
    place.holds(bucket, planted)
    alter(tmp_path / "up", planted)
    s5cmd(place.urls[0], "sync", "--delete", "up/", there, cwd=tmp_path)
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("s5cmd", "tree down", total, len(planted)):
        s5cmd(url, "cp", f"{there}*", "down/", cwd=tmp_path)
    assert_same(tree(tmp_path / "down"), planted)
    s5cmd(place.urls[0], "rm", f"{there}folder 1/*", cwd=tmp_path)
    place.holds(bucket, {name: md5 for name, md5 in planted.items() if not name.startswith("folder 1/")})


def test_a_large_object_is_uploaded_moved_and_downloaded(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    large_bytes, there = SIZES.large_bytes, f"s3://{bucket}"
    md5 = large_file(tmp_path / "up", large_bytes)
    with place.midway(bucket, ["a+b"], large_bytes // 2) as url, place.figure("s5cmd", "large up", large_bytes):
        s5cmd(url, "cp", "--part-size", "5", "up", f"{there}/a+b", cwd=tmp_path)
    s5cmd(place.urls[0], "mv", f"{there}/a+b", f"{there}/moved", cwd=tmp_path)
    place.holds(bucket, {"moved": md5})
    with place.midway(bucket, ["moved"], large_bytes // 2) as url, place.figure("s5cmd", "large down", large_bytes):
        s5cmd(url, "cp", "--part-size", "5", f"{there}/moved", "down", cwd=tmp_path)
    assert md5_of(tmp_path / "down") == md5


@on_one_node
def test_the_example_in_the_manual_works(place: ClusterUnderTest, bucket: str) -> None:
    path = f"{Path(from_conda_forge('s5cmd')).parent}:{os.defpath}"
    printed = run("bash", "-ec", recipe("s5cmd", bucket=bucket), env=keys_of(ENDPOINT=place.urls[0], PATH=path))
    assert printed.endswith("hello\n")
