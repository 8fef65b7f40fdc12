"""CPU time of small S3 requests on one node, relative to another checkout, in alternating runs.

git worktree add build/earlier COMMIT
python -m ci.bench.earlier build/earlier
"""

import statistics
import tempfile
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
    with tempfile.TemporaryDirectory() as home, ExitStack() as running:
        ours = running.enter_context(stores.amberio(Path(home) / "ours", 1))
        with chdir(checkout):  # `python -m` imports from the working directory first
            theirs = running.enter_context(stores.amberio(Path(home) / "theirs", 1))
        for target in (ours, theirs):
            send_once(target.host, put)
        for load in (get, put):
            cpu_us = [[measure(target, load, 1).cpu_us for target in (ours, theirs)] for _ in range(pairs)]
            low, median, high = statistics.quantiles(now / earlier for now, earlier in cpu_us)
            took_us = statistics.median(now for now, _ in cpu_us)
            print(f"{load.method} 4 KiB: {took_us:.0f} µs; ratio {median:.3f}, quartiles {low:.3f} and {high:.3f}")


if __name__ == "__main__":
    typer.run(main)
