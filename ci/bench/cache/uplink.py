"""A benchmark that times real clients on a slow uplink: alone, through Amberio, and through rclone's cache.

Run it with `make bench-uplink`. docs/internals/performance.md describes the method. The benchmark needs MinIO, rclone
and restic, or micromamba to install them.

For a short run of a part: `python -m ci.bench.cache.uplink --mbits 20 --jobs sync --columns shared --seconds 3`.
"""

import itertools
import re
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from subprocess import SubprocessError
from typing import Final, NamedTuple

import typer
from botocore.exceptions import BotoCoreError, ClientError

from ci.bench.cache import caches
from ci.bench.cache.uplink_jobs import JOBS, Site, Times
from impl.config.schema import MIB
from integration.support.clients import JOB_S, tool
from integration.support.packages import from_conda_forge
from tracegen.core.bandwidth import BYTES_PER_MBIT

DIRECT, RCLONE = "direct", "rclone"
COLUMNS: Final[dict[str, Callable[[Path, str], AbstractContextManager[str]]]] = {
    DIRECT: lambda home, far: nullcontext(far),
    "Amberio, shared": partial(caches.amberio, 1, "shared"),
    "Amberio, write-back": partial(caches.amberio, 1, "write_back"),
    RCLONE: partial(caches.rclone, tuning=caches.RCLONE_ON_SHARED_LINK),
}
JOB_BYTES_MAX: Final = 128 * MIB
SLOW_MBITS_MAX: Final = 20
"""The bandwidth up to which cells are measured side by side, because they leave the processors nearly idle."""
SIDE_BY_SIDE: Final = 4
BOUND_FACTOR, BOUND_EXTRA_S = 3, 10.0
"""A client is stopped after this multiple of its direct time, plus these seconds."""
CAUSE_CHARACTERS_MAX: Final = 250


class Cell(NamedTuple):
    """One run of a job. It has an origin, a link and a cache of its own."""

    mbits: int
    job: str
    column: str


Outcome = Times | str
"""The times of a cell, or the cause of its failure."""


def main(mbits: str = "2,20,200", jobs: str = "", columns: str = "", seconds: float = 15) -> None:
    """Print a Markdown table of each job's time on each link, with its ratios to direct access and to rclone.

    --mbits lists the links' bandwidths in Mbit/s. --jobs and --columns are regular expressions that select jobs and
    caches. Each job moves what its link carries in --seconds, up to 128 MiB. The exit code is 1 if a job has failed
    directly or through Amberio.
    """
    if not re.fullmatch(r"[1-9]\d*(,[1-9]\d*)*", mbits) or seconds <= 0:
        raise SystemExit("bench: --mbits must be a list such as 2,20, and --seconds must be above 0")
    links = sorted({int(each) for each in mbits.split(",")})
    names = dict.fromkeys((DIRECT, *_selected(columns, COLUMNS)))
    cells = list(itertools.starmap(Cell, itertools.product(links, _selected(jobs, JOBS), names)))
    _install()
    outcomes = _measure_all([cell for cell in cells if cell.mbits <= SLOW_MBITS_MAX], seconds, SIDE_BY_SIDE)
    outcomes |= _measure_all([cell for cell in cells if cell.mbits > SLOW_MBITS_MAX], seconds, 1)
    print(f"The round trip is {1000 * caches.ROUND_TRIP_S:g} ms. The brackets give a cell's speed as a multiple of")
    print("the direct client's, and of rclone's if that has a result. Above 1 is faster.\n")
    print(*table({cell: outcomes[cell] for cell in cells}, seconds), sep="\n")
    if any(isinstance(outcome, str) and cell.column != RCLONE for cell, outcome in outcomes.items()):
        raise SystemExit("bench: a job has failed; its cause is below the table")


def table(outcomes: Mapping[Cell, Outcome], seconds: float) -> Iterator[str]:
    """Yield the lines of a Markdown table of the cells in their order, and then of a list of the causes of failures."""
    names = dict.fromkeys(cell.column for cell in outcomes)
    yield f"| Mbit/s | MB | Job | {' | '.join(names)} |"
    yield f"|--:|--:|---|{'--:|' * len(names)}"
    for mbits, job in dict.fromkeys((cell.mbits, cell.job) for cell in outcomes):
        for row in rows_of(job, {name: outcomes[Cell(mbits, job, name)] for name in names}):
            yield f"| {mbits} | {_job_bytes(mbits, seconds) / 1e6:.1f} | {' | '.join(row)} |"
    if causes := [f"- {_name(cell)} fails: `{cause}`" for cell, cause in outcomes.items() if isinstance(cause, str)]:
        yield from ("", *causes)


def rows_of(job: str, by_column: Mapping[str, Outcome]) -> list[list[str]]:
    """Return a row of the table for each of a job's measurements: its name, and then a cell for each column."""
    finished = {column: times for column, times in by_column.items() if not isinstance(times, str)}

    def cell(column: str, measurement: str) -> str:
        if not (times := finished.get(column)):
            return "fails"
        ratios = [
            f"{finished[name][measurement] / times[measurement]:.2f}× {name}"
            for name in (DIRECT, RCLONE)
            if column not in (DIRECT, name) and name in finished
        ]
        return f"{times[measurement]:.2f} s" + (f" ({', '.join(ratios)})" if ratios else "")

    measurements = next(iter(finished.values()), None) or ["no result"]
    return [[f"{job}: {each}", *(cell(column, each) for column in by_column)] for each in measurements]


def _measure_all(cells: Sequence[Cell], seconds: float, side_by_side: int) -> dict[Cell, Outcome]:
    """Measure cells in several processes. The direct cells come first, because their times bound the others."""
    context = get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(side_by_side, context) as pool:
        measure = partial(_measure, manager.Lock(), seconds)
        futures = {cell: pool.submit(measure, cell, JOB_S) for cell in cells if cell.column == DIRECT}
        for cell in (cell for cell in cells if cell.column != DIRECT):
            direct = futures[cell._replace(column=DIRECT)].result()
            direct_s = seconds if isinstance(direct, str) else max(direct.values())
            futures[cell] = pool.submit(measure, cell, BOUND_FACTOR * direct_s + BOUND_EXTRA_S)
        return {cell: future.result() for cell, future in futures.items()}


def _measure(setting_up: AbstractContextManager[object], seconds: float, cell: Cell, bound_s: float) -> Outcome:
    """Run one cell. Setting it up keeps a processor busy, so the lock `setting_up` admits one cell at a time."""
    job = JOBS[cell.job]
    try:
        with ExitStack() as stack:
            with setting_up:
                home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
                near, far = stack.enter_context(caches.origin(home, cell.mbits * BYTES_PER_MBIT))
                job.prepare(site := Site(home, near, _job_bytes(cell.mbits, seconds), bound_s))
                (home / "cache").mkdir()
                host = stack.enter_context(COLUMNS[cell.column](home / "cache", far))
            times = job.measure(site, host)
    except (AssertionError, OSError, SubprocessError, BotoCoreError, ClientError) as error:
        print(f"{_name(cell)} fails: {error}", file=sys.stderr)
        last_line = (str(error).strip() or repr(error)).splitlines()[-1]
        return last_line.replace("`", "'")[:CAUSE_CHARACTERS_MAX]
    print(f"{_name(cell)}: {', '.join(f'{name} {time_s:.1f} s' for name, time_s in times.items())}", file=sys.stderr)
    return times


def _name(cell: Cell) -> str:
    return f"{cell.job} at {cell.mbits} Mbit/s ({cell.column})"


def _install() -> None:
    """Install the programs now, so that no job's time includes that, and no two cells do it at once."""
    tool("aws")
    for command, package in (("minio", "minio-server"), ("rclone", ""), ("restic", "")):
        from_conda_forge(command, package)


def _selected(pattern: str, names: Iterable[str]) -> list[str]:
    if not (found := [name for name in names if re.search(pattern, name)]):
        raise SystemExit(f"bench: {pattern!r} matches none of: {'; '.join(names)}")
    return found


def _job_bytes(mbits: int, seconds: float) -> int:
    return min(int(mbits * BYTES_PER_MBIT * seconds), JOB_BYTES_MAX)


if __name__ == "__main__":
    typer.run(main)
