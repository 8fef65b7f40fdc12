"""A benchmark of the time from `amberio recover` to the first read, with 1,000 and with 100,000 objects.

Run it with `python -m ci.bench recovery`. The environment variable `OBJECTS` sets the larger number. One object in ten
is in a versioned bucket. The origin is a directory, and each time includes a wait of 3 s for the origin's fence.
"""

import os
import tempfile
import time
from pathlib import Path
from typing import Final

from ci.bench.load import put_blobs
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor
from integration.support.presets import DIRECTORY_ARCHIVE

SIZES: Final = (1000, int(os.environ.get("OBJECTS", "100000")))
ROUNDS: Final = 3
BODY_BYTES: Final = 100
CONNECTIONS: Final = 16


def main() -> None:
    """Print the best time to recover a lost cluster with few and with many objects, and the ratio of the two."""
    with tempfile.TemporaryDirectory() as directory:
        origins = [_lost_site(Path(directory, str(size)), size) for size in SIZES]
        rounds = [[_first_read_s(origin, turn) for origin in origins] for turn in range(ROUNDS)]
    few_s, many_s = map(min, zip(*rounds, strict=True))
    print(f"{SIZES[0]:,} objects: {few_s:.1f} s; {SIZES[1]:,}: {many_s:.1f} s; ratio: {many_s / few_s:.2f}")


def _lost_site(root: Path, objects: int) -> Path:
    archive = DIRECTORY_ARCHIVE | {"mode": "write_through"}
    with running(Nodes(root, 1, preset=RECOVERABLE.plus(archive=archive))) as site:
        s3 = site.client(key="AKIAROOT")
        for bucket, count in (("plain", objects - objects // 10), ("versioned", objects // 10)):
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "versioned")
            put_blobs([site.ports["n1"]] * CONNECTIONS, bucket, range(count), BODY_BYTES)
    return root / "archive"


def _first_read_s(origin: Path, turn: int) -> float:
    began_s = time.perf_counter()
    with running(Successor(origin.parent / f"new-{turn}", 1, origin=origin)) as site:
        paths = (f"plain/{turn}", f"versioned/{turn}")
        wait_until(lambda: all(site.get("n1", path).body == bytes(BODY_BYTES) for path in paths))
        return time.perf_counter() - began_s
