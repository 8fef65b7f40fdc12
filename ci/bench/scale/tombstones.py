"""A benchmark of listing and DeleteBucket with a few live keys, with and without 120,000 deleted ones.

Run it with `python -m ci.bench tombstones`. The objects are written directly into the databases of three nodes, and
deleted through S3. The first page is requested as soon as the last delete is answered. For a third bucket, the
tombstones themselves are written into the databases, so that no node knows yet that a quorum has them, as after an
upgrade.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import product
from typing import Any, Final

from ci.bench.scale.growth import fill
from impl.storage.layout import DiskLayout
from integration.support import presets
from integration.support.cluster import temporary

DELETED: Final = 120_000
LIVE: Final = 7
BATCH: Final = 1000
CLIENTS: Final = 4
TRIES: Final = 5
TIMEOUT_S: Final = 600.0
PLAIN: Final = "plain"
QUEUE: Final = "queue"
UPGRADED: Final = "upgraded"


def main() -> None:
    """Print how long a listing and DeleteBucket take with and without many deleted keys, and the ratios."""
    with temporary(3, preset=presets.S3) as nodes:
        s3 = nodes.client(read_timeout=TIMEOUT_S)
        for bucket in (PLAIN, QUEUE, UPGRADED):
            s3.create_bucket(Bucket=bucket)
            for key in _live():
                s3.put_object(Bucket=bucket, Key=key, Body=b"x")
        for node in nodes.names:
            nodes.stop(node)
        for node, (bucket, body) in product(nodes.names, ((QUEUE, b""), (UPGRADED, None))):
            fill(DiskLayout(nodes.disk(node)).database, [f"{bucket}/{_key(number)}" for number in range(DELETED)], body)
        nodes.start()
        _measure(s3)


def _measure(s3: Any) -> None:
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
    """Delete `BATCH` keys from the number `first` on, retrying any that an overloaded machine fails to delete."""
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
    """Return the shortest time of `TRIES` DeleteBucket requests, creating the bucket again after each."""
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
