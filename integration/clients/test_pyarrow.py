"""PyArrow's S3 file system: trees, a large stream, random reads, partitioned datasets, file system operations."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

from pathlib import Path

import pytest

from integration.support import presets
from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    assert_same,
    bucket,  # noqa: F401
    installed,
    large_round_trip,
    library,
    on_one_node,
    place,  # noqa: F401
    plant,
    size_bytes,
    started,  # noqa: F401
    tree,
)
from integration.support.cluster import Nodes, running
from integration.support.encrypting import encrypt_by_default, selected

pytestmark = [pytest.mark.clients, pytest.mark.deep]


def test_a_directory_tree_is_uploaded_and_downloaded(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    planted = plant(tmp_path / "up", SIZES.files)
    total = size_bytes(tmp_path / "up")
    with place.midway(bucket, planted, total // 2) as url, place.figure("pyarrow", "tree up", total, len(planted)):
        assert library("pyarrow.tree_up", url=url, bucket=bucket, root=str(tmp_path / "up")) == len(planted)
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("pyarrow", "tree down", total, len(planted)):
        library("pyarrow.tree_down", url=url, bucket=bucket, root=str(tmp_path / "down"))
    assert_same(tree(tmp_path / "down"), planted)


def test_a_large_stream_is_uploaded_in_parts_downloaded_and_read_at_random_offsets(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    large_round_trip("pyarrow", place, bucket, tmp_path)


def test_a_partitioned_dataset_is_written_and_read_whole_and_by_filters(place: ClusterUnderTest, bucket: str) -> None:
    """Each row has 24 bytes and a day; each file has a tenth of the rows."""
    rows = SIZES.large_bytes // 160
    keys = [f"set/day=2026-01-01/part-{number}.parquet" for number in range(9)]
    with place.midway(bucket, keys, rows * 2) as url, place.figure("pyarrow", "dataset up", rows * 24):
        library("pyarrow.write_dataset", url=url, bucket=bucket, rows=rows)
    with place.figure("pyarrow", "dataset down", rows * 24):
        seen = library("pyarrow.read_dataset", url=place.urls[-1], bucket=bucket, rows=rows)
    assert seen["same"] and seen["files"] >= 9 and seen["days"] == len(range(1, rows, 3))
    assert seen["few"] == [number * number for number in range(2, 30, 3)]


@on_one_node
def test_file_system_operations_work_on_a_bucket(place: ClusterUnderTest, bucket: str) -> None:
    seen = library("pyarrow.file_system", url=place.urls[0], bucket=bucket, other=f"{bucket}-other")
    deep = f"{bucket}/deep"
    directories = dict.fromkeys((deep, f"{deep}/er", f"{deep}/er/est"), "Directory")
    assert seen["kinds"] == directories | {f"{deep}/a+b & größe": "File"}
    assert (seen["content_type"], seen["never"], seen["gone"]) == ("text/x-ours", "NotFound", "NotFound")
    assert (seen["left"], seen["moved"]) == ([deep], 4)


def test_a_job_commits_as_with_hadoops_s3a_and_every_node_sees_each_step(place: ClusterUnderTest, bucket: str) -> None:
    encrypt_by_default(place.client(), bucket)
    steps, part = library("pyarrow.commit_by_renames", urls=place.urls, bucket=bucket), "part-0.parquet"
    assert steps == [[], [f"_temporary/0/attempt_1/{part}"], [part], ["_SUCCESS", part]]


def test_a_node_that_has_pyarrow_runs_queries_of_parquet(tmp_path: Path) -> None:
    (tmp_path / "pyarrow").symlink_to(next(installed("libraries").glob("libraries/lib/*/site-packages/pyarrow")))
    nodes = Nodes(tmp_path / "node", 1, preset=presets.S3, environment={"PYTHONPATH": str(tmp_path)})
    with running(nodes):
        s3, sql = nodes.client(), "SELECT COUNT(*), MAX(s.square) FROM S3Object s WHERE s.number < 20000"
        s3.create_bucket(Bucket="tables")
        library("pyarrow.commit_by_renames", urls=[s3.meta.endpoint_url], bucket="tables")
        assert selected(s3, sql, {"Parquet": {}}, Bucket="tables", Key="out/part-0.parquet")[0] == b"20000,399960001\n"
