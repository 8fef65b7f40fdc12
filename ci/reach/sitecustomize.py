"""A startup hook that measures statement coverage in a node's job processes, and saves it every second.

These processes inherit only the module path, and are killed before they could save their coverage at exit.
"""

import sys
import threading
import time
from pathlib import Path

SAVE_EVERY_S = 1.0


def _measure() -> None:
    import coverage  # late: every Python process imports this file

    def keep_saving() -> None:
        while True:
            time.sleep(SAVE_EVERY_S)
            measured.save()

    measured = coverage.Coverage(config_file=str(Path(__file__).with_name("coveragerc")))
    measured.start()
    threading.Thread(target=keep_saving, daemon=True).start()


if "impl.job_processes.child" in sys.orig_argv:
    _measure()
