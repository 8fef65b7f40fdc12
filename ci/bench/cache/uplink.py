"""A benchmark that times real clients on a slow uplink: alone, through Amberio, and through rclone's cache.

Run it with `make bench-uplink`. docs/internals/performance.md describes the method. The benchmark needs MinIO, rclone
and restic, or micromamba to install them.

For a short run of a part: `python -m ci.bench.cache.uplink --mbits 20 --jobs sync --columns shared --seconds 3`.
"""

import re
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from subprocess import SubprocessError
from typing import Final

import typer
from botocore.exceptions import BotoCoreError, ClientError

from ci.bench.cache import caches, link
from ci.bench.cache.uplink_jobs import JOBS, Site, Times
from impl.config.schema import MIB
from integration.support.clients import tool
from integration.support.packages import from_conda_forge

DIRECT, RCLONE = "direct", "rclone"
COLUMNS: Final[dict[str, Callable[[Path, str], AbstractContextManager[str]]]] = {
    DIRECT: lambda home, far: nullcontext(far),
    "Amberio, shared": partial(caches.amberio, 1, "shared"),
    "Amberio, write-back": partial(caches.amberio, 1, "write_back"),
    RCLONE: caches.rclone,
}
JOB_BYTES_MAX: Final = 128 * MIB
SLOW_MBITS_MAX: Final = 20
"""The bandwidth up to which links are measured side by side, because they leave the processors nearly idle."""

Results = dict[str, dict[str, Times | None]]
"""The times on one link, by job and then by column. None stands for a job that has failed or had a wrong result."""


def main(mbits: str = "2,20,200", jobs: str = "", columns: str = "", seconds: float = 15) -> None:
    """Print a table of each job's time on each link, with its ratios to direct access and to rclone.

    --mbits lists the links' bandwidths in Mbit/s. --jobs and --columns are regular expressions that select jobs and
    caches. Each job moves what its link carries in --seconds, up to 128 MiB. The exit code is 1 if a job has failed
    directly or through Amberio.
    """
    if not re.fullmatch(r"[1-9]\d*(,[1-9]\d*)*", mbits) or seconds <= 0:
        raise SystemExit("bench: --mbits must be a list such as 2,20, and --seconds must be above 0")
    links = sorted({int(each) for each in mbits.split(",")})
    names = list(dict.fromkeys((DIRECT, *_selected(columns, COLUMNS))))
    measure = partial(_measure, _selected(jobs, JOBS), names, seconds)
    _install()
    slow = [each for each in links if each <= SLOW_MBITS_MAX]
    with ProcessPoolExecutor(len(links), get_context("spawn")) as pool:  # Threads would share PyArrow's pool for I/O.
        table = dict(zip(slow, pool.map(measure, slow), strict=True))
    table |= {each: measure(each) for each in links if each not in slow}
    print(f"{1000 * link.ROUND_TRIP_S:g} ms round trip. In brackets: the speed as a multiple of direct access, and of")
    print("rclone's if that was measured. Above 1 is faster.\n")
    print(f"| Mbit/s | MB | Job | {' | '.join(names)} |\n|--:|--:|---|{'--:|' * len(names)}")
    for each, results in table.items():
        for job, by_column in results.items():
            for cells in rows_of(job, by_column):
                print(f"| {each} | {_job_bytes(each, seconds) / 1e6:.1f} | {' | '.join(cells)} |")
    ours = (row[name] for results in table.values() for row in results.values() for name in names if name != RCLONE)
    if None in ours:
        raise SystemExit("bench: a job has failed; its error is above the table")


def rows_of(job: str, by_column: Mapping[str, Times | None]) -> list[list[str]]:
    """Return a row of the table for each of a job's measurements: its name, and then a cell for each column."""

    def cell(column: str, measurement: str) -> str:
        if (times := by_column[column]) is None:
            return "fails"
        ratios = [
            f"{other[measurement] / times[measurement]:.2f}× {name}"
            for name in (DIRECT, RCLONE)
            if column not in (DIRECT, name) and (other := by_column.get(name))
        ]
        return f"{times[measurement]:.2f} s" + (f" ({', '.join(ratios)})" if ratios else "")

    measurements = next(filter(None, by_column.values()), None) or ["no result"]
    return [[f"{job}: {each}", *(cell(column, each) for column in by_column)] for each in measurements]


def _measure(jobs: Sequence[str], columns: Sequence[str], seconds: float, mbits: int) -> Results:
    """Run the jobs over one link, through each cache in turn. Each run has its own folder at the origin."""
    results: Results = {job: {} for job in jobs}
    with tempfile.TemporaryDirectory() as home, caches.origin(Path(home), _bytes_per_s(mbits)) as (near, far):
        site = Site(Path(home), near, _job_bytes(mbits, seconds))
        for column in columns:
            folders = {job: re.sub(r"\W+", "-", f"{column} {job}") for job in jobs}
            for job, folder in folders.items():
                JOBS[job].prepare(site, folder)
            with tempfile.TemporaryDirectory() as own, COLUMNS[column](Path(own), far) as host:
                for job, folder in folders.items():
                    try:
                        times = results[job][column] = JOBS[job].measure(site, folder, host)
                        outcome = ", ".join(f"{name} {time_s:.1f} s" for name, time_s in times.items())
                    except (AssertionError, OSError, SubprocessError, BotoCoreError, ClientError) as error:
                        results[job][column], outcome = None, f"fails: {error}"
                    print(f"{mbits} Mbit/s, {column}, {job}: {outcome}", file=sys.stderr)
    return results


def _install() -> None:
    """Install the programs now, so that no job's time includes that, and no two links do it at once."""
    tool("aws")
    for command, package in (("minio", "minio-server"), ("rclone", ""), ("restic", "")):
        from_conda_forge(command, package)


def _selected(pattern: str, names: Iterable[str]) -> list[str]:
    if not (found := [name for name in names if re.search(pattern, name)]):
        raise SystemExit(f"bench: {pattern!r} matches none of: {'; '.join(names)}")
    return found


def _bytes_per_s(mbits: int) -> int:
    return mbits * 1_000_000 // 8


def _job_bytes(mbits: int, seconds: float) -> int:
    return min(int(_bytes_per_s(mbits) * seconds), JOB_BYTES_MAX)


if __name__ == "__main__":
    typer.run(main)
