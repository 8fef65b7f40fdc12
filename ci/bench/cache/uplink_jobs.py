"""The jobs that `uplink.py` times: real clients with their default settings, and a check of each one's result."""

import hashlib
import json
import random
import signal
import sys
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

from ci.bench.cache import caches, on_pyarrow
from ci.bench.load import KEY_ID, REGION, SECRET
from integration.outage.jobs import Target, aws_sync
from integration.support.clients import run, tree
from integration.support.packages import from_conda_forge

FILE_DIVISORS: Final = (2, *[20] * 8, *[320] * 32)
"""The number by which a job's size is divided to give the size of each of its files."""
ROW_GROUPS: Final = 16
POLL_S: Final = 0.1
CLIENT_DONE, AT_ORIGIN = "client done", "all at the origin"
FOLDER: Final = "job"
URL: Final = f"s3://{caches.NAME}/{FOLDER}"
TABLE: Final = f"{caches.NAME}/{FOLDER}/table.parquet"

Times = dict[str, float]
"""The seconds that a job has taken, by the name of each measurement."""


@dataclass(frozen=True)
class Site:
    """The input of one run of a job.

    Attributes:
        near: The `host:port` at which the origin is reached without the link, to prepare and to verify the job.
        size_bytes: The amount that the job moves over the link.
        bound_s: The time after which a client is stopped.
    """

    home: Path
    near: str
    size_bytes: int
    bound_s: float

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
        measure: Runs the job through a `host:port`. It raises AssertionError or OSError if the client fails or is
            stopped, or if the result is wrong.
    """

    prepare: Callable[[Site], object]
    measure: Callable[[Site, str], Times]


def _init(site: Site) -> None:
    _restic(site.near, "init")


def _store_backup(site: Site) -> None:
    _init(site)
    _restic(site.near, "backup", ".", cwd=site.files)


def _backup(site: Site, host: str) -> Times:
    times = _upload(site, host, lambda: _restic(host, "backup", ".", cwd=site.files))
    with _expecting_files(site) as directory:
        _restic(site.near, "restore", "latest", "--target", directory)
    return times


def _restore(site: Site, host: str) -> Times:
    with _expecting_files(site) as directory:
        return {"cold": _time_s(site, lambda: _restic(host, "restore", "latest", "--target", directory))}


def _store_files(site: Site) -> None:
    aws_sync(_target(site.near), site.files, URL)


def _sync_up(site: Site, host: str) -> Times:
    times = _upload(site, host, lambda: aws_sync(_target(host), site.files, URL))
    origin = _client(site.near)
    stored = {
        key.removeprefix(f"{FOLDER}/"): hashlib.md5(origin.get_object(Bucket=caches.NAME, Key=key)["Body"].read())
        for key, _ in _listed(origin)
    }
    assert {name: md5.hexdigest() for name, md5 in stored.items()} == tree(site.files), "the origin has other files"
    return times


def _sync_down(site: Site, host: str) -> Times:
    with _expecting_files(site) as directory:
        return {"cold": _time_s(site, lambda: aws_sync(_target(host), URL, directory))}


def _store_table(site: Site) -> None:
    options = {"row_group_size": len(site.table) // ROW_GROUPS, "use_dictionary": False}
    pyarrow.parquet.write_table(site.table, TABLE, filesystem=caches.files(site.near), **options)


def _query(site: Site, host: str) -> Times:
    times = Times()
    for state in ("cold", "warm"):
        with stopped_after(site.bound_s):
            printed = run(sys.executable, on_pyarrow.__file__, host, KEY_ID, SECRET, REGION, TABLE, "a")
        times[state], md5 = json.loads(printed)
        assert md5 == on_pyarrow.md5_of(site.table["a"]), "the query has returned other values"
    return times


JOBS: Final = {
    "restic backup": Job(_init, _backup),
    "aws s3 sync, up": Job(lambda site: site.files, _sync_up),
    "restic restore": Job(_store_backup, _restore),
    "aws s3 sync, down": Job(_store_files, _sync_down),
    "Parquet query": Job(_store_table, _query),
}


@contextmanager
def stopped_after(bound_s: float) -> Iterator[None]:
    """Raise AssertionError in a block of the main thread that takes too long. That kills the command that it runs."""

    def stop(*_: object) -> None:
        raise AssertionError(f"the client was stopped after {bound_s:.0f} s")

    earlier = signal.signal(signal.SIGALRM, stop)
    signal.setitimer(signal.ITIMER_REAL, bound_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, earlier)


def _upload(site: Site, host: str, client: Callable[[], object]) -> Times:
    """Time a client that writes to the folder, and wait until the origin has all objects that `host` lists there."""
    origin, cache = _client(site.near), _client(host)
    began_s = time.monotonic()
    with stopped_after(site.bound_s):
        client()
        done_s = stored_s = time.monotonic() - began_s
        stored, written = _listed(origin), _listed(cache)
    while not stored >= written:
        assert stored_s < site.bound_s, f"the origin still lacks {len(written - stored)} objects after {stored_s:.0f} s"
        time.sleep(POLL_S)
        stored_s, stored = time.monotonic() - began_s, _listed(origin)
    return {CLIENT_DONE: done_s, AT_ORIGIN: stored_s}


@contextmanager
def _expecting_files(site: Site) -> Iterator[str]:
    """Yield an empty directory, and check that it has the site's files at the end of the block."""
    with tempfile.TemporaryDirectory(dir=site.home) as directory:
        yield directory
        assert tree(Path(directory)) == tree(site.files), "the client has received other files"


def _restic(host: str, *words: str, cwd: Path | None = None) -> None:
    """Run restic with an empty cache of its own."""
    keys = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": REGION}
    repository = {"RESTIC_REPOSITORY": f"s3:http://{host}/{caches.NAME}/{FOLDER}", "RESTIC_PASSWORD": "password"}
    with tempfile.TemporaryDirectory() as cache:
        run(from_conda_forge("restic"), "--cache-dir", cache, *words, env=keys | repository, cwd=cwd)


def _listed(client: Any) -> set[tuple[str, int]]:
    """Return the keys and sizes of the folder's objects."""
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=caches.NAME, Prefix=f"{FOLDER}/")
    return {(each["Key"], each["Size"]) for page in pages for each in page.get("Contents", ())}


def _client(host: str) -> Any:
    return boto3.session.Session(KEY_ID, SECRET, region_name=REGION).client("s3", endpoint_url=f"http://{host}")


def _time_s(site: Site, work: Callable[[], object]) -> float:
    began_s = time.monotonic()
    with stopped_after(site.bound_s):
        work()
    return time.monotonic() - began_s


def _target(host: str) -> Target:
    return Target(host, KEY_ID, SECRET, caches.NAME)
