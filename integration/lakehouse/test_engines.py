"""Engines that keep all their data in a bucket: they use S3 more intensively than other clients, and trust its answers.

They commit with puts that succeed only if nothing is there, or if the object is still the one that was read. They read
ranges, list to find the newest object, upload in parts, and delete what is no longer referenced. Each does a real job
on one node, and on three, of which the one that most of its commits prefer is killed midway. Then another process must
find everything that was committed, and nothing else, through the other nodes, and through the killed one once it is
back.
"""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import hashlib
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path
from typing import Any

import pytest

from integration.support.clients import (
    MIB,
    SIZES,
    ClusterUnderTest,
    assert_same,
    bucket,  # noqa: F401
    engine,
    in_background,
    keys_of,
    large_file,
    listed,
    md5_of,
    on_one_node,
    on_three_nodes,
    place,  # noqa: F401
    run,
    started,  # noqa: F401
)
from integration.support.packages import from_crate, need
from tracegen.backends.spawning import free_ports

pytestmark = [pytest.mark.clients, pytest.mark.deep]

WRITERS = 4
EACH = 8


def nodes_agree(place: ClusterUnderTest, bucket: str) -> set[str]:
    """Assert that all live nodes list the same keys in a bucket, and return the keys."""
    first, *others = [listed(place.client(node), bucket) for node in place.living]
    for other in others:
        assert_same(other, first)
    return first


def concurrently(job: str, urls: list[str], each: list[dict[str, Any]], **arguments: Any) -> list[Any]:
    """Run a job in several processes at once, spread over these nodes; `each` has the arguments that differ."""
    with ThreadPoolExecutor(len(each)) as processes:
        jobs = [
            processes.submit(engine, job, url=urls[number % len(urls)], **arguments, **its)
            for number, its in enumerate(each)
        ]
        return [job.result() for job in jobs]


def revived(place: ClusterUnderTest) -> str:
    """Restart the killed node and return its URL; with one node, return that node's URL."""
    node = (place.dead or place.living)[0]
    place.revive()
    return place.url(node)


# -- SlateDB: an LSM tree


def slatedb_commits(path: str) -> list[str]:
    """Return the keys of the first 40 write-ahead logs and manifests of a SlateDB database."""
    return [f"{path}/{kind}" % number for kind in ("wal/%020d.sst", "manifest/%020d.manifest") for number in range(40)]


def test_slatedb_keeps_all_data_through_compaction_and_garbage_collection(place: ClusterUnderTest, bucket: str) -> None:
    keys = 40 * SIZES.files
    size_bytes = keys * 200
    with (
        place.midway(bucket, slatedb_commits("tree"), 2 * size_bytes) as url,
        place.figure("slatedb", "write", size_bytes, keys),
    ):
        written = engine("slatedb.write", url=url, bucket=bucket, path="tree", keys=keys)
    assert written["runs"] > 0, "nothing was compacted"
    if place.kills:
        assert engine("slatedb.read", url=place.urls[0], bucket=bucket, path="tree") == written["pairs"]
    before = nodes_agree(place, bucket)
    assert engine("slatedb.read", url=revived(place), bucket=bucket, path="tree", collect=True) == written["pairs"]
    assert before - nodes_agree(place, bucket), "nothing was collected"


@on_three_nodes
def test_slatedb_uploads_a_large_table_in_parts(place: ClusterUnderTest, bucket: str) -> None:
    values, named = 14, {"bucket": bucket, "path": "large"}
    with (
        # Everything is logged first, so a quarter of the table has been uploaded when the node dies.
        place.midway(bucket, slatedb_commits("large"), 5 * values * MIB // 4) as url,
        place.figure("slatedb", "large table", values * MIB, values),
    ):
        written = engine("slatedb.write_large", url=url, values=values, **named)
    tables = place.client().list_objects_v2(Bucket=bucket, Prefix="large/compacted/")["Contents"]
    etags = [table["ETag"] for table in tables]
    assert any("-" in etag for etag in etags), f"nothing went up in parts: {etags}"
    assert engine("slatedb.read", url=revived(place), **named) == written


def test_only_the_last_opened_slatedb_writer_can_write(place: ClusterUnderTest, bucket: str) -> None:
    """The others are fenced, and none of their acknowledged writes is lost."""
    with place.midway(bucket, slatedb_commits("fenced"), 150_000) as url, place.figure("slatedb", "fence", 0, WRITERS):
        seen = engine(
            "slatedb.fence", urls=[url, *place.spared], bucket=bucket, path="fenced", writers=WRITERS, each=EACH
        )
    assert seen["found"] == seen["acknowledged"]
    assert (seen["last"], seen["stale"]) == (1, 0), seen
    assert set(seen["refused"]) == {"FENCED"} and len(seen["refused"]) == WRITERS, seen


# -- ZeroFS: a file system and block devices, on SlateDB

ZEROFS = """
cache = {{dir = "{cache}", disk_size_gb = 1.0, memory_size_gb = 0.25}}
storage = {{url = "s3://{bucket}/zerofs", encryption_password = "password"}}
servers.nfs.addresses = ["127.0.0.1:{nfs}"]
servers.nbd.addresses = ["127.0.0.1:{nbd}"]
aws.endpoint = "{url}"
aws.allow_http = "true"
aws.access_key_id = "$AWS_ACCESS_KEY_ID"
aws.secret_access_key = "$AWS_SECRET_ACCESS_KEY"
"""


@contextmanager
def zerofs(url: str, bucket: str) -> Iterator[tuple[str, str]]:
    """Run ZeroFS with an empty cache, and end it by SIGKILL. Yields the URLs of one file, by NFS and as a device."""
    program, (nfs, nbd) = from_crate("zerofs", "0.19.1"), free_ports(2)
    with tempfile.TemporaryDirectory() as cache:
        configuration = Path(cache, "zerofs.toml")
        configuration.write_text(ZEROFS.format(cache=cache, bucket=bucket, nfs=nfs, nbd=nbd, url=url))
        with in_background(program, "run", "-c", configuration, env=keys_of(RUST_LOG="error"), port=nbd) as process:
            yield f"nfs://127.0.0.1/.nbd/disk?nfsport={nfs}&mountport={nfs}", f"nbd://127.0.0.1:{nbd}/disk"
            process.kill()


def test_zerofs_finds_what_was_flushed_before_it_was_killed(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    """A file is created by NFS and overwritten as a block device. It is small, as this build is slow."""
    need("nfs-cp=libnfs-utils", "nbdcopy=libnbd-bin")
    size_bytes = 8 * MIB
    large_file(tmp_path / "first", size_bytes)
    md5 = large_file(tmp_path / "second", size_bytes, seed=2)
    with place.midway(bucket, slatedb_commits("zerofs"), size_bytes // 2) as url, zerofs(url, bucket) as (file, device):
        run("nfs-cp", tmp_path / "first", file)
        run("nbdcopy", "--flush", tmp_path / "second", device)
    with zerofs(revived(place), bucket) as (file, device):
        run("nfs-cp", file, tmp_path / "by-nfs")
        run("nbdcopy", device, tmp_path / "by-nbd")
    assert [md5_of(tmp_path / name) for name in ("by-nfs", "by-nbd")] == [md5, md5]
    nodes_agree(place, bucket)


# -- Icechunk: arrays with commits


def test_concurrent_icechunk_commits_are_either_kept_or_refused(place: ClusterUnderTest, bucket: str) -> None:
    turns = SIZES.races
    with (
        place.midway(bucket, ["arrays/refs/branch.main/ref.json"], 50_000 * turns) as url,
        place.figure("icechunk", "commits", 8000 * WRITERS * turns, WRITERS * turns),
    ):
        done = engine(
            "icechunk.commit", urls=[url, *place.spared], bucket=bucket, prefix="arrays", writers=WRITERS, turns=turns
        )
    assert done["quarrel"] == ["committed", "refused"]
    assert done["conflicts"] >= (WRITERS - 1) * turns, "more than one commit followed one snapshot"
    if place.kills:
        assert engine("icechunk.read", url=place.urls[0], bucket=bucket, prefix="arrays")["md5"] == done["md5"]
    tidied = engine("icechunk.tidy", url=revived(place), bucket=bucket, prefix="arrays")

    history = tidied["before"]["history"]
    commits = [f"writer {number} turn {turn}" for number in range(WRITERS) for turn in range(turns)]
    assert sorted(name for name, _ in history) == sorted(["made", *commits, "quarrel"]), "not once each"
    counts = [*range(len(commits) + 1), len(commits)]
    assert [count for _, count in reversed(history)] == [1000 * count for count in counts]
    assert tidied["before"]["md5"] == done["md5"]
    assert tidied["after"] == {"history": history[:1], "md5": done["md5"], "tags": ["kept"]}
    assert tidied["deleted"] > len(commits), "neither the past nor what was refused was deleted"
    nodes_agree(place, bucket)


# -- delta-rs: tables with a log


def test_deltalake_processes_that_append_through_several_nodes_lose_no_row_and_no_version(
    place: ClusterUnderTest, bucket: str
) -> None:
    turns, count, uri = SIZES.races, 5000, f"s3://{bucket}/table"
    names = [f"{writer}.{turn}" for writer in range(2) for turn in range(turns)]
    log = [f"table/_delta_log/{version:020}.json" for version in range(len(names) + 1)]
    engine("deltalake.make", url=place.urls[0], uri=uri)
    with place.midway(bucket, log, 40_000 * turns) as url, place.figure("deltalake", "appends", 0, len(names)):
        writers = [{"writer": number, "turns": turns, "count": count} for number in range(2)]
        for versions in concurrently("deltalake.append", [url, *place.spared], writers, uri=uri):
            assert versions == sorted(set(versions)), "a writer went back in time"
    if place.kills:
        assert engine("deltalake.read", url=place.urls[0], uri=uri)["commits"] == dict.fromkeys(names, count)
    altered = engine("deltalake.alter", url=revived(place), uri=uri)

    assert altered["before"] == {
        "history": list(range(len(log))),
        "commits": dict.fromkeys(names, count),
        "past": [count * commits for commits in range(len(log))],
    }
    del names[turns]
    assert altered["after"] == dict.fromkeys(names, count) | {"0.0": count - 10, "99.0": 10}
    left = nodes_agree(place, bucket)
    assert {f"s3://{bucket}/{key}" for key in left if "/_delta_log/" not in key} == set(altered["files"])
    numbers = sorted(key for key in left if key.endswith(".json"))
    assert numbers == [f"table/_delta_log/{version:020}.json" for version in range(len(numbers))], "the log has a gap"


# -- Lance: columns with versions and indices


def test_concurrent_lance_appends_each_get_one_version_and_are_found_by_the_index(
    place: ClusterUnderTest, bucket: str
) -> None:
    turns, count, uri, other = 5 * SIZES.races, 200, f"s3://{bucket}/rows", 10**6
    commits = 2 * turns
    manifests = [f"rows/_versions/{2**64 - 1 - version:020}.manifest" for version in range(commits + 2)]
    engine("lance.make", url=place.urls[0], uri=uri)
    with place.midway(bucket, manifests, 15_000 * turns) as url, place.figure("lance", "appends", 0, commits):
        writers = [{"first": first, "turns": turns, "count": count} for first in (0, other)]
        seen = concurrently("lance.append", [url, *place.spared], writers, uri=uri)
    assert sorted(version for versions in seen for version in versions) == list(range(2, commits + 2))
    if place.kills:
        assert engine("lance.read", url=place.urls[0], uri=uri)["versions"] == list(range(1, commits + 2))
    sought = [7, 150, 2 * count - 1, other]
    altered = engine("lance.alter", url=revived(place), uri=uri, sought=sought)

    numbers = {first + number for first in (0, other) for number in range(turns * count)}
    assert altered["before"] == {
        "versions": list(range(1, commits + 2)),
        "past": [count * commit for commit in range(commits + 1)],
        "sums": {"new": [len(numbers), sum(numbers)]},
    }
    updated = set(range(100)) - {50}
    new = (numbers | {10**9}) - updated - set(range(100, 200))
    after = altered["after"]
    assert after["sums"] == {"updated": [len(updated), sum(updated)], "new": [len(new), sum(new)]}
    assert len(after["versions"]) == 1 and altered["removed"] > commits
    assert altered["indexed"] == ["number_idx", "vector_idx"] and altered["found"] == len(sought) - 1
    nearest = zip(altered["nearest"], sought, strict=True)
    assert [number for near, number in nearest if near != number] == [150], "only what was deleted may be another's"
    nodes_agree(place, bucket)


# -- Databend: a column store


def test_databend_attaches_a_table_that_it_has_never_seen_by_its_objects_alone(
    place: ClusterUnderTest, bucket: str
) -> None:
    """Databend's object names are random, so no node is the preferred replica for most of them."""
    batches, batch, location = SIZES.races, 50_000, f"s3://{bucket}/lake/"
    with (
        place.midway(bucket, ["lake/"], 4_000_000 * batches) as url,
        place.figure("databend", "write", 64 * batch * batches, batches),
    ):
        written = engine("databend.write", url=url, location=location, batches=batches)
    rows, deleted = batches * batch, 2000
    inserts = [batch * (number + 1) for number in range(batches)]
    assert [count for count, _ in groupby(written["snapshots"])] == [*inserts, rows - deleted]
    updated, new = range(1000), range(1000 + deleted, rows)
    assert written["holds"] == {
        "states": {"updated": [len(updated), sum(updated)], "new": [len(new), sum(new)]},
        "few": [[number, hashlib.sha256(b"%d" % number).hexdigest()] for number in range(0, rows, 9973)],
    }
    where = f"{location}{written['within']}/"
    if place.kills:
        assert engine("databend.attach", url=place.urls[0], location=where) == written["holds"]
    assert engine("databend.attach", url=revived(place), location=where) == written["holds"]
    nodes_agree(place, bucket)


# -- Iceberg: tables of our own catalog


def test_iceberg_appends_that_race_are_there_once_each(place: ClusterUnderTest, bucket: str) -> None:
    turns = SIZES.races
    with place.midway(bucket, ["sales/orders/metadata/0"], 30_000) as url, place.figure("iceberg", "append", 0, turns):
        written = engine("iceberg.append", urls=[url, *place.spared], bucket=bucket, writers=WRITERS, turns=turns)
    assert len(written["sure"]) > turns
    place.revive()
    for url in place.urls:
        rows = engine("iceberg.read", url=url, bucket=bucket)
        assert [row for row in rows if row not in written["unsure"]] == sorted(written["sure"])
        assert len(rows) == len({tuple(row) for row in rows}), "something was appended twice"


@on_one_node
def test_an_iceberg_table_goes_through_all_its_states(place: ClusterUnderTest, bucket: str) -> None:
    seen = engine("iceberg.change", url=place.urls[0], bucket=bucket)
    assert seen == {
        "namespaces": [["a b", "ü"]],
        "tables": [["a b", "ü", "t 2"]],
        "properties": [{"owner": "tests"}, {"kind": "staged"}],
        "rows": [{"writer": 2, "turn": 2, "price": 7}],
        "before": [{"writer": 1, "turn": 1}],
        "is_kept": True,
        "left": [],
    }
    assert listed(place.client(), bucket) == set()
