"""A benchmark that compares one node's CPU time for small S3 requests with that of another checkout.

Both servers are under load at the same time and on the same core, so other work on the machine slows them equally.

    git worktree add build/earlier COMMIT
    python -m ci.bench.earlier build/earlier
"""

import os
import statistics
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir
from pathlib import Path

import typer

from ci.bench import stores
from ci.bench.load import Load, send_once
from ci.bench.server import KIB, keys, measure


def main(checkout: Path, pairs: int = 15) -> None:
    """Print the ratio of this checkout's CPU time for a request to that of CHECKOUT."""
    if not (checkout / "impl/server").is_dir():
        raise typer.BadParameter(f"{checkout} is not a checkout of Amberio")
    put, get = Load("PUT", keys("small", 200), 4 * KIB), Load("GET", keys("small", 200))
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})  # child processes inherit it
    with tempfile.TemporaryDirectory() as home, ExitStack() as running:
        ours = running.enter_context(stores.amberio(Path(home) / "ours", 1))
        with chdir(checkout):  # `python -m` imports from the working directory first
            theirs = running.enter_context(stores.amberio(Path(home) / "theirs", 1))
        for target in (ours, theirs):
            send_once(target.host, put)
        for load in (get, put):
            cpu_us = [_cpu_us(load, ours, theirs) for _ in range(pairs)]
            low, median, high = statistics.quantiles(now / earlier for now, earlier in cpu_us)
            took_us = statistics.median(now for now, _ in cpu_us)
            print(f"{load.method} 4 KiB: {took_us:.0f} µs; ratio {median:.3f}, quartiles {low:.3f} and {high:.3f}")


def _cpu_us(load: Load, *targets: stores.S3Store) -> list[float]:
    with ThreadPoolExecutor(len(targets)) as threads:
        return list(threads.map(lambda target: measure(target, load, 2).cpu_us, targets))


if __name__ == "__main__":
    typer.run(main)
