"""Whatever lists a real origin finds what a direct client finds by following the origin's tokens from the start."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from integration.origin.real_stores import KEY_ID, SECRET, attach, filled, names, running_store
from integration.support.attached import Attached, BucketClient, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor
from integration.support.names import unique_name

pytestmark = pytest.mark.gate

STORES = ["moto", "minio", *(pytest.param(name, marks=pytest.mark.deep) for name in ("seaweedfs", "garage"))]
SMALL_PAGES = RECOVERABLE.plus(advanced={"job_page_rows": 8})

# Folders differ in characters on both sides of the slash. No file has a folder's name, which some stores cannot hold.
FOLDERS = st.lists(st.sampled_from(["a/", "a-b/", "a.b/", "a b/", "a+b/", "a0/", "é=1/", "%2F/"]), max_size=2).map(
    "".join
)
FILES = st.sampled_from(["", "a.", "a-", "a b+", "z&"])
TREES = st.dictionaries(st.builds(str.__add__, FOLDERS, FILES), st.integers(1, 12), min_size=3, max_size=6)
"""Trees, as the number of keys that begin with each stem."""
LARGE_TREE = {"a-b/": 1010, "a/": 1010, "a.": 2, "z/": 10}
"""A tree that takes three responses even from a store that is always asked for 1,000 keys."""


@pytest.fixture(scope="module", params=STORES)
def store(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """A boto3 client of a running store."""
    with running_store(request.param, tmp_path_factory.mktemp("s")) as client:
        yield client


@pytest.fixture(scope="module")
def nodes(store: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """A node that ends before the store does, because its checkpoint is there."""
    with running(Nodes(tmp_path_factory.mktemp("site"), 1, preset=RECOVERABLE)) as started:
        yield started


def keys_of(tree: dict[str, int]) -> list[str]:
    return sorted(f"{stem}{number:04}" for stem, count in tree.items() for number in range(count))


def check_lists(bucket: Attached, keys: list[str], size: int) -> None:
    """Compare cold lists of several kinds with the keys, and read some objects after each."""
    client, middle = bucket.clients[0], keys[len(keys) // 2]
    of_a = [key for key in keys if key.startswith("a")]
    for query, expected in (
        ({}, keys),
        ({"operation": "list_objects", "Prefix": "a"}, of_a),
        ({"Prefix": "a", "Delimiter": "/"}, sorted({key[: key.find("/") + 1] or key for key in of_a})),
        ({"StartAfter": middle}, [key for key in keys if key > middle]),
    ):
        bucket.admin("POST cache/invalidate", prefix="")
        assert names(client, MaxKeys=size, **query) == expected, query
        assert [client.get(key) for key in (middle, keys[-1])] == [middle.encode(), keys[-1].encode()]


def compare(store: Any, tree: dict[str, int], size: int, home: Path) -> None:
    origin = filled(store, keys_of(tree))
    keys = sorted(key.removeprefix("site/") for key in names(origin, Prefix="site/"))
    assert keys == keys_of(tree)
    with running(Nodes(home / "old", 1, preset=SMALL_PAGES if size < 100 else RECOVERABLE)) as old:
        for mode in ("shared", "write_back"):
            check_lists(bucket := attach(old, origin, mode), keys, size)
            bucket.admin("POST cache/invalidate", prefix="")
            assert old.json("origin", "warm", f"{bucket.name}/")["objects"] == len(keys)
            if mode == "shared":
                old.json("origin", "detach", bucket.name)
    place = {"origin": f"s3://{origin.bucket}/site", "endpoint": store.meta.endpoint_url}
    key = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
    with running(Successor(home / "new", 1, preset=old.preset, environment=key, **place)) as new:
        client = Attached(new, bucket.name, origin).clients[0]
        assert names(client, MaxKeys=size) == keys
        new.json("origin", "detach", bucket.name, "--objects", "fetch")
        assert names(client) == keys and [client.get(key) for key in keys] == [key.encode() for key in keys]


@pytest.mark.deep
def test_lists_reads_warm_recover_and_detach_find_what_a_direct_client_finds(
    store: Any, is_small: bool, tmp_path: Path
) -> None:
    @settings(max_examples=2 if is_small else 8, phases=(Phase.explicit, Phase.generate))
    @given(TREES, st.integers(1, 7))
    @example({"a-b/": 12, "a/": 12, "a.": 2, "z/": 3}, 5)
    def check(tree: dict[str, int], size: int) -> None:
        compare(store, tree, size, Path(tempfile.mkdtemp(dir=tmp_path)))

    check()


@pytest.mark.deep
def test_a_tree_of_several_full_responses_is_listed_warmed_recovered_and_detached_whole(
    store: Any, tmp_path: Path
) -> None:
    compare(store, LARGE_TREE, 1000, tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize("store", STORES[1:], indirect=True)
def test_the_last_page_of_a_list_undoes_no_write_since_the_first(store: Any, nodes: Nodes) -> None:
    client = attach(nodes, filled(store, keys := keys_of(LARGE_TREE))).clients[0]
    pages = iter(client.s3.get_paginator("list_objects_v2").paginate(Bucket=client.bucket))
    listed = [*next(pages)["Contents"], *next(pages)["Contents"]]
    client.put("z/new", b"new")
    client.delete_object(Key=(deleted := keys.pop()))
    listed += (each for page in pages for each in page["Contents"])
    assert [each["Key"] for each in listed if each["Key"] not in (deleted, "z/new")] == keys
    assert names(client) == [*keys, "z/new"]
    assert (client.get("z/new"), client.get(deleted)) == (b"new", None)


@pytest.mark.deep
@pytest.mark.parametrize(
    "query",
    ["encoding-type=URL", "version-id-marker=null", "key-marker=a/1&max-keys=2", "prefix=b&max-keys=1", "max-keys=0"],
)
def test_the_arguments_of_a_list_of_versions_hide_no_object_from_others(query: str, store: Any, nodes: Nodes) -> None:
    keys = ["a-b/1", "a-b/2", "a-b/3", "a-b/4", "a/1", "a/2", "b", "bc", "c\x01", "day=1/part", "my file"]
    bucket = attach(nodes, filled(store, keys))
    assert nodes.request(f"GET /{bucket.name}?{query}&versions=").status in (200, 400, 501, 503)
    assert names(bucket.clients[0]) == keys
    assert [bucket.clients[0].get(key) for key in keys] == [key.encode() for key in keys]


@pytest.mark.parametrize("store", STORES[1:3], indirect=True)
def test_an_object_that_the_store_hides_can_be_read_after_a_list(store: Any, nodes: Nodes) -> None:
    client = attach(nodes, filled(store, ["a.versions/k"])).clients[0]
    is_minio = "a.versions/k" in names(client)
    for key in (written := ("b", "b/k") if is_minio else ("b.versions/k",)):
        client.put(key, key.encode())
    names(client, Prefix="b")
    assert all(client.get(key) == key.encode() for key in ("a.versions/k", *written))


@pytest.mark.deep
@pytest.mark.parametrize("store", ["minio"], indirect=True)
def test_a_ready_pin_has_a_written_object_that_the_store_hides(store: Any, nodes: Nodes) -> None:
    bucket = attach(nodes, filled(store, ["p/a"]))
    bucket.clients[0].put("p/a/b", b"hidden")
    bucket.admin("POST cache/pin", prefix="p/")
    wait_until(lambda: bucket.admin("GET cache")["pins"][0]["is_ready"])
    assert bucket.admin("GET cache")["pins"][0]["objects"] == 2


@pytest.mark.parametrize("store", ["minio"], indirect=True)
def test_an_object_is_denied_once_the_store_denies_it_although_lists_show_it(store: Any, nodes: Nodes) -> None:
    def allow(*keys: str) -> None:
        resources = [f"arn:aws:s3:::{origin.bucket}{path}" for path in ("", *(f"/site/{key}" for key in keys))]
        statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:ListBucket", "s3:GetObject"]}
        policy = {"Version": "2012-10-17", "Statement": [statement | {"Resource": resources}]}
        origin.put_bucket_policy(Policy=json.dumps(policy))

    origin = filled(store, ["open", "secret"])
    allow("open", "secret")
    bucket = Attached(nodes, unique_name("edge-"), origin)
    place = {name: value for name, value in bucket.settings("site/").items() if "access_key" not in name}
    bucket.admin("PUT origin", **place | {"credentials": "anonymous", "ttl_s": 0, "serves_stale": True})
    client = bucket.clients[0]
    assert client.get("secret") == b"secret"
    allow("open")
    assert names(client) == ["open", "secret"]
    assert refusal(client.get, "secret") == (403, "AccessDenied")


@pytest.mark.parametrize("store", ["minio"], indirect=True)
def test_a_prefix_that_an_exclusive_origin_refuses_is_the_clients_error(store: Any, nodes: Nodes) -> None:
    bucket = attach(nodes, filled(store, ["a/1"]), "write_through")
    bucket.admin("POST cache/invalidate", prefix="")
    for prefix in ("a//", "a/../", "./a", "a/."):
        assert refusal(bucket.clients[0].list_objects_v2, Prefix=prefix) == (400, "InvalidArgument"), prefix
    assert names(bucket.clients[0]) == ["a/1"]


@pytest.mark.deep
def test_an_exclusive_bucket_lists_no_folder_that_has_only_delete_markers_at_the_origin(
    store: Any, nodes: Nodes
) -> None:
    """MinIO and moto do list such a folder, so their common prefixes must not be believed."""
    origin = filled(store, ["kept/1"])
    with suppress(ClientError):  # Garage has no versioning.
        origin.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    origin.put("site/emptied/1")
    origin.delete_object(Key="site/emptied/1")
    bucket = attach(nodes, origin, "write_back")
    bucket.admin("POST cache/invalidate", prefix="")
    assert names(bucket.clients[0], Delimiter="/") == ["kept/"]


@pytest.mark.deep
@pytest.mark.parametrize("store", ["moto", "minio"], indirect=True)
def test_a_store_without_versioning_gets_the_delimiter_of_an_exclusive_bucket(store: Any, nodes: Nodes) -> None:
    bucket = attach(nodes, filled(store, ["a/1", "a/2"]), "write_back")
    bucket.admin("POST cache/invalidate", prefix="")
    assert names(bucket.clients[0], Delimiter="/") == ["a/"]
    bucket.origin.put("site/a/3")
    assert names(bucket.clients[0]) == ["a/1", "a/2", "a/3"], "the first list has cached no key inside the folder"


def listed_through(clients: list[BucketClient]) -> list[str]:
    """Begin a list, and return the keys of as many pages as there are clients, each of which asks for one page."""
    found, position = [], dict[str, str]()
    for client in clients:
        page = client.list_objects_v2(**position)
        found += [each["Key"] for each in page["Contents"]]
        position["ContinuationToken"] = page.get("NextContinuationToken")
    return found


@pytest.mark.deep
@pytest.mark.parametrize("store", ["minio"], indirect=True)
def test_a_long_list_does_not_continue_the_snapshot_of_an_earlier_list(store: Any, tmp_path: Path) -> None:
    """The second node keeps a cursor of the first list, which is nearer to the last page than any of the second."""
    origin = filled(store, keys := keys_of({"a/": 6500}))
    with running(Nodes(tmp_path, 2, preset=RECOVERABLE.plus(limits={"http_workers": 2}))) as nodes:
        wait_until(lambda: nodes.total("http_workers") == 4)
        for mode in ("shared", "write_back"):
            bucket = attach(nodes, origin, mode)
            bucket.admin("POST origin", ttl_s=0)
            first, second = bucket.clients
            listed_through([second] * 6)
            origin.put(f"site/{(key := f'z/{mode}')}", b"")
            assert listed_through([first] * 6 + [second]) == (keys := [*keys, key])
            if mode == "shared":
                nodes.json("origin", "detach", bucket.name)


@pytest.mark.deep
@pytest.mark.parametrize("has_versioning", [False, True])
def test_a_recovered_site_has_every_key_that_was_acknowledged(store: Any, has_versioning: bool, tmp_path: Path) -> None:
    origin, keys = filled(store, ["old"]), ["old"]
    if has_versioning:
        with suppress(ClientError):  # Garage has no versioning.
            origin.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
        origin.put("site/gone")
        origin.delete_object(Key="site/gone")
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE)) as old:
        bucket = attach(old, origin, "write_through")
        bucket.clients[0].get("old")
        for key in ("a", "a/b", "c/d/e", "c", "gone/f", ".uploads/g", "h.versions/i", "old/j"):
            with suppress(ClientError):
                bucket.clients[0].put(key, key.encode())
                keys.append(key)
        assert {"a", "c/d/e", "gone/f"} <= set(keys)  # SeaweedFS cannot take all others.
    place = {"origin": f"s3://{origin.bucket}/site", "endpoint": store.meta.endpoint_url}
    access = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
    with running(Successor(tmp_path / "new", 1, preset=old.preset, environment=access, **place)) as new:
        client = Attached(new, bucket.name, origin).clients[0]
        assert names(client) == sorted(keys)
        new.json("origin", "detach", bucket.name, "--objects", "fetch")
        assert names(client) == sorted(keys) and [client.get(key) for key in keys] == [key.encode() for key in keys]
