"""MinIO's Python client: trees, a large object in parts, random reads, and its other operations on objects."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import urllib.request
from pathlib import Path

import pytest

from integration.support.clients import (
    AWKWARD,
    MIB,
    SIZES,
    ClusterUnderTest,
    assert_same,
    bucket,  # noqa: F401
    large_file,
    library,
    md5_of,
    md5s_of,
    on_one_node,
    place,  # noqa: F401
    plant,
    size_bytes,
    spans,
    started,  # noqa: F401
    tree,
)

pytestmark = [pytest.mark.clients, pytest.mark.deep]


def test_a_directory_tree_is_uploaded_and_downloaded(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    planted = plant(tmp_path / "up", SIZES.files)
    total = size_bytes(tmp_path / "up")
    with place.midway(bucket, planted, total // 2) as url, place.figure("minio", "tree up", total, len(planted)):
        assert library("minio.tree_up", url=url, bucket=bucket, root=str(tmp_path / "up")) == len(planted)
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("minio", "tree down", total, len(planted)):
        assert library("minio.tree_down", url=url, bucket=bucket, root=str(tmp_path / "down")) == len(planted)
    assert_same(tree(tmp_path / "down"), planted)


def test_a_large_object_is_uploaded_in_parts_downloaded_and_read_at_random_offsets(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    """The client does not use S3's checksums: each part is signed with its SHA-256, or sent with its MD5."""
    large_bytes, key = SIZES.large_bytes, "large//one"
    md5, named = large_file(tmp_path / "up", large_bytes), {"bucket": bucket, "key": key}
    with place.midway(bucket, [key], large_bytes // 2) as url, place.figure("minio", "large up", large_bytes):
        etag = library("minio.large_up", url=url, path=str(tmp_path / "up"), **named)
    assert etag.endswith(f"-{-(-large_bytes // (8 * MIB))}")
    place.holds(bucket, {key: md5})
    with place.midway(bucket, [key], large_bytes // 2) as url, place.figure("minio", "large down", large_bytes):
        library("minio.large_down", url=url, path=str(tmp_path / "down"), **named)
    assert md5_of(tmp_path / "down") == md5
    pieces = spans(large_bytes, SIZES.reads)
    total = sum(length for _, length in pieces)
    with (
        place.midway(bucket, [key], total // 2) as url,
        place.figure("minio", "reads at random", total, len(pieces)),
    ):
        found = library("minio.reads", url=url, spans=pieces, **named)
    assert found == md5s_of(tmp_path / "up", pieces)


@on_one_node
def test_objects_are_described_copied_composed_listed_presigned_and_removed(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    large_file(tmp_path / "up", 5 * MIB)
    keys = [*(f"folder//{name}" for name in AWKWARD[:5]), "top"]
    seen = library("minio.objects", url=place.urls[0], bucket=bucket, path=str(tmp_path / "up"), keys=keys)
    assert (seen["metadata"], seen["content_type"], seen["size_bytes"]) == ("us", "text/x-ours", 5 * MIB)
    assert sorted(seen["listed"]) == [["composed", False], ["copy/", True], ["folder/", True], ["top", False]]
    whole = (tmp_path / "up").read_bytes()
    with urllib.request.urlopen(seen["lent"]) as response:
        assert response.read() == 2 * whole
    with urllib.request.urlopen(urllib.request.Request(seen["wanted"], data=b"lent", method="PUT")) as response:
        assert response.status == 200
    assert seen["refused"] == 0 and seen["left"] == ["composed", "copy//of"]
    got = place.client().get_object(Bucket=bucket, Key="lent for a put")
    assert got["Body"].read() == b"lent"
