"""What all tests have in common: their size in the quick tier, and settings that save time. ci/tiers.py has the tiers.

A quick test is `sized` if it is a Hypothesis property, or uses the fixture `is_small`. It runs twice: small in the
quick tier, which sets TEST_SIZE=small, and at its full size in the deep tier.
"""

import gc
import os
import signal
import sys
import time
from typing import Final

import pytest
from hypothesis import HealthCheck, settings

IS_SMALL: Final = os.environ.get("TEST_SIZE") == "small"
DEADLINE_S: Final = float(os.environ.get("TEST_DEADLINE_S", "inf"))
EXAMPLES_DIVISOR: Final = 5
EXAMPLES_MIN: Final = 5
SLOW_TIERS: Final = ("containers", "clients", "deep", "simulations")

# Many images turn the bytecode cache off. Each of the hundreds of processes that tests start would compile our sources.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# With the default of 700 allocations, the garbage collector takes a tenth of a test process's time.
gc.set_threshold(20_000)

# A shell makes its background jobs ignore Ctrl-C, and the programs that tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The machine may be busy.
settings.register_profile("untimed", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("untimed")


@pytest.fixture(scope="session")
def is_small() -> bool:
    """True in the quick tier, where a test should do the least that still shows what it states."""
    return IS_SMALL


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "sized: small in the quick tier, full in the deep one; set by conftest.py")


@pytest.hookimpl(tryfirst=True)  # before -m selects by marks
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    quick = [item for item in items if not any(map(item.get_closest_marker, SLOW_TIERS))]
    properties = {item.function for item in quick if hasattr(item.function, "_hypothesis_internal_use_settings")}
    for item in quick:
        if item.function in properties or "is_small" in item.fixturenames:
            item.add_marker("sized")
    for test in properties if IS_SMALL else ():
        # A profile cannot override a test's own number of examples, and there is no public way to do so.
        full = test._hypothesis_internal_use_settings
        examples = max(full.max_examples // EXAMPLES_DIVISOR, min(full.max_examples, EXAMPLES_MIN))
        test._hypothesis_internal_use_settings = settings(full, max_examples=examples)


@pytest.hookimpl(tryfirst=True)  # before any fixture
def pytest_runtest_setup() -> None:
    if time.time() > DEADLINE_S:
        pytest.skip("not begun, as the time given by --stop-after was up")


def pytest_collection_finish() -> None:
    gc.freeze()  # modules and tests live as long as the process
