"""A benchmark of how fast client histories are checked, and how closely the checks keep their deadline.

`python -m ci.bench histories` prints a table. The histories come from simulated systems with one object and about ten
concurrent operations, of which a tenth have an unknown outcome. A transaction has one to four steps. Reading the file
is timed separately.
"""

import gc
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

from checker.history import History, check_history, find_model, read_history, write_history
from checker.tests.history.reference import LISTS, SYSTEMS, System, simulate, weak_database

AMPLE_S = 300


@contextmanager
def timed(label: str) -> Iterator[list[str]]:
    """Print the elapsed time and CPU time of the `with` block, followed by any remarks added to the yielded list."""
    remarks: list[str] = []
    started, cpu_before_s = time.monotonic(), sum(os.times()[:4])
    yield remarks
    print(f"  {label:48}{time.monotonic() - started:6.2f} s{sum(os.times()[:4]) - cpu_before_s:7.2f} CPU s ", *remarks)


def measure(title: str, system: System, count: int, *models: tuple[str, float]) -> None:
    """Simulate a history of `count` operations, and print how long it takes to read it and to check it.

    Each of `models` is a pair of a consistency model's name and the check's deadline in seconds.
    """
    print(f"{count:,} {title}")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "history.ndjson")
        write_history(History(simulate(system, Random(1), count, clients=10)), file)
        gc.collect()
        with timed("read the file"):
            history = read_history(file)
    for name, deadline_s in models:
        with timed(f"{name}, deadline {deadline_s} s") as remarks:
            verdict = check_history(find_model(name), history, deadline_s)
            remarks += [verdict.status, *verdict.anomaly_counts]


def main() -> None:
    serializable = ("append:serializable", AMPLE_S)
    measure("reads and writes", SYSTEMS["register"], 1_000_000, ("register", AMPLE_S), ("register", 1))
    measure("reads, writes and cas", SYSTEMS["cas-register"], 100_000, ("cas-register", AMPLE_S))
    measure("serial transactions", LISTS, 100_000, serializable, ("append:strict-serializable", AMPLE_S))
    skewed = weak_database(Random(1), snapshots=True)
    measure("transactions with write skew", skewed, 100_000, ("append:snapshot-isolation", AMPLE_S), serializable)
