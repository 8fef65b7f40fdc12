"""The jobs that `uplink.py` times: real clients with their default settings, and a check of each one's result."""

import hashlib
import random
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import boto3.session
import pyarrow
import pyarrow.compute
import pyarrow.parquet

from ci.bench.cache import caches
from ci.bench.load import KEY_ID, REGION, SECRET
from integration.outage.jobs import Target, aws_sync
from integration.support.clients import JOB_S, run, tree
from integration.support.packages import from_conda_forge

FILE_DIVISORS: Final = (2, *[20] * 8, *[320] * 32)
"""The number by which a job's size is divided to give the size of each of its files."""
ROW_GROUPS: Final = 16
POLL_S: Final = 0.1
CLIENT_DONE, AT_ORIGIN = "client done", "all at the origin"

Times = dict[str, float]
"""The seconds that a job has taken, by the name of each measurement."""


@dataclass(frozen=True)
class Site:
    """The input of the jobs on one link.

    Attributes:
        near: The `host:port` at which the origin is reached without the link, to prepare and to verify jobs.
        size_bytes: The amount that each job moves over the link.
    """

    home: Path
    near: str
    size_bytes: int

    @cached_property
    def files(self) -> Path:
        """A directory of incompressible files."""
        rng = random.Random(1)
        (directory := self.home / "files").mkdir()
        for number, divisor in enumerate(FILE_DIVISORS):
            (directory / f"{number}.bin").write_bytes(rng.randbytes(self.size_bytes // divisor))
        return directory

    @cached_property
    def table(self) -> pyarrow.Table:
        """A table with two incompressible columns, each of which has `size_bytes`."""
        rows = self.size_bytes // 8
        return pyarrow.table({name: pyarrow.compute.random(rows, initializer=ord(name)) for name in "ab"})


@dataclass(frozen=True)
class Job:
    """A client's work on one folder of the bucket.

    Attributes:
        prepare: Stores what the job needs in the folder, directly at the origin.
        measure: Runs the job on the folder through a `host:port`. It raises AssertionError or OSError if the client
            fails, or if the result is wrong.
    """

    prepare: Callable[[Site, str], object]
    measure: Callable[[Site, str, str], Times]


def _init(site: Site, folder: str) -> None:
    _restic(site.near, folder, "init")


def _store_backup(site: Site, folder: str) -> None:
    _init(site, folder)
    _restic(site.near, folder, "backup", ".", cwd=site.files)


def _backup(site: Site, folder: str, host: str) -> Times:
    times = _upload(site, folder, host, lambda: _restic(host, folder, "backup", ".", cwd=site.files))
    with _expecting_files(site) as directory:
        _restic(site.near, folder, "restore", "latest", "--target", directory)
    return times


def _restore(site: Site, folder: str, host: str) -> Times:
    with _expecting_files(site) as directory:
        return {"cold": _time_s(lambda: _restic(host, folder, "restore", "latest", "--target", directory))}


def _store_files(site: Site, folder: str) -> None:
    aws_sync(_target(site.near), site.files, _url(folder))


def _sync_up(site: Site, folder: str, host: str) -> Times:
    times = _upload(site, folder, host, lambda: aws_sync(_target(host), site.files, _url(folder)))
    origin = _client(site.near)
    stored = {
        key.removeprefix(f"{folder}/"): hashlib.md5(origin.get_object(Bucket=caches.NAME, Key=key)["Body"].read())
        for key, _ in _listed(origin, folder)
    }
    assert {name: md5.hexdigest() for name, md5 in stored.items()} == tree(site.files), "the origin has other files"
    return times


def _sync_down(site: Site, folder: str, host: str) -> Times:
    with _expecting_files(site) as directory:
        return {"cold": _time_s(lambda: aws_sync(_target(host), _url(folder), directory))}


def _store_table(site: Site, folder: str) -> None:
    options = {"row_group_size": len(site.table) // ROW_GROUPS, "use_dictionary": False}
    pyarrow.parquet.write_table(site.table, _table_path(folder), filesystem=caches.files(site.near), **options)


def _query(site: Site, folder: str, host: str) -> Times:
    times = Times()
    for state in ("cold", "warm"):
        began_s = time.monotonic()
        found = pyarrow.parquet.read_table(_table_path(folder), filesystem=caches.files(host), columns=["a"])
        times[state] = time.monotonic() - began_s
        assert found.equals(site.table.select(["a"])), "the query has returned other values"
    return times


JOBS: Final = {
    "restic backup": Job(_init, _backup),
    "aws s3 sync, up": Job(lambda site, folder: site.files, _sync_up),
    "restic restore": Job(_store_backup, _restore),
    "aws s3 sync, down": Job(_store_files, _sync_down),
    "Parquet query": Job(_store_table, _query),  # last, because rclone goes on reading ahead after it
}


def _upload(site: Site, folder: str, host: str, client: Callable[[], object]) -> Times:
    """Time a client that writes to a folder, and then wait until the origin has all objects that `host` lists there."""
    origin, cache = _client(site.near), _client(host)
    began_s = time.monotonic()
    client()
    done_s = stored_s = time.monotonic() - began_s
    stored, written = _listed(origin, folder), _listed(cache, folder)
    while not stored >= written:
        assert stored_s < JOB_S, f"the origin still lacks {len(written - stored)} objects"
        time.sleep(POLL_S)
        stored_s, stored = time.monotonic() - began_s, _listed(origin, folder)
    return {CLIENT_DONE: done_s, AT_ORIGIN: stored_s}


@contextmanager
def _expecting_files(site: Site) -> Iterator[str]:
    """Yield an empty directory, and check that it has the site's files at the end of the block."""
    with tempfile.TemporaryDirectory(dir=site.home) as directory:
        yield directory
        assert tree(Path(directory)) == tree(site.files), "the client has received other files"


def _restic(host: str, folder: str, *words: str, cwd: Path | None = None) -> None:
    """Run restic with an empty cache of its own."""
    keys = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": REGION}
    repository = {"RESTIC_REPOSITORY": f"s3:http://{host}/{caches.NAME}/{folder}", "RESTIC_PASSWORD": "password"}
    with tempfile.TemporaryDirectory() as cache:
        run(from_conda_forge("restic"), "--cache-dir", cache, *words, env=keys | repository, cwd=cwd)


def _listed(client: Any, folder: str) -> set[tuple[str, int]]:
    """Return the keys and sizes of a folder's objects."""
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=caches.NAME, Prefix=f"{folder}/")
    return {(each["Key"], each["Size"]) for page in pages for each in page.get("Contents", ())}


def _client(host: str) -> Any:
    return boto3.session.Session(KEY_ID, SECRET, region_name=REGION).client("s3", endpoint_url=f"http://{host}")


def _time_s(work: Callable[[], object]) -> float:
    began_s = time.monotonic()
    work()
    return time.monotonic() - began_s


def _target(host: str) -> Target:
    return Target(host, KEY_ID, SECRET, caches.NAME)


def _url(folder: str) -> str:
    return f"s3://{caches.NAME}/{folder}"


def _table_path(folder: str) -> str:
    return f"{caches.NAME}/{folder}/table.parquet"
