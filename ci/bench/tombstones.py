"""What deleted objects cost a list and DeleteBucket: a few live keys among 120,000 deleted ones, and without any.

`python -m ci.bench tombstones`. The objects are written directly into the databases of three nodes, and deleted through
S3; the first page is requested as soon as the last delete is answered. For a third bucket the tombstones themselves are
written into the databases, so that no node has learned that they are chosen, as after an upgrade.
"""

import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

import boto3
from botocore import UNSIGNED
from botocore.config import Config

from ci.bench import cluster
from impl.model import Applied, Ballot, Head, Register, slot_of
from impl.storage.layout import DiskLayout
from impl.storage.sqlite import database
from impl.storage.sqlite.rows import PUT, SqlRow, row_of

DELETED: Final = 120_000
LIVE: Final = 7
AT_ONCE: Final = 20_000
BATCH: Final = 1000
CLIENTS: Final = 4
TRIES: Final = 5
TIMEOUT_S: Final = 600.0
NODES: Final = ("n1", "n2", "n3")
PLAIN: Final = "plain"
QUEUE: Final = "queue"
UPGRADED: Final = "upgraded"


def main() -> None:
    """Print how long a page and DeleteBucket take in each bucket, and the ratios."""
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        with cluster.amberio(3, root, more="s3: {anonymous: true}\n") as target:
            url = target.base.partition("/_/")[0]
            s3 = _client(url)
            for bucket in (PLAIN, QUEUE, UPGRADED):
                s3.create_bucket(Bucket=bucket)
                for key in _live():
                    s3.put_object(Bucket=bucket, Key=key, Body=b"x")
        for node in NODES:
            _fill(DiskLayout(root / node).database)
        commands = [
            [sys.executable, "-m", "impl.server", "--config", str(root / "config.yaml"), "--node", node]
            for node in NODES
        ]
        with cluster.running(commands, [f"{url}/_/api/v1/healthz"]) as processes:
            _measure(s3, processes)


def _client(url: str) -> Any:
    config = Config(signature_version=UNSIGNED, read_timeout=600, retries={"max_attempts": 0})
    return boto3.client("s3", endpoint_url=url, region_name="us-east-1", config=config)


def _measure(s3: Any, processes: list[subprocess.Popen[bytes]]) -> None:
    time.sleep(1.0)  # until the nodes have connected to each other
    plain_s = min(_page_s(s3, PLAIN) for _ in range(TRIES))
    print(f"{LIVE} live keys: {1000 * plain_s:.1f} ms a page")
    upgraded_s = _page_s(s3, UPGRADED)
    print(f"beside {DELETED:,} tombstones that no node knows to be chosen: {1000 * upgraded_s:.0f} ms")
    began_s = time.perf_counter()
    while (upgraded_s := _page_s(s3, UPGRADED)) > 3 * plain_s and time.perf_counter() - began_s < TIMEOUT_S:
        time.sleep(0.2)
    print(
        f"once the nodes have asked each other, {time.perf_counter() - began_s:.0f} s later: {1000 * upgraded_s:.1f} ms"
    )

    began_s = time.perf_counter()
    with ThreadPoolExecutor(CLIENTS) as clients:
        list(clients.map(partial(_delete, s3), range(0, DELETED, BATCH)))
    deletes_s = time.perf_counter() - began_s
    pages_s = [_page_s(s3, QUEUE) for _ in range(TRIES)]
    plain_s = min(_page_s(s3, PLAIN) for _ in range(TRIES))
    print(f"{DELETED:,} objects deleted, {DELETED / deletes_s:,.0f} a second")
    print(
        f"the page right after them: {1000 * pages_s[0]:.1f} ms; ratio to one without them: {pages_s[0] / plain_s:.1f}"
    )
    print(f"the best of {TRIES}: {1000 * min(pages_s):.1f} ms; ratio: {min(pages_s) / plain_s:.1f}")

    for bucket in (PLAIN, QUEUE):
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in _live()], "Quiet": True})
    plain_s, queue_s = _delete_bucket_s(s3, PLAIN), _delete_bucket_s(s3, QUEUE)
    print(
        f"DeleteBucket: {1000 * queue_s:.1f} ms; without them {1000 * plain_s:.1f} ms; ratio: {queue_s / plain_s:.1f}"
    )


def _delete(s3: Any, first: int) -> None:
    """Delete a batch, and retry what an overloaded machine did not delete in time."""
    keys = [{"Key": _key(number)} for number in range(first, first + BATCH)]
    while keys:
        response = s3.delete_objects(Bucket=QUEUE, Delete={"Objects": keys, "Quiet": True})
        keys = [{"Key": error["Key"]} for error in response.get("Errors", [])]


def _page_s(s3: Any, bucket: str) -> float:
    began_s = time.perf_counter()
    found = s3.list_objects_v2(Bucket=bucket)
    if found["KeyCount"] != LIVE:
        raise SystemExit(f"bench: {found['KeyCount']} of {LIVE} keys are listed in {bucket}")
    return time.perf_counter() - began_s


def _delete_bucket_s(s3: Any, bucket: str) -> float:
    """The best time of a few runs; the bucket is created again after each."""
    taken_s = []
    for _ in range(TRIES):
        began_s = time.perf_counter()
        s3.delete_bucket(Bucket=bucket)
        taken_s.append(time.perf_counter() - began_s)
        s3.create_bucket(Bucket=bucket)
    return min(taken_s)


def _live() -> list[str]:
    return [f"{_key(number * (DELETED // LIVE))}-live" for number in range(LIVE)]


def _key(number: int) -> str:
    return f"{number:08}"


def _fill(file: Path) -> None:
    connection = database.open_database(file, is_fsynced=False)
    for rows in _rows():
        write: Callable[[], None] = lambda rows=rows: connection.executemany(PUT, rows)  # noqa: E731
        database.commit(connection, write)
        database.copy_back(connection)
    connection.close()


def _rows() -> Iterator[list[SqlRow]]:
    for first in range(0, DELETED, AT_ONCE):
        numbers = range(first, first + AT_ONCE)
        yield [_row(f"{QUEUE}/{_key(number)}", is_deleted=False) for number in numbers]
        yield [_row(f"{UPGRADED}/{_key(number)}", is_deleted=True) for number in numbers]


def _row(path: str, *, is_deleted: bool) -> SqlRow:
    recent = (Applied(f"write-{path}", 1, None if is_deleted else "e", 0, is_deleted),)
    now_ms = int(time.time() * 1000)
    head = Head(
        1, is_deleted, None if is_deleted else "e", 0, "text/plain", now_ms, None if is_deleted else b"", (), recent
    )
    return row_of(path, slot_of(path), Register(Ballot(3, "n1"), Ballot(2, "n1"), head))


if __name__ == "__main__":
    main()
