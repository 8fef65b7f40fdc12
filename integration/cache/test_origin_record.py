"""The section `archive` and `amberio origin attach` make the same record, so each offers what the other does."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.support.attached import BucketClient, attached, refusal, unattached
from integration.support.cluster import Nodes, read_files, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor
from integration.support.moto_server import Moto
from integration.support.presets import DIRECTORY_ARCHIVE

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("nodes"), 1, preset=RECOVERABLE)) as cluster:
        yield cluster
        assert "Traceback" not in cluster.log("n1")


@pytest.mark.deep
def test_rules_choose_the_mode_of_each_key_and_removing_them_ships_the_rest(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    client = bucket.clients[0]
    nodes.json("origin", "change", bucket.name, "--rule", "tmp/=none", "--rule", "tmp/day=1/=write_through")
    for key in ("a", "tmp/b", "tmp/c", "tmp/day=1/d"):
        client.put(key, b"first")
    assert nodes.json("origin", "flush", bucket.name)["objects"] == 2
    assert bucket.origin.listed() == ["a", "tmp/day=1/d"]

    nodes.json("origin", "ship", f"{bucket.name}/tmp/b")
    client.put("tmp/b", b"second")
    wait_until(lambda: bucket.origin.get("tmp/b") == b"second")
    assert "has the mode none" in nodes.amberio("origin", "change", bucket.name, "--url", "s3://elsewhere").err

    nodes.json("origin", "change", bucket.name, "--rule", "")
    assert bucket.origin.get("tmp/c") == b"first"


@pytest.mark.deep
def test_keys_that_the_origin_has_are_kept_up_to_date_in_the_mode_none(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    for key in ("deleted", "replaced"):
        bucket.origin.put(key, b"old")
    bucket.admin("PUT origin", **bucket.settings(), mode="none")
    (client := bucket.clients[0]).delete_object(Key="deleted")
    for key in ("replaced", "new"):
        client.put(key, b"new")
    nodes.json("origin", "flush", bucket.name)
    assert client.listed() == ["new", "replaced"] and refusal(client.put, ".amberio/site/fence")[0] == 400
    assert (bucket.origin.listed(), bucket.origin.get("replaced")) == (["replaced"], b"new")
    bucket.admin("POST origin", is_read_only=True)
    assert "read-only" in nodes.amberio("origin", "ship", f"{bucket.name}/new").err


def test_a_key_that_both_sides_have_is_a_conflict_in_the_mode_none_too(nodes: Nodes, moto: Moto) -> None:
    bucket = unattached(nodes, moto)
    bucket.clients[0].create_bucket()
    bucket.clients[0].put("both", b"ours")
    bucket.origin.put("both", b"theirs")
    bucket.admin("PUT origin", **bucket.settings(), mode="none")
    wait_until(lambda: f"{bucket.name}/both" in nodes.amberio("origin", "conflicts").out, timeout_s=30)


def test_no_directory_gets_a_second_writer(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=RECOVERABLE.plus(archive=DIRECTORY_ARCHIVE))) as node:
        (first := tmp_path / "first").mkdir()
        (link := tmp_path / "link").symlink_to(first)
        node.json("origin", "attach", "first", f"file://{first}", "--mode", "write_back")
        for directory in (link, first / "inner", tmp_path / "archive", node.disk("n1") / "inner"):
            directory.mkdir(exist_ok=True)
            reply = node.request(f"PUT /_admin/v1/buckets/second/origin?mode=none&url=file://{directory}")
            assert reply.status == 409, (directory, reply)


@pytest.mark.deep
def test_leaving_an_origin_keeps_what_was_never_shipped_there(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="none")
    bucket.clients[0].put("ours", b"only here")
    nodes.json("origin", "detach", bucket.name, "--objects", "leave")
    assert (bucket.clients[0].get("ours"), bucket.origin.listed()) == (b"only here", [])


@pytest.mark.deep
def test_a_site_is_recovered_from_the_directory_that_its_bucket_was_attached_to(tmp_path: Path) -> None:
    (directory := tmp_path / "mount").mkdir()
    (other := tmp_path / "other").joinpath("thesis").mkdir(parents=True)
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE)) as old:
        assert "exclusive mode" in old.amberio("origin", "attach", "photos", f"file://{directory}").err
        assert "is not an origin" in old.amberio("origin", "attach", "photos", f"file://{other}", "--mode", "none").err
        old.json("origin", "attach", "photos", f"file://{directory}", "--mode", "write_through")
        BucketClient(old.client(key="AKIAROOT"), "photos").put("cat", b"a cat")
        assert b"a cat" in read_files(directory).values()
        assert old.amberio("origin", "status", "photos").code == 0
        old.json("origin", "change", "photos", "--mode", "none")
        old.json("cluster", "checkpoint")
    with running(Successor(tmp_path / "new", 1, origin=directory)) as new:
        assert BucketClient(new.client(key="AKIAROOT"), "photos").get("cat") == b"a cat"
        assert new.json("origin", "list")[0]["origin"]["mode"] == "none"
        directory.rename(tmp_path / "unmounted")
        assert "no directory" in new.amberio("origin", "status", "photos").out


def test_the_default_origin_is_listed_flushed_and_reported_like_any_other(moto: Moto, tmp_path: Path) -> None:
    (origin := BucketClient(moto.client, "of-all-buckets")).create_bucket()
    s3 = {"bucket": origin.bucket, "credentials": {"access_key_id": "key", "secret_access_key": "not to be shown"}}
    preset = RECOVERABLE.plus(archive={"archive_type": "s3", "s3": s3, "mode": "write_back"})
    with running(Nodes(tmp_path, 1, preset=preset, environment={"AWS_ENDPOINT_URL_S3": moto.url})) as node:
        (listed,) = node.json("origin", "list")
        assert (listed["bucket"], listed["origin"]["scope"]) == ("*", "all") and "not to be shown" not in str(listed)
        (client := BucketClient(node.client(key="AKIAROOT"), "photos")).create_bucket()
        moto.trouble = lambda _: "fail"
        client.put("cat", b"a cat")
        status = node.amberio("origin", "status", "*")
        assert status.code == 1 and "up to 1 change " in status.out
        moto.reset()
        assert node.json("origin", "flush", "*", "--wait")["objects"] == 1 and origin.get("photos/cat") == b"a cat"
        assert "the section `archive`" in node.amberio("origin", "detach", "*").err


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_a_bucket_that_is_created_by_attaching_blocks_public_access(nodes: Nodes, moto: Moto, mode: str) -> None:
    block = attached(nodes, moto, mode=mode).clients[0].get_public_access_block()["PublicAccessBlockConfiguration"]
    assert list(block.values()) == [True] * 4
