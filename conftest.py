"""Settings for all tests. ci/README.md describes the plug-ins."""

import gc
import os
import signal
import sys

pytest_plugins = ["ci.suites", "ci.fixed_inputs", "ci.isolation", "ci.deprecations", "ci.folder_results"]

# Many images turn the bytecode cache off. Each of the hundreds of processes that tests start would compile our sources.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# With the default of 700 allocations, the garbage collector takes a tenth of a test process's time.
gc.set_threshold(20_000)

# A shell makes its background jobs ignore Ctrl-C, and the programs that tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_finish() -> None:
    gc.freeze()  # modules and tests live as long as the process
