"""A startup hook that measures statement coverage in a node's child processes, and saves it every second.

Job processes and HTTP workers are killed before they could save their coverage at exit. Job processes also lack the
environment variable that starts the measurement.
"""

import sys
import threading
import time
from pathlib import Path

SAVE_EVERY_S = 1.0


def _measure() -> None:
    import coverage  # late: every Python process imports this file

    def keep_saving(measured: coverage.Coverage) -> None:
        while True:
            time.sleep(SAVE_EVERY_S)
            measured.save()

    if (measured := coverage.Coverage.current()) is None:
        measured = coverage.Coverage(config_file=str(Path(__file__).with_name("coveragerc")))
        measured.start()
    threading.Thread(target=keep_saving, args=(measured,), daemon=True).start()


if {"impl.job_processes.child", "impl.server.http_workers.worker"} & {*sys.orig_argv}:
    _measure()
