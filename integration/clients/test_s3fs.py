"""s3fs (fsspec): trees, a large file written and read in pieces, random seeks, file system operations, races."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

from pathlib import Path

import pytest

from integration.support.clients import (
    MIB,
    SIZES,
    ClusterUnderTest,
    assert_same,
    bucket,  # noqa: F401
    large_file,
    large_round_trip,
    library,
    on_one_node,
    on_three_nodes,
    place,  # noqa: F401
    plant,
    size_bytes,
    started,  # noqa: F401
    tree,
)

pytestmark = [pytest.mark.clients, pytest.mark.deep]


def test_a_directory_tree_is_uploaded_and_downloaded(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    planted = plant(tmp_path / "up", SIZES.files)
    total = size_bytes(tmp_path / "up")
    with place.midway(bucket, planted, total // 2) as url, place.figure("s3fs", "tree up", total, len(planted)):
        library("s3fs.tree_up", url=url, bucket=bucket, root=str(tmp_path / "up"))
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("s3fs", "tree down", total, len(planted)):
        library("s3fs.tree_down", url=url, bucket=bucket, root=str(tmp_path / "down"))
    assert_same(tree(tmp_path / "down"), planted)


def test_a_large_file_is_written_in_parts_and_read_sequentially_and_at_random_offsets(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    large_round_trip("s3fs", place, bucket, tmp_path)


@on_one_node
def test_file_system_operations_work_on_a_bucket(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    large_file(tmp_path / "up", 2 * MIB)
    seen = library("s3fs.files", url=place.urls[0], bucket=bucket, path=str(tmp_path / "up"))
    names = ["/2", "/deep/second", "/empty", "/e\u0301", "/first", "/moved", "/\u00e9"]
    assert seen["find"] == sorted(names) and seen["glob"] == ["/deep/second"]
    assert seen["ls"] == sorted({name if name != "/deep/second" else "/deep" for name in names})
    assert seen["du"] == 4 * MIB + len("2 appended") + len("1") + len("e\u0301\u00e9".encode())
    assert (seen["info"], seen["metadata"]) == (2 * MIB, {"made-by": "us"})
    assert seen["isdir"] == [True, False, False]
    assert (seen["appended"], seen["ranges"]) == ("2 appended", ["2", "appe"])
    assert seen["left"] == []


@on_three_nodes
def test_exactly_one_concurrent_create_wins_across_all_nodes(place: ClusterUnderTest, bucket: str) -> None:
    keys = [f"race {number}" for number in range(SIZES.races)]
    with place.figure("s3fs", "races", 0, len(keys)):
        winners = library("s3fs.race", urls=place.urls, bucket=bucket, keys=keys, racers=SIZES.racers)
    for key in keys:
        assert len(winners[key]) == 1, winners
        body = place.client().get_object(Bucket=bucket, Key=key)["Body"].read()
        assert body == b"%d" % winners[key][0]
