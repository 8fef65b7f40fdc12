"""A benchmark that counts the traffic that five real jobs cause at the origin, through Amberio and through rclone.

Run it with `python -m ci.bench cache_jobs`. Each cache is one process that starts empty. Nothing is warmed or pinned.
The origin is moto, and every request counts, including those that a cache makes in the background.

To see the requests of one cache: `python -m ci.bench.cache.jobs --columns shared --log requests.txt`.
"""

import os
import re
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing
from functools import partial
from pathlib import Path
from typing import Any, Final, TextIO

import typer

from ci.bench.cache import caches
from ci.bench.load import KEY_ID, SECRET
from integration.outage.jobs import Job, Target, five_jobs
from integration.support.moto_server import Moto

CACHES: Final[dict[str, Callable[[Path, str, int], AbstractContextManager[str]]]] = {
    "Amberio, shared": partial(caches.amberio, 1, "shared"),
    "Amberio, write-back": partial(caches.amberio, 1, "write_back"),
    "rclone": caches.rclone,
}
RUNS = FIRST, SECOND, EXPIRED, OUTAGE = "first", "second", "after the TTL", "in an outage"
START: Final = "no job", "starting the cache"
IDLE: Final = "no job", "waiting for the TTL"
READ_AHEAD_S: Final = 1.0
"""The time after a job during which requests still count towards that job."""

Row = tuple[str, str]
"""The name of a job, and the name of a run."""


class _Origin(Moto):
    """A moto server that counts all requests and the bytes of their bodies, and describes each request in `log`."""

    def __init__(self, log: TextIO) -> None:
        self._log = log
        self._requests: list[tuple[str, int]] = []
        super().__init__()

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        response = list(super().__call__(environ, start_response))
        request = f"{environ['REQUEST_METHOD']} {environ['RAW_URI']} {environ.get('HTTP_RANGE', '')}"
        self._requests.append((request, int(environ.get("CONTENT_LENGTH") or 0) + sum(map(len, response))))
        return response

    def take_traffic(self, *labels: str) -> str:
        """Return the traffic since the previous call as a cell of the table, and log its requests with `labels`."""
        requests, self._requests = self._requests, []
        for request in requests:
            print(*labels, *request, sep="\t", file=self._log, flush=True)
        return f"{len(requests):,} ({sum(size for _, size in requests):,} B)" if requests else "0"


def main(columns: str = "", ttl_s: int = 120, log: Path = Path(os.devnull)) -> None:
    """Print a table of the requests and bytes at the origin, for each cache, job and run.

    --columns is a regular expression that selects the caches. --ttl-s is the TTL of all caches, and must be long enough
    for two runs of all jobs. --log names a file that gets a line for each request.
    """
    if not (names := [name for name in CACHES if re.search(columns, name)]):
        raise SystemExit(f"bench: {columns!r} matches none of: {'; '.join(CACHES)}")
    jobs = five_jobs(days=6, rows=50_000, documents=50, samples=3000)
    with log.open("w") as file, closing(_Origin(file)) as origin:
        origin.client.create_bucket(Bucket=caches.NAME)
        for key, body in (each for job in jobs for each in job.objects.items()):
            origin.client.put_object(Bucket=caches.NAME, Key=key, Body=body)
        table = [dict(_measure(name, origin, jobs, ttl_s)) for name in names]
    print(f"| Job | Run | {' | '.join(names)} |\n|---|---|{'---|' * len(names)}")
    for row in (*((job.name, run) for job in jobs for run in RUNS), START, IDLE):
        print(f"| {' | '.join((*row, *(column[row] for column in table)))} |")


def _measure(name: str, origin: _Origin, jobs: Sequence[Job], ttl_s: int) -> Iterator[tuple[Row, str]]:
    """Start the named cache, and yield each cell of its column."""

    def within_one_ttl(*runs: str) -> Iterator[tuple[Row, str]]:
        began_s = time.monotonic()
        for run in runs:
            print(f"{name}: {run}", file=sys.stderr)
            origin.trouble = (lambda _: "cut") if run == OUTAGE else (lambda _: None)
            for job in jobs:
                failure = _failure(job, Target(host, KEY_ID, SECRET, caches.NAME))
                time.sleep(READ_AHEAD_S)
                traffic = origin.take_traffic(name, job.name, run)
                yield (job.name, run), failure or traffic
        origin.reset()
        if (took_s := time.monotonic() - began_s) > ttl_s:
            raise SystemExit(f"bench: two runs took {took_s:.0f} s, but the TTL is {ttl_s} s; use a higher --ttl-s")

    origin.take_traffic("the benchmark's own requests")
    far = origin.url.removeprefix("http://")
    with tempfile.TemporaryDirectory() as home, CACHES[name](Path(home), far, ttl_s) as host:
        time.sleep(READ_AHEAD_S)
        yield START, origin.take_traffic(name, *START)
        yield from within_one_ttl(FIRST, SECOND)
        print(f"{name}: waiting for {ttl_s} s", file=sys.stderr)
        time.sleep(ttl_s)
        yield IDLE, origin.take_traffic(name, *IDLE)
        yield from within_one_ttl(EXPIRED, OUTAGE)


def _failure(job: Job, target: Target) -> str | None:
    """Run a job, and return how it failed, or None if it had the right result."""
    try:
        return None if job.run(target) == job.expected else "wrong result"
    except AssertionError as error:
        print(error, file=sys.stderr)
        return "fails"


if __name__ == "__main__":
    typer.run(main)
