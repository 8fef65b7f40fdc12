"""obstore (Rust's object_store): trees, streams, ranges, paged lists, races to create and to change an object."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import json
import urllib.request
from pathlib import Path

import pytest

from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    assert_same,
    bucket,  # noqa: F401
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

EACH = 8


def test_a_directory_tree_is_uploaded_and_downloaded(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    planted = plant(tmp_path / "up", SIZES.files)
    total = size_bytes(tmp_path / "up")
    with place.midway(bucket, planted, total // 2) as url, place.figure("obstore", "tree up", total, len(planted)):
        assert library("obstore.tree_up", url=url, bucket=bucket, root=str(tmp_path / "up")) == len(planted)
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("obstore", "tree down", total, len(planted)):
        assert library("obstore.tree_down", url=url, bucket=bucket, root=str(tmp_path / "down")) == len(planted)
    assert_same(tree(tmp_path / "down"), planted)


def test_a_large_stream_is_uploaded_in_parts_downloaded_and_read_at_random_offsets(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    large_round_trip("obstore", place, bucket, tmp_path)


@on_one_node
def test_objects_are_described_copied_renamed_listed_presigned_and_deleted(
    place: ClusterUnderTest, bucket: str
) -> None:
    """obstore accepts no key with an empty segment (`//`), or with `.` or `..` as a segment."""
    keys = [*(f"folder/{name}" for name in ("a b", "a+b", "größe", "100%", "h#sh", "deep/er")), "folder z"]
    seen = library("obstore.objects", url=place.urls[0], bucket=bucket, keys=keys)
    assert sum(seen["pages"]) == 6 and len(seen["pages"]) == 3
    assert seen["after"] == sorted(key for key in [*keys, "renamed"] if key.encode() > b"folder/z")
    assert seen["prefixes"] == ["folder/deep"] and seen["objects"] == sorted(keys[:5])
    assert seen["attributes"]["Content-Type"] == "text/x-ours" and seen["attributes"]["made-by"] == "us"
    assert (seen["renamed"], seen["size"], seen["left"]) == (keys[0], len(keys[0]), ["renamed"])
    with urllib.request.urlopen(seen["lent"]) as response:
        assert response.read() == keys[0].encode()


@on_three_nodes
def test_exactly_one_concurrent_create_wins_across_all_nodes(place: ClusterUnderTest, bucket: str) -> None:
    keys = [f"race {number}" for number in range(SIZES.races)]
    with place.figure("obstore", "races", 0, len(keys)):
        winners = library("obstore.race", urls=place.urls, bucket=bucket, keys=keys, racers=SIZES.racers)
    for key in keys:
        assert len(winners[key]) == 1, winners
        body = place.client().get_object(Bucket=bucket, Key=key)["Body"].read()
        assert body == b"%d" % winners[key][0]


def test_concurrent_compare_and_swap_writers_lose_no_update(place: ClusterUnderTest, bucket: str) -> None:
    """If a node is killed, it is the one that the object prefers, and the writers use the other two. obstore retries by
    itself, so a write that it reports as refused may have taken effect at its own first attempt.
    """
    with place.midway(bucket, ["list"], 20_000) as url, place.figure("obstore", "appends", 0, SIZES.racers * EACH):
        seen = library(
            "obstore.append", urls=[url, *place.spared], bucket=bucket, key="list", writers=SIZES.racers, each=EACH
        )
    place.revive()
    for node in place.nodes.names:
        kept = json.loads(place.client(node).get_object(Bucket=bucket, Key="list")["Body"].read())
        assert len(kept) == len(set(kept)), "a change took effect twice"
        assert set(seen["acknowledged"]) <= set(kept)
        others = set(kept) - set(seen["acknowledged"])
        assert others <= ({*seen["unknown"], *seen["refused"]} if place.kills else set()), "what nobody put is there"
